"""Goal: to its users an auto-pause is no more than a clean restart of an idle PostgreSQL.

Method: a clone that pauses after a second is used in ways the endpoints do not see, left to pause,
and then queried or given a command.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from boreal.engines.postgres.wal_positions import FLUSH_LSN
from boreal.rpc.generated.catalog_pb2 import ClusterState
from tests.e2e.clones import clone, created, writers
from tests.e2e.local import LocalCluster
from tests.e2e.shared_cluster import SharedCluster
from tests.support.waiting import until

OUTLAST_THE_TIMEOUT = "select pg_sleep(3)"
STARTED = "select pg_postmaster_start_time()"


@pytest.fixture(scope="module")
def dev(cluster: LocalCluster) -> Iterator[LocalCluster]:
    with clone(cluster, "dev", "--pause-after=1") as cloned:
        yield cloned


def is_paused(dev):
    return dev.entry().state.phase == ClusterState.PAUSED


def await_pause(dev: LocalCluster) -> None:
    until(lambda: is_paused(dev), "the clone to pause")


def test_a_pause_cuts_no_session_and_keeps_what_a_restart_keeps(
    cluster: LocalCluster, dev: LocalCluster
) -> None:
    observed = cluster.directory / "clusters" / "dev.json"
    dev.boreal("settings", "rds.logical_replication=1", "max_prepared_transactions=1")
    await_pause(dev)  # its next start applies them
    with dev.held():
        until(observed.exists, "Prometheus to be told")
        dev.query("select 1")  # a pause that began before the hold refuses direct clients
        direct = dev.connect(dev.config.instance_dsn("db-1"))
    with direct:
        direct.execute("create table orders (id serial)")
        direct.execute("create unlogged table scratch as select 7 n")
        direct.execute("select pg_create_logical_replication_slot('changes', 'pgoutput')")
        direct.execute("begin; insert into ledger values ('a', 1); prepare transaction 'open'")
        with direct.transaction():
            direct.execute("insert into orders default values")
            direct.execute(OUTLAST_THE_TIMEOUT)
    await_pause(dev)
    until(lambda: not observed.exists(), "Prometheus to be told of the pause")
    assert dev.boreal("status").startswith("the cluster is paused")

    with dev.connect(host=dev.config.hosts.instances["db-1"]) as session:
        for query, expected in {
            "select n_tup_ins from pg_stat_user_tables where relname = 'orders'": 1,
            "insert into orders default values returning id": 2,
            "select n from scratch": 7,
            "select slot_name from pg_replication_slots where slot_type = 'logical'": "changes",
            "select gid from pg_prepared_xacts": "open",
        }.items():
            assert session.execute(query).fetchall() == [(expected,)], query
        session.execute("rollback prepared 'open'")
        [(lsn,)] = session.execute(f"select {FLUSH_LSN}::text")
        session.execute("drop table orders")
    await_pause(dev)
    to = f"--to={lsn}"
    assert "again: changes" in cluster.boreal("backtrack", "--cluster=dev", to, check=False)
    cluster.boreal("backtrack", "--cluster=dev", to, "--yes")
    assert dev.query("select id from orders order by id") == [(1,), (2,)]


@pytest.mark.long
def test_what_the_endpoints_do_not_see_prevents_a_pause(
    cluster: LocalCluster, dev: LocalCluster
) -> None:
    with dev.connect() as session, session.transaction():
        started = session.execute(STARTED).fetchall()
        cluster.boreal("restart", "endpoints")
        session.execute(OUTLAST_THE_TIMEOUT)
        direct = dev.config.instance_dsn("db-1")
    for _ in range(100):  # each too short to be seen in pg_stat_activity
        with dev.connect(direct) as session:
            session.execute("select pg_sleep(0.02)")
    assert dev.query(STARTED) == started


@pytest.mark.long
def test_replication_prevents_a_pause(cluster: LocalCluster, dev: LocalCluster) -> None:
    logical = "rds.logical_replication=1"
    with created(cluster, "publisher", f"--setting={logical}", "--pause-after=never") as publisher:
        publisher.query(SharedCluster.ledger)
        publisher.query("create publication all_rows for table ledger")
        dev.boreal("settings", logical)
        await_pause(dev)  # its next start applies it
        with dev.held():
            started = dev.query(STARTED)
            walsender = dev.connect(dev.config.instance_dsn("db-1"), replication="database")
        with walsender:
            cluster.query(OUTLAST_THE_TIMEOUT)
            dev.query(f"create subscription feed connection '{publisher.dsn}' publication all_rows")
        cluster.query(OUTLAST_THE_TIMEOUT)
        assert dev.query(STARTED) == started
        dev.query("drop subscription feed")
    await_pause(dev)


@pytest.mark.long
def test_every_verb_works_on_a_paused_cluster(cluster: LocalCluster, dev: LocalCluster) -> None:

    def when_paused(verb: str, *arguments: str) -> str:
        await_pause(dev)
        return cluster.boreal(verb, "--cluster=dev", *arguments)

    with dev.connect() as session:
        session.execute("create table kept as select 1 n")
        session.execute("create unlogged table unlogged_rows as select 7 n")
    assert "goes back to" in when_paused("history")
    cluster.boreal("snapshot", "kept", "--from=dev")
    for source in ("dev", "kept"):
        with clone(cluster, "copy", f"--from={source}") as copy:
            assert copy.query("select n from kept") == [(1,)]
    cluster.boreal("drop", "kept", "--yes")
    assert is_paused(dev)
    assert "db-1 is the writer" in when_paused("wait")
    assert "in force" in when_paused("settings", "work_mem=7MB")
    assert "0  pages differ" in when_paused("verify")
    when_paused("add-reader")
    assert "db-2 is the writer" in when_paused("failover")
    told = when_paused("psql", "--instance=db-1", "-Atc", "select pg_is_in_recovery()")
    assert "t" in told.splitlines()
    when_paused("restart", "db-1")
    assert writers(cluster)["dev"] in {"db-2", None}
    when_paused("remove-reader", "db-1")
    await_pause(dev)
    assert dev.query("select n from unlogged_rows") == [(7,)]
