"""Goal: of what SQL wrote nothing can be read on the disks of an encrypted cluster's storage nodes,
and they do all that others do: start again, clone, make a lost copy, open what was there before.

Method: a word is written to a table, an index and a prepared transaction's name, and looked for in
every file of the storage nodes. In those of a plain cluster it is found: in the log, in pages, and
in bundles, which bring what PostgreSQL keeps of such transactions.
"""

from __future__ import annotations

import json
import os
import shutil
import signal
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import psycopg
import pytest

from boreal.local.processes import LocalProcesses
from storage_node.log.state_file import read_state
from tests.e2e.clones import clone
from tests.e2e.disks import failures, lose_disk, whole
from tests.e2e.local import NODES, LocalCluster, fleet_directory, local_cluster
from tests.released.archive import unpack
from tests.released.opening import RELEASED, answers, with_ports
from tests.support.aws_account import Account
from tests.support.leaks import files_with, readable_by_others
from tests.support.live_directory import find
from tests.support.log_files import downloaded
from tests.support.ports import free_ports
from tests.support.waiting import until

WORD = "zebrafinch"
OPTIONS = ("--postgres=bundled", "--setting=max_prepared_transactions=1")
_STORED_BYTES = 192 * 1024


@pytest.fixture(scope="module")
def encrypted() -> Iterator[LocalCluster]:
    with local_cluster("--encrypt", *OPTIONS) as cluster:
        write_words(cluster)
        yield cluster


def write_words(cluster: LocalCluster) -> None:
    """In more log than is left to be indexed again, so that storage makes pages of it."""
    cluster.query(
        f"create table words as select n, '{WORD}' || n word, repeat('-', 200) from "
        "generate_series(1, 20000) n"
    )
    cluster.query("create index on words (word)")
    with cluster.connect() as connection:
        for statement in ("begin", "create table prepared ()", f"prepare transaction '{WORD}'"):
            connection.execute(statement.encode())
    cluster.query("checkpoint")
    cluster.take_bundle()


def pages_are_stored(cluster: LocalCluster) -> bool:
    """Whether each node has made versions of them, and not only keeps their log."""
    pattern = f"volumes/{cluster.entry().state.volume_id}/**/index/*.images"
    files = [(cluster.config.fleet.directory / node).glob(pattern) for node in NODES]
    try:
        return all(sum(path.stat().st_size for path in each) > _STORED_BYTES for each in files)
    except FileNotFoundError:  # a running node deletes files
        return False


def readable(cluster: LocalCluster, *nodes: str) -> set[str]:
    """In which directories of a volume the word is found."""
    found = set()
    for node in nodes or NODES:
        volumes = cluster.directory / node / "volumes"
        for path in filter(Path.is_file, find(volumes)):
            with suppress(FileNotFoundError):
                if WORD.encode() in path.read_bytes():
                    found.add("/".join(path.relative_to(volumes).parts[1:3]))
    return {place if place.startswith("pages") else place.split("/")[0] for place in found}


@pytest.mark.long
def test_a_plain_cluster_can_be_read_on_its_disks() -> None:
    """Else the next test could not fail. Its fleet is as new as the encrypted one."""
    with local_cluster(*OPTIONS) as cluster:
        write_words(cluster)
        until(lambda: pages_are_stored(cluster), "pages to be stored")
        assert not cluster.config.fleet.encrypted
        assert readable(cluster) == {"log", "pages/index", "bundles"}
        refused = cluster.boreal("up", "--encrypt", check=False)
        assert "that cannot be changed" in refused


def test_nothing_can_be_read_of_an_encrypted_one(encrypted: LocalCluster) -> None:
    until(lambda: pages_are_stored(encrypted), "pages to be stored")
    assert encrypted.config.fleet.encrypted
    assert readable(encrypted) == set()


def test_no_other_account_reads_anything(encrypted: LocalCluster) -> None:
    until(lambda: pages_are_stored(encrypted), "pages to be stored")
    assert readable_by_others(encrypted.directory) == []


def test_a_failing_row_is_in_every_log_and_in_no_log_file(encrypted: LocalCluster) -> None:
    """While the fleet runs, so also after a kill. The later tests search the stopped fleet."""
    account = Account(encrypted.boreal("aws-env"))
    rds, logs = account.client("rds"), account.client("logs")
    rds.modify_db_cluster(
        DBClusterIdentifier="main",
        ApplyImmediately=True,
        CloudwatchLogsExportConfiguration={"EnableLogTypes": ["postgresql"]},
    )
    with encrypted.connect() as connection, pytest.raises(psycopg.DataError):
        connection.execute("select word::int from words where n = 7")

    def exported() -> str:
        with suppress(logs.exceptions.ResourceNotFoundException):
            return str(logs.filter_log_events(logGroupName="/aws/rds/cluster/main/postgresql"))
        return ""

    until(lambda: f"{WORD}7" in exported(), "the export")
    assert f"{WORD}7" in downloaded(rds, "main-db-1")
    assert f"{WORD}7" in encrypted.boreal("logs", "db-1", "--lines=500")
    for place in ("logs", "db-1/logs", "aws"):
        assert files_with(encrypted.directory / place, WORD) == []


@pytest.mark.expects("restart")
def test_an_agent_deletes_its_cache_when_it_is_terminated(encrypted: LocalCluster) -> None:
    """As in a container, where no `boreal down` follows."""
    home, processes = encrypted.directory / "db-1", LocalProcesses(encrypted.directory)
    assert files_with(home, WORD)
    processes.kill("control")  # or it would start the instance again
    os.kill(processes.status("db-1").pid, signal.SIGTERM)
    until(lambda: not processes.status("db-1").alive, "the agent to end")
    assert files_with(home, WORD) == []
    encrypted.up()
    assert encrypted.query("select count(*) from words") == [(20000,)]


@pytest.mark.expects("restart")
def test_a_fleet_that_is_down_has_no_row_even_after_a_kill(encrypted: LocalCluster) -> None:
    assert files_with(encrypted.directory / "db-1", WORD)
    processes = LocalProcesses(encrypted.directory)
    for name in ("control", "db-1"):  # the control plane would start the instance again
        processes.kill(name)
    encrypted.boreal("down")
    assert files_with(encrypted.directory, WORD) == []
    assert "process started" in encrypted.boreal("logs", "db-1", "--lines=5000")
    for name in (*NODES, "control", "logs"):  # as earlier releases left them
        (encrypted.directory / name).chmod(0o755)
    encrypted.up()
    assert encrypted.query("select count(*) from words") == [(20000,)]
    assert readable_by_others(encrypted.directory) == []


@pytest.mark.long  # in short: the two tests before
@pytest.mark.expects("restart")
def test_a_fleet_that_was_killed_has_no_row(encrypted: LocalCluster) -> None:
    encrypted.query(f"select '{WORD}', count(*) from words")
    encrypted.boreal("kill", "--all")
    assert files_with(encrypted.directory, WORD) == []
    encrypted.up()


@pytest.mark.long
def test_it_starts_again_with_the_key_kept_elsewhere(
    encrypted: LocalCluster, tmp_path: Path
) -> None:
    encrypted.boreal("down")
    assert "0 damages" in encrypted.boreal("verify", "--offline=sn-1")
    here, elsewhere = encrypted.config.fleet.master_key_file, tmp_path / "a key"
    refused = encrypted.boreal("up", f"--master-key={elsewhere}", check=False)
    assert "openssl rand -hex 32" in refused
    shutil.move(here, elsewhere)
    encrypted.up(f"--master-key={elsewhere}")
    assert encrypted.config.fleet.master_key_file == elsewhere
    assert not here.exists()
    assert encrypted.query("select count(*), min(word) from words") == [(20000, f"{WORD}1")]
    encrypted.query(f"update words set word = '{WORD}' || -n")


@pytest.mark.long  # in short: test_volume_options.py
def test_a_clone_has_keys_of_its_own(encrypted: LocalCluster) -> None:
    with clone(encrypted, "dev") as dev:
        assert dev.query("select count(*) from words") == [(20000,)]
        dev.query(f"update words set word = '{WORD}' || n / 2")
        assert dev.query("select count(distinct word) from words") == [(10001,)]
        dev.kill_cold()
        assert dev.query("select count(distinct word) from words") == [(10001,)]
        assert readable(encrypted) == set()
        keys = {path.read_text() for path in encrypted.directory.glob("sn-*/volumes/*/key")}
        assert len(keys) == 2 * len(NODES)


@pytest.mark.long  # in short: test_volume_options.py
def test_a_lost_disk_is_filled_again(encrypted: LocalCluster) -> None:
    lose_disk(encrypted, "sn-3")
    until(lambda: "lost" in str(failures(encrypted)), "the loss to be noticed")
    whole(encrypted)
    assert "0  pages differ" in encrypted.boreal("verify")
    assert any((encrypted.directory / "sn-3" / "volumes").glob("*/key"))
    assert readable(encrypted, "sn-3") == set()


@pytest.mark.expects("traceback", matching="VolumeLocked")
def test_a_node_without_the_right_key_says_so_and_touches_nothing(encrypted: LocalCluster) -> None:
    """The others have a quorum. With the key it is whole again at once."""
    key = encrypted.config.fleet.master_key_file
    right = key.read_text()
    encrypted.boreal("kill", "sn-5")
    try:
        key.write_text("00" * 32)
        encrypted.boreal("restart", "sn-5")
        until(lambda: "encrypted under" in failures(encrypted).get("sn-5", ""), "why")
        encrypted.query("create table meanwhile (n int)")
        key.unlink()
        encrypted.boreal("kill", "sn-5")
        assert "cannot read the master key" in encrypted.boreal("restart", "sn-5", check=False)
    finally:
        key.write_text(right)
    encrypted.boreal("restart", "sn-5")
    whole(encrypted)


@pytest.mark.long
def test_the_pages_are_right_and_unreadable_after_all_that(encrypted: LocalCluster) -> None:
    assert "0  pages differ" in encrypted.boreal("verify")
    assert readable(encrypted) == set()


@pytest.fixture
def released() -> Iterator[tuple[str, LocalCluster]]:
    """The stopped fleet of the release before encryption."""
    with fleet_directory() as directory:
        unpack(RELEASED / "format-1.tar.xz", directory)
        stored = directory / "cluster.json"
        config = with_ports(json.loads(stored.read_text()), iter(free_ports(100)))
        stored.write_text(json.dumps(config))
        yield "format-1", LocalCluster(directory)


@pytest.mark.long
def test_a_released_volume_stays_as_it_is_beside_an_encrypted_one(
    released: tuple[str, LocalCluster],
) -> None:
    """Its nodes are given a master key one day. What they make from then on is encrypted, be it a
    lost copy."""
    name, cluster = released
    expected = (RELEASED / f"{name}.txt").read_text()
    stored = cluster.directory / "cluster.json"
    (cluster.directory / "master-key").write_text("5a" * 32)
    stored.write_text(json.dumps(json.loads(stored.read_text()) | {"master_key": "master-key"}))

    def sealed(node: str) -> list[bool]:
        states = (cluster.directory / node / "volumes").glob("*/state")
        return sorted(read_state(path).encrypted for path in states)

    try:
        cluster.boreal("up")
        assert answers(cluster, name) == expected
        with clone(cluster, "dev") as dev:
            assert sealed("sn-1") == [False, True]
            assert answers(dev, name) == expected
        assert "0  pages differ" in cluster.boreal("verify")
        lose_disk(cluster, "sn-2")
        until(lambda: "lost" in str(failures(cluster)), "the loss to be noticed")
        whole(cluster)
        assert (sealed("sn-1"), sealed("sn-2")) == ([False], [True])
        assert answers(cluster, name) == expected
    finally:
        cluster.boreal("down")
