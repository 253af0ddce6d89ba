"""Goal: `boreal global`, and the other verbs on a secondary, do what docs/global.md says.

Method: the `boreal` command on the shared fleets; a test that changes members has a cluster or
fleets of its own. test_manual.py has the role changes, and test_unlinking.py the links.
"""

import json
import subprocess

import pytest

from boreal.engines import MYSQL
from boreal.local.regions import linked_fleets
from boreal.operations import lifecycle
from tests.released.json_fields import check_fields
from tests.support.command import BOREAL
from tests.support.ports import free_ports
from tests.support.regions import EAST, EUROPE, WEST
from tests.support.waiting import until


def members(fleet, name="main-global"):
    (found,) = json.loads(fleet.global_("status", name, "--json"))["global_clusters"]
    return {each["region"]: each for each in found["members"]}


def remotely(fleet, *arguments):
    """Run `boreal` as for a fleet in containers; return what it printed."""
    config = fleet.config
    options = (
        f"--control={config.control_address}",
        f"--tls-dir={config.fleet.command_tls_dir}",
    )
    return subprocess.check_output([BOREAL, *options, *arguments], text=True)


def test_the_status_has_roles_and_connection_strings_that_work(east, west):
    found = members(west)
    assert [found[each]["role"] for each in (EAST, WEST)] == ["primary", "secondary"]
    assert found[WEST]["stage"] == "following"
    question, endpoints = "select pg_is_in_recovery()", found[WEST]["endpoints"]
    assert west.query(question, endpoints["reader"]) == [(True,)]
    assert west.query(question, endpoints["global"]) == [(False,)]
    assert found[EAST]["endpoints"]["global"] in east.global_("status")


def test_the_status_keeps_its_released_json_fields(west):
    west.await_following()
    check_fields("global status", json.loads(west.global_("status", "--json")))


def test_a_region_answers_at_its_control_planes_address(west):
    assert "db-1" in remotely(west, "wait")
    assert f"reads in {WEST}" in remotely(west, "global", "status")


def test_the_other_verbs_know_a_secondary(east, west):
    assert west.boreal("psql", "-Atc", "select pg_is_in_recovery()") == "t\n"
    assert east.config.fleet.master_password in west.boreal("dsn")
    assert west.boreal("wait") == f"the writer is in {EAST}; readers: db-1\n"
    assert f"{WEST} is a secondary of main-global" in west.boreal("status")
    assert f"in {EAST}" in west.boreal("clusters")
    assert "boreal global switchover" in west.boreal("failover", check=False)
    assert "Verify a clone" in west.boreal("verify", check=False)


def test_one_file_verifies_the_servers_of_both_regions(west, tmp_path):
    (file := tmp_path / "regions.crt").write_text(west.global_("certificates"))
    for dsn in (west.reader_dsn, west.global_dsn):
        with west.connect(dsn, sslmode="verify-full", sslrootcert=file) as connection:
            assert connection.pgconn.ssl_in_use


def test_what_would_lose_something_is_refused(east, west):
    east.query("select pg_create_logical_replication_slot('changes', 'pgoutput')")
    assert "data again: changes" in west.global_("switchover", check=False)
    until(lambda: "data again: changes" in west.global_("failover", check=False), "the report")
    east.query("select pg_drop_replication_slot('changes')")
    assert "switchover` would lose no commit" in west.global_("failover", check=False)
    assert "nothing was detached" in west.global_("detach", check=False)
    assert f"has secondaries in {WEST}" in east.global_("delete", "main-global", check=False)
    assert "main-global" in east.global_("unlink", WEST, check=False)
    assert members(east)[WEST]["role"] == "secondary"
    assert WEST in linked_fleets(east.directory)


@pytest.mark.long
def test_two_machines_from_invitations_to_unlink(make_region, tmp_path):
    one, other = make_region(EAST, "--encrypt"), make_region(EUROPE)
    for fleet, port in zip((one, other), free_ports(2), strict=True):
        invitation = fleet.global_("invite", f"--address=127.0.0.2:{port}")
        (tmp_path / fleet.region).write_text(invitation)
    one.global_("link", tmp_path / EUROPE)
    other.global_("link", tmp_path / EAST)
    one.query("create table orders as select 1 as id")
    remotely(one, "global", "create", "shop")
    assert "headless" in other.global_("add", "--readers=0")
    shop = other.sibling("shop")
    assert shop.entry().spec.encrypted
    assert "headless" in shop.boreal("psql", check=False)
    dsn = shop.boreal("add-reader").splitlines()[-1]
    assert shop.query("table orders", dsn) == [(1,)]
    assert "db-1" in remotely(other, "wait", "--cluster=shop")
    assert f"reads in {EUROPE}" in remotely(other, "global", "status")

    other.global_("detach", "--yes")
    assert shop.boreal("psql", "-c", "insert into orders values (2)") == "INSERT 0 1\n"
    one.global_("delete", "shop")
    assert f"unlink {EAST}` there" in one.global_("unlink", EUROPE)
    report = json.loads(one.global_("status", "--json"))
    assert (report["links"], report["global_clusters"]) == ([], [])


@pytest.mark.long
def test_a_secondary_starts_without_its_primary_and_is_forgotten_when_deleted(make_region):
    one = make_region(EAST, engine=MYSQL)
    one.query("create table orders (id int primary key) select 1 as id")
    other = make_region(WEST, secondary_of=one, readers=1)
    one.boreal("down")
    other.boreal("down")
    other.boreal("up", f"--secondary-of={one.directory}", "--round-trip=80ms")  # make global-up
    assert other.boreal("mysql", "-Ne", "table orders") == "1\n"
    assert "The primary region does not answer" in one.global_("status")

    one.boreal("up")
    one.query("insert into orders values (2)")
    until(lambda: other.read("select count(*) from orders") == [(2,)], "the row to arrive")
    lifecycle.delete(other.directory)
    other.directory.mkdir()  # for the fixture, which removes it
    assert list(members(one)) == [EAST]
    assert one.config.fleet.links == {}
