"""Goal: instances of a global cluster show its state, and behave as documented when roles change.

Method: SQL on global clusters in the shared fleets. test_mysql_secondary.py has MySQL's cases.
"""

from __future__ import annotations

import itertools
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import psycopg
import pytest

from boreal.engines import MYSQL, POSTGRES
from boreal.model.regions import RPO_SETTING
from boreal.names import REPLICATOR
from compute_node.config import ADMIN
from tests.e2e.mysql.cluster import rows
from tests.e2e.regions.test_global_endpoint import global_sessions_move
from tests.e2e.roles import await_answer, settled
from tests.support import regions
from tests.support.regions import EAST, WEST
from tests.support.waiting import TIMEOUT_S, until

INSTANCES = {
    POSTGRES: "aurora_global_db_instance_status()",
    MYSQL: "information_schema.aurora_global_db_instance_status",
}
SLOTS = "select slot_name from pg_replication_slots where slot_type = 'logical'"


def await_topology(cluster, *wanted):
    """Each of `wanted` is an instance's region and whether it is the writer."""
    table = INSTANCES[cluster.config.engine]
    query = f"select aws_region, session_id = 'MASTER_SESSION_ID' from {table} order by 1, 2"
    cluster.await_rows(query, sorted(wanted))


def test_both_regions_show_the_status_and_a_far_snapshot_holds_vacuum_back(east, west):
    east.query("create table held as select generate_series(1, 100) i")
    ((lsn,),) = east.query("select pg_current_wal_flush_lsn() - '0/0'")
    status = f"""select aws_region, durability_lag_in_msec >= 0 from aurora_global_db_status()
        where highest_lsn_written >= {lsn}"""
    for fleet in (east, west):
        await_topology(fleet, (EAST, True), (WEST, False))
        until(lambda at=fleet: at.read(status) == [(EAST, False), (WEST, True)], "the status")
    west.await_rows("select count(*) from held", [(100,)])  # durable is not yet replayed
    with west.connect(west.reader_dsn) as far:
        far.execute("begin isolation level repeatable read")
        ((xmin,),) = far.execute("select pg_snapshot_xmin(pg_current_snapshot())::text").fetchall()
        told = f"""select 1 from pg_replication_slots, aurora_global_db_status()
            where xmin::text::int8 <= {xmin} and feedback_xmin between 1 and {xmin}"""
        address = east.admin_address(east.writer_name())  # clients do not see Boreal's slot
        with psycopg.connect(**address, user=ADMIN, dbname="postgres", autocommit=True) as admin:
            until(lambda: admin.execute(told).fetchall(), "the feedback")
        east.query("delete from held")
        east.query("vacuum (truncate off) held")
        east.query("create table vacuumed ()")
        until(lambda: west.read("select to_regclass('vacuumed')") != [(None,)], "the replay")
        assert far.execute("select count(*) from held").fetchall() == [(100,)]


@contextmanager
def staying_readers(*members):
    """Add a reader with a session to each member. Yields a check that all sessions see a commit."""
    numbers = itertools.count(1)
    members[0].query("create table ticks (n int)")

    def tick(primary):
        number, seen = next(numbers), "select max(n) from ticks"
        primary.query(f"insert into ticks values ({number})")
        until(lambda: all(rows(each, seen) == [(number,)] for each in sessions), f"tick {number}")

    with ExitStack() as stack:
        sessions = []
        for member in members:
            member.boreal("add-reader", "--tier=15")
            name = member.instances[-1]
            stack.callback(member.boreal, "remove-reader", name)
            dsn = member.dsn_of(name)
            await_answer(member, "select to_regclass('ticks') is null", [(False,)], dsn)
            sessions.append(stack.enter_context(member.connect(dsn)))
        yield tick
    members[0].query("drop table ticks")


def add_slot_and_unlogged_row(primary):
    primary.query("create unlogged table scratch as select 1")
    primary.query("select pg_create_logical_replication_slot('changes', 'pgoutput')")


def test_readers_stay_up_and_unlogged_rows_move_and_slots_stay_behind(main_global, authorities):
    first, second = main_global.primary, main_global.secondary
    add_slot_and_unlogged_row(first)
    with staying_readers(first, second) as tick:
        for former, target in ((first, second), (second, first)):
            with global_sessions_move(former, target, authorities):
                target.switch_over_here()
            tick(target)
            assert (target.query(SLOTS), target.query("table scratch")) == ([], [(1,)])
            regions.settled(first, second)
            readers = [(each.region, False) for each in (former, former, target)]
            await_topology(former, (target.region, True), *readers)
    first.query("drop table scratch")


@pytest.mark.long
def test_readers_also_stay_up_through_local_failovers_and_restart_for_settings(make_global):
    pair = make_global()
    first, second = pair.primary, pair.secondary
    first.boreal("add-reader")
    add_slot_and_unlogged_row(first)
    with staying_readers(first, second) as tick:
        first.boreal("failover")
        tick(first)
        assert first.query(SLOTS) == [("changes",)]
        assert first.query("table scratch") == [(1,)]
        for target in (second, first):
            regions.settled(first, second)
            target.switch_over_here(pair.name)
            tick(target)
            assert (target.query(SLOTS), target.query("table scratch")) == ([], [(1,)])
        settled(first)
        first.boreal("kill", first.writer_name())
        tick(first)
        assert first.query(SLOTS) == []
    first.boreal("settings", "max_prepared_transactions=15")
    for name in (*first.reader_names(), first.writer_name()):  # any may be the next writer
        first.boreal("restart", name)
    second.await_rows("show max_prepared_transactions", [("15",)], across_restarts=True)


@pytest.mark.long
def test_the_rpo_blocks_commits_while_a_headless_secondary_is_away(make_global, west):
    check_that_the_rpo_blocks_commits(make_global(readers=0), west)


def check_that_the_rpo_blocks_commits(pair, west):
    """Suspend the replicator of `west`, the secondary's fleet, while a client inserts."""
    primary = pair.primary
    pair.secondary.await_following()
    assert "whole seconds" in primary.boreal("settings", f"{RPO_SETTING}=0", check=False)
    primary.boreal("settings", f"{RPO_SETTING}=1")
    primary.query("create table bounded (n int)")
    writer = primary.writer_name()

    def blocked():
        return primary.instance_status(writer).rpo_blocked

    def insert_until_blocked():
        count = 0
        while not waited:
            primary.query(f"insert into bounded values ({count})")
            count += 1
        return count

    waited = False
    with ThreadPoolExecutor() as threads:
        west.boreal("pause", REPLICATOR)
        try:
            inserting = threads.submit(insert_until_blocked)
            until(blocked, "commits to wait")
            primary.take_bundle()
            before = primary.query("select count(*) from bounded")
            assert RPO_SETTING in primary.boreal("status")
            assert primary.query("select count(*) from bounded") == before
        finally:
            waited = True
            west.boreal("resume", REPLICATOR)
        count = inserting.result(TIMEOUT_S)
    assert primary.query("select count(*) from bounded") == [(count,)]
    assert count > before[0][0]
    primary.boreal("settings", f"{RPO_SETTING}=-1")
