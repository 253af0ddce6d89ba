"""Goal: MySQL changes its primary region without losing or renumbering anything.

Method: ledger clients at the global endpoint judge the commits. GTIDs, checksums and
AUTO_INCREMENT values are compared after each change, and `boreal verify` checks the new writer.
"""

from __future__ import annotations

import pytest

from boreal.names import REPLICATOR
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.mysql.cluster import rows
from tests.e2e.mysql.test_readers import incarnation
from tests.e2e.regions.mysql import assert_equal, next_id, reader_of, server_uuid
from tests.support.regions import EAST, EUROPE, WEST
from tests.support.waiting import until

pytestmark = pytest.mark.long


def await_tick(session, uuid):
    last = "select server from ticks order by id desc limit 1"
    until(lambda: rows(session, last) == [(uuid,)], "the new primary's event")


def test_other_readers_keep_their_sessions_through_a_switchover_and_back(make_global):
    pair = make_global("mysql")
    first, second = pair.primary, pair.secondary
    for cluster in (first, second):
        cluster.boreal("add-reader", "--tier=15")
    first.run(
        "create table ticks (id serial, server char(36))",
        "create event tick on schedule every 1 second"
        " do insert into ticks (server) values (@@server_uuid)",
    )
    staying = [(cluster, cluster.instances[-1]) for cluster in (first, second)]
    began = [incarnation(*each) for each in staying]
    with (
        first.connect(first.dsn_of(staying[0][1])) as here,
        second.connect(second.dsn_of(staying[1][1])) as there,
        LedgerRun(first.global_dsn, "stayed", clients=2) as clients,
    ):
        for target in (second, first):
            clients.progress(5)
            reader_of(target)
            target.switch_over_here(pair.name)
            clients.progress(5)
            for session in (here, there):
                await_tick(session, server_uuid(target))
            if target is second:
                second.boreal("verify")
        assert clients.violations() == []
    first.run("drop event tick")
    assert_equal(first, second, across_restarts=True)
    assert [incarnation(*each) for each in staying] == began


def test_a_former_primary_with_lost_commits_rejoins_under_another_server_uuid(make_region):
    east = make_region(EAST, engine="mysql", readers=1)
    west = make_region(WEST, secondary_of=east, readers=1)
    east.run("create table counted (id serial)", "create table words (word char(9) primary key)")
    ids, uuids = [next_id(east)], [server_uuid(east)]
    assert_equal(east, west)
    west.boreal("pause", REPLICATOR)
    east.run("insert into words values ('lost')")
    east.await_replay()
    east.kill_region()
    west.boreal("kill", REPLICATOR)
    west.up()
    west.fail_over_here()
    west.run("insert into words values ('kept')")
    ids.append(next_id(west))
    uuids.append(server_uuid(west))
    west.boreal("verify")
    with LedgerRun(west.global_dsn, "rejoined") as clients:
        east.revive_region()
        reader_of(east)
        clients.progress(5)
        east.switch_over_here()
        clients.progress(5)
    assert clients.violations() == []
    assert [*ids, next_id(east)] == [1, 2, 3]
    assert len({*uuids, server_uuid(east)}) == 3
    assert east.query("select word from words") == [("kept",)]
    assert_equal(east, west, across_restarts=True)
    east.boreal("verify")


def test_two_regions_that_promote_at_once_share_no_new_gtid(make_region):
    east = make_region(EAST, engine="mysql")
    others = [make_region(name, secondary_of=east, readers=1) for name in (WEST, EUROPE)]
    east.run("create table regions (name char(9) primary key)")
    for each in others:
        assert_equal(east, each)
    common = east.gtids()
    east.kill_region()
    added = []
    for each, absent in (others, others[::-1]):
        absent.kill_region()
        each.revive_region()
        each.fail_over_here()
        each.run(f"insert into regions values ('{each.region}')")
        added += each.query_hidden(f"select gtid_subtract(@@gtid_executed, '{common}')")
    assert len(set(added)) == 2
    others[0].revive_region()
    until(lambda: len({each.global_state().record.primary for each in others}) == 1, "one primary")
    loser, winner = sorted(others, key=lambda each: each.entry().state.membership.primary)
    reader_of(loser)
    assert_equal(winner, loser, across_restarts=True)
    assert loser.read("select name from regions") == [(winner.region,)]
