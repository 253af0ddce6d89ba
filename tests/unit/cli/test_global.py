"""Goal: what `boreal global` decides and prints by itself, and the ports of linked fleets.

Method: its functions are called with messages and directories; no process is started.
"""

import asyncio
import tempfile
from dataclasses import replace
from pathlib import Path

import pytest
from click.testing import CliRunner

from boreal.errors import BadUsage
from boreal.local import allocation, cluster, regions
from boreal.rpc.generated.regions_pb2 import (
    GlobalCluster,
    GlobalClusterState,
    Link,
    Member,
    MemberState,
)
from boreal_cli.main import main
from boreal_cli.regions import invitations, role_changes, status, status_view
from tests.support.ports import free_ports

EAST, WEST, EUROPE = "us-east-1", "us-west-2", "eu-west-1"


def global_cluster(*members):
    """The first member is the primary."""
    record = GlobalCluster(name="shop", engine="postgres", primary=members[0].region)
    record.members.extend(Member(region=each.region, cluster="main") for each in members)
    return GlobalClusterState(record=record, members=members)


def fleet(directory, region):
    directory.mkdir()
    port, reader_port = free_ports(2)
    config = allocation.create(directory, postgres_port=port, reader_port=reader_port)
    config.with_fleet(region=region).save()
    return directory


@pytest.fixture
def linked():
    with tempfile.TemporaryDirectory(prefix="boreal-test-") as name:
        home = Path(name)
        home.chmod(0o755)  # `up` refuses a directory that the server's account cannot enter
        east, west = fleet(home / "east", EAST), fleet(home / "west", WEST)
        regions.record_link(east, WEST, west)
        regions.record_link(west, EAST, east)
        yield east, west


def test_the_default_target_is_this_region_or_the_only_secondary():
    two = global_cluster(MemberState(region=EAST), MemberState(region=WEST))
    three = global_cluster(*two.members, MemberState(region=EUROPE))
    assert role_changes.target_of(two, EAST, None) == WEST
    assert role_changes.target_of(three, EUROPE, None) == EUROPE
    assert role_changes.target_of(three, EUROPE, WEST) == WEST
    for state, named, refusal in (
        (three, None, "--to: us-west-2 or eu-west-1"),
        (two, EAST, "the primary of shop already"),
        (two, EUROPE, "no member in eu-west-1"),
        (global_cluster(MemberState(region=EAST)), None, "no secondary"),
    ):
        with pytest.raises(BadUsage, match=refusal):
            role_changes.target_of(state, EAST, named)


def test_a_region_that_answers_for_another_does_not_become_the_target(linked, monkeypatch):
    state = global_cluster(*(MemberState(region=each) for each in (EAST, WEST, EUROPE)))

    async def chosen(_place, _name):
        return EUROPE, state

    monkeypatch.setattr(role_changes.links, "running", lambda *_: None)
    monkeypatch.setattr(role_changes, "chosen", chosen)
    east, west = map(cluster.load, linked)
    assert asyncio.run(role_changes.plan(west, None, None))[2] == WEST
    with pytest.raises(BadUsage, match="choose the new primary"):
        asyncio.run(role_changes.plan(east, None, None))


def test_a_failover_names_the_better_choices():
    state = global_cluster(
        MemberState(region=EAST, reachable=True, durable_lsn=900),
        MemberState(region=WEST, reachable=True, durable_lsn=256),
        MemberState(region=EUROPE, reachable=True, durable_lsn=300),
    )
    warning = role_changes.risk(state, WEST)
    assert "up to 0/100" in warning
    assert "switchover` would lose no commit" in warning
    assert "eu-west-1 has 44 bytes more" in warning
    state.members[1].durable_lsn = 0
    assert "not known to have any WAL" in role_changes.risk(state, WEST)


def test_the_status_of_a_lost_primary_gives_the_command_and_no_control_characters():
    state = global_cluster(
        MemberState(region=EAST),
        MemberState(
            region=WEST,
            reachable=True,
            stage=MemberState.FOLLOWING,
        ),
    )
    state.change, state.to_region = GlobalClusterState.SWITCHOVER, WEST  # it was lost meanwhile
    link = {"region": EAST, "address": "\x1b[2J:1", "round_trip_ms": 0, "data_dir": None}
    link |= {"reachable": False, "error": "\x1b[2J"}
    found = [status.global_cluster_json(state)]
    report = {"region": WEST, "data_dir": None, "links": [link], "global_clusters": found}
    text = " ".join(
        "".join(cell.text for cell in each) for each in status_view.to_lines(report, 80)
    )
    assert "unreachable" in text
    assert "disconnected" in text
    assert "boreal global failover shop --to us-west-2" in text
    assert "\x1b" not in text


@pytest.mark.parametrize(("asked", "name"), [(WEST, ""), ("eu-west-1", " shop")])
def test_a_read_replica_of_a_lost_source_is_advised_to_detach(asked, name):
    state = global_cluster(MemberState(region=EAST), MemberState(region=WEST, reachable=True))
    state.record.read_replicas = True
    found = [status.global_cluster_json(state)]
    report = {"region": asked, "data_dir": None, "links": [], "global_clusters": found}
    lines = ["".join(cell.text for cell in each) for each in status_view.to_lines(report, 80)]
    assert [each for each in lines if "shop" in each or "detach" in each] == [
        f"  boreal global detach{name} --region us-west-2"
    ]


def test_an_invitation_is_read_as_it_was_printed(tmp_path):
    link = Link(region=EAST, fleet="f", address="10.0.0.5:7400", authority=b"PEM")
    (tmp_path / "east.json").write_text(invitations.to_text(link))
    assert invitations.read(tmp_path / "east.json") == link


@pytest.mark.parametrize("content", [b"", b"{}", b"[1]", b"7", b"\xff", b'{"region": 5}', b'{"a'])
def test_another_file_is_no_invitation(tmp_path, content):
    (tmp_path / "file").write_bytes(content)
    with pytest.raises(BadUsage, match="not what `boreal global invite` prints"):
        invitations.read(tmp_path / "file")


def test_a_new_fleet_in_a_linked_directory_is_not_linked(linked):
    east, west = linked
    assert regions.linked_fleets(east)[WEST].fleet.directory == west
    cluster.load(west).with_fleet(links={}).save()
    assert regions.linked_fleets(east) == {}
    (west / "cluster.json").unlink()
    assert regions.linked_fleets(east) == {}


def test_a_cluster_avoids_the_addresses_of_a_linked_fleet_that_is_down(linked):
    east, west = map(cluster.load, linked)
    assert allocation.another(west, "dev", east.postgres_port).network != 0
    assert east.fleet.control_port in allocation.ports_here(west)


def test_a_cluster_of_an_earlier_release_does_not_inherit_the_first_ones_role(linked):
    first = replace(cluster.load(linked[1]), secondary=True, foreign_password="theirs")
    first.save()
    home = cluster.directory_of(first.fleet.directory, "dev")
    home.mkdir(parents=True)
    (home / "cluster.json").write_text(
        '{"name": "dev", "postgres_port": 1, "reader_port": 2, "compute": []}'
    )
    assert "theirs" in first.reader_dsn
    assert first.password_file.read_text().strip() == first.fleet.master_password
    assert not cluster.load(home).secondary
    assert cluster.load(home).password == first.fleet.master_password


@pytest.mark.parametrize(
    ("words", "refusal"),
    [
        ("up --data-dir NEW --region East", "no region's name"),
        ("up --data-dir NEW --round-trip 80ms", "goes with --secondary-of"),
        ("up --data-dir NEW --secondary-of EAST", "is down"),
        ("up --data-dir NEW --secondary-of NEW", "there is no cluster in"),
        ("up --data-dir WEST --secondary-of EAST", "cannot become a secondary"),
        ("global link --data-dir EAST WEST --round-trip 80", "it has no unit"),
        ("global link --data-dir EAST WEST --round-trip 1min", "at most 2000ms"),
        ("global status --data-dir EAST", "is down"),
        ("kill --data-dir EAST", "name one process, or say --all"),
        ("dsn --data-dir EAST --reader --global", "two targets"),
    ],
)
def test_bad_input_is_refused_and_creates_nothing(linked, words, refusal):
    paths = {"EAST": linked[0], "WEST": linked[1], "NEW": linked[0].with_name("new")}
    result = CliRunner().invoke(main, [str(paths.get(word, word)) for word in words.split()])
    assert (result.exit_code, refusal in result.output) == (2, True), result.output
    assert not paths["NEW"].exists()
