"""Goal: instances of a global cluster show its state, and behave as documented when roles change.

Method: SQL on global clusters in the shared fleets.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pytest

from boreal.engines import MYSQL, POSTGRES
from boreal.names import REPLICATOR
from boreal.regions import RPO_SETTING
from tests.e2e.roles import settled
from tests.support.regions import EAST, WEST
from tests.support.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.regions

INSTANCES = {
    POSTGRES: "aurora_global_db_instance_status()",
    MYSQL: "information_schema.aurora_global_db_instance_status",
}


def switch_over(name, target):
    until(lambda: bool(target.read("select 1")), "a reader")
    target.await_following()
    target.control(lambda control: control.regions.switchover(name, target.region))


def await_topology(cluster, *wanted):
    """Each of `wanted` is an instance's region and whether it is the writer."""
    table = INSTANCES[cluster.config.engine]
    query = f"select aws_region, session_id = 'MASTER_SESSION_ID' from {table} order by 1, 2"
    until(lambda: cluster.read(query) == list(wanted), f"the topology {wanted}")


def test_both_regions_show_the_status_and_a_far_snapshot_holds_vacuum_back(east, west):
    east.query("create table held as select generate_series(1, 100) i")
    ((lsn,),) = east.query("select pg_current_wal_flush_lsn() - '0/0'")
    status = f"""select aws_region, durability_lag_in_msec >= 0 from aurora_global_db_status()
        where highest_lsn_written >= {lsn}"""
    for fleet in (east, west):
        await_topology(fleet, (EAST, True), (WEST, False))
        until(lambda at=fleet: at.read(status) == [(EAST, False), (WEST, True)], "the status")
    with west.connect(west.reader_dsn) as far:
        far.execute("begin isolation level repeatable read")
        ((xmin,),) = far.execute("select pg_snapshot_xmin(pg_current_snapshot())::text").fetchall()
        told = f"""select 1 from pg_replication_slots, aurora_global_db_status()
            where xmin::text::int8 <= {xmin} and feedback_xmin between 1 and {xmin}"""
        until(lambda: bool(east.query(told)), "the feedback")
        east.query("delete from held")
        east.query("vacuum (truncate off) held")
        east.query("create table vacuumed ()")
        until(lambda: west.read("select to_regclass('vacuumed')") != [(None,)], "the replay")
        assert far.execute("select count(*) from held").fetchall() == [(100,)]


@pytest.mark.long
def test_readers_stay_up_and_slots_and_unlogged_rows_stay_behind(make_global):
    pair = make_global()
    first, second = pair.primary, pair.secondary
    for cluster in (first, second):
        cluster.boreal("add-reader", "--tier=15")
    first.boreal("add-reader")
    first.query("create table ticks (n int); create unlogged table scratch as select 1")
    first.query("select pg_create_logical_replication_slot('changes', 'pgoutput')")
    slots = "select slot_name from pg_replication_slots where slot_type = 'logical'"
    with (
        first.connect(first.dsn_of("db-2")) as here,
        second.connect(second.dsn_of("db-2")) as there,
    ):

        def tick(primary, n):
            primary.query(f"insert into ticks values ({n})")
            for session in (here, there):
                seen = "select max(n) from ticks"
                until(lambda at=session: at.execute(seen).fetchall() == [(n,)], f"tick {n}")  # noqa: B023

        until(lambda: second.read("select to_regclass('ticks')") != [(None,)], "the table")
        first.boreal("failover")
        tick(first, 1)
        assert first.query(slots) == [("changes",)]
        assert first.query("table scratch") == [(1,)]
        for n, target in ((2, second), (3, first)):
            switch_over(pair.name, target)
            tick(target, n)
            assert target.query(slots) == target.query("table scratch") == []
        settled(first)
        first.boreal("kill", first.writer_name())
        tick(first, 4)
        assert first.query(slots) == []
        first.boreal("settings", "max_connections=150")
        for name in (*first.reader_names(), first.writer_name()):  # any may be the next writer
            first.boreal("restart", name)
    until(lambda: second.read("show max_connections") == [("150",)], "the readers' restart")


@pytest.mark.long
@pytest.mark.parametrize("engine", [POSTGRES, MYSQL])
def test_the_instances_status_follows_a_switchover(make_global, engine):
    pair = make_global(engine)
    first, second = pair.primary, pair.secondary
    await_topology(first, (EAST, True), (WEST, False))
    switch_over(pair.name, second)
    await_topology(first, (EAST, False), (WEST, True))


@pytest.mark.parametrize("engine", [pytest.param(POSTGRES, marks=pytest.mark.long), MYSQL])
def test_the_rpo_blocks_commits_while_the_secondary_is_away(make_global, west, engine):
    pair = make_global(engine, readers=0)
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
