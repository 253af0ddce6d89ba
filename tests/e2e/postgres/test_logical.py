"""Goal: logical replication survives failovers and restarts, without lost or repeated changes.

Method: a stock PostgreSQL's subscription and `pg_recvlogical` read from the writer endpoint under
load. The tables must end up equal; a repeated row would stop the subscription at the primary key.
Other tests reverse the direction.
"""

from __future__ import annotations

import re
import subprocess
import tempfile
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from pathlib import Path

import psycopg
import pytest

from boreal.local.cluster import directory_of
from compute_node.config import ADMIN
from compute_node.engines.postgres.names import DATABASE
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.clones import clone
from tests.e2e.local import LocalCluster
from tests.e2e.rds import available, deleted
from tests.e2e.roles import await_answer, await_new_life, await_replay, settled
from tests.support.aws_account import Account
from tests.support.ports import free_ports
from tests.support.prepared_postgres import prepared_postgres
from tests.support.stock_postgres import StockPostgres, stock_postgres
from tests.support.waiting import TIMEOUT_S, until

READERS = 1

pytestmark = pytest.mark.timeout(1800)

LEDGER = "create table ledger (client text, n int, primary key (client, n))"
LAB_TABLES = [
    f"create table lab_{name} (client int, number int, primary key (client, number))"
    for name in ("stream", "once")
]
ROWS = "table ledger union all select client::text, number from lab_stream order by 1, 2"
SENT = "select n from sent order by n"
SUBSCRIPTIONS = (
    "select subname::text, subenabled, subslotname::text from pg_subscription order by 1"
)
INSERTED = re.compile(rb"N\x00\x02t....(\w+)t....(\d+)\n", re.DOTALL)
"""A row as pgoutput sends it, of a text and a number; `pg_recvlogical` ends each message's line."""


@pytest.fixture(name="cluster", scope="module")
def _cluster(cluster: LocalCluster) -> LocalCluster:
    cluster.query("; ".join(LAB_TABLES))
    cluster.query("create publication changes for table ledger, lab_stream, lab_once")
    return cluster


@pytest.fixture(name="stock", scope="module")
def _stock() -> Iterator[StockPostgres]:
    with stock_postgres() as running:
        running.run(LEDGER, *LAB_TABLES)
        yield running


def administer(cluster: LocalCluster, *statements: str) -> None:
    """Run them at the writer as the internal superuser, by the agent's OS account."""
    address = cluster.admin_address(cluster.writer_name())
    with psycopg.connect(**address, user=ADMIN, dbname=DATABASE, autocommit=True) as session:
        for statement in statements:
            session.execute(statement.encode())


def execute(server: StockPostgres, statement: str) -> None:
    with server.connect() as session:
        session.execute(statement.encode())


def kill(cluster: LocalCluster, instance: str) -> str:
    """Kill an instance, which then restarts; return its old incarnation."""
    former = cluster.instance_status(instance).incarnation
    cluster.boreal("kill", instance)
    return former


class Received:
    """What a `pg_recvlogical` has written, which reconnects by itself."""

    def __init__(self, file: Path) -> None:
        self._file = file

    def rows(self) -> list[tuple[str, int]]:
        found = INSERTED.findall(self._file.read_bytes())
        return [(client.decode(), int(n)) for client, n in found]


@contextmanager
def pg_recvlogical(cluster: LocalCluster, slot: str) -> Iterator[Received]:
    with tempfile.TemporaryDirectory(prefix="boreal-recvlogical-") as directory:
        file = Path(directory) / "changes"
        process = subprocess.Popen(
            [
                *(cluster.engine.tool("pg_recvlogical"), f"--dbname={cluster.dsn}"),
                *(f"--slot={slot}", "--start", f"--file={file}", "--status-interval=1"),
                *("--option=proto_version=1", "--option=publication_names=changes"),
            ],
            stderr=subprocess.DEVNULL,
        )
        try:
            until(file.exists, "pg_recvlogical to begin")
            yield Received(file)
            assert process.poll() is None, "pg_recvlogical ended by itself"
        finally:
            process.terminate()
            process.wait(TIMEOUT_S)


def await_equal(cluster: LocalCluster, stock: StockPostgres) -> list[tuple[str, int]]:
    """The rows that both have, once they do."""
    rows = cluster.query(ROWS)
    until(lambda: stock.run(ROWS) == rows, f"the {len(rows)} rows on the other side")
    return [(str(client), int(n)) for client, n in rows]


def test_subscribers_survive_failovers(cluster: LocalCluster, stock: StockPostgres) -> None:
    cluster.query("select pg_create_logical_replication_slot('stream', 'pgoutput')")
    execute(stock, f"create subscription follower connection '{cluster.dsn}' publication changes")
    with pg_recvlogical(cluster, "stream") as received:
        with LedgerRun(cluster.dsn, "stream", create=False) as client:
            client.progress(20)
            cluster.boreal("failover")
            client.progress(20)
            settled(cluster)
            writer = cluster.writer_name()
            killed = kill(cluster, writer)
            client.progress(20)
            await_new_life(cluster, writer, killed)
        assert client.violations() == []
        rows = await_equal(cluster, stock)
        until(lambda: set(received.rows()) == set(rows), "all of them to be received")
    settled(cluster)
    execute(stock, "drop subscription follower")
    drop_slot(cluster, "stream")


@pytest.mark.long  # in short: test_wraparound.py and tests/e2e/clusters/test_pause.py
def test_a_slot_outlasts_down_and_up(cluster: LocalCluster) -> None:
    cluster.query("select pg_create_logical_replication_slot('stopped', 'pgoutput')")
    cluster.query("insert into ledger values ('stopped', 1)")
    cluster.boreal("down")
    cluster.up()
    cluster.query("insert into ledger values ('stopped', 2)")
    assert inserted(cluster, "stopped") == [(b"stopped", b"1"), (b"stopped", b"2")]
    drop_slot(cluster, "stopped")
    settled(cluster)


def drop_slot(cluster: LocalCluster, slot: str) -> None:
    """Drop a slot once its sender has noticed that the client is gone."""
    active = f"select active from pg_replication_slots where slot_name = '{slot}'"
    await_answer(cluster, active, [(False,)], cluster.dsn)
    cluster.query(f"select pg_drop_replication_slot('{slot}')")


@pytest.mark.long  # in short: tests/e2e/imports/test_postgres.py
def test_a_subscription_here_misses_nothing(cluster: LocalCluster) -> None:
    """The subscription's position survives the writer that confirmed it to the publisher."""
    (port,) = free_ports(1)
    settings = {"wal_level": "logical", "listen_addresses": "127.0.0.1", "port": str(port)}
    with stock_postgres(settings) as publisher:
        publisher.run("create table orders (n int primary key)")
        publisher.run("create publication orders for table orders")
        cluster.query("create table orders (n int primary key)")
        source = f"host=127.0.0.1 port={port} user=postgres dbname=postgres"
        administer(cluster, f"create subscription orders connection '{source}' publication orders")
        order(publisher, 500)
        cluster.boreal("failover")
        order(publisher, 500)
        settled(cluster)
        writer = cluster.writer_name()
        killed = kill(cluster, writer)
        order(publisher, 500)
        await_new_life(cluster, writer, killed)
        count = "select count(*) from orders"
        until(lambda: cluster.query(count) == [(1500,)], "1500 orders")
        administer(cluster, "drop subscription orders")


@contextmanager
def subscribed(cluster: LocalCluster) -> Iterator[tuple[StockPostgres, str]]:
    """The publisher of the cluster's subscription `taken`, and how to connect to it."""
    with prepared_postgres({"wal_level": "logical"}) as publisher:
        publisher.run(
            "create table sent (n int); create publication sent for table sent",
            "create role feeder login replication password 'known'",
            "grant select on sent to feeder",
        )
        publisher.let_in("local all feeder scram-sha-256")
        source = f"host={publisher.socket_directory} dbname=postgres user=feeder password=known"
        cluster.query("create table sent (n int)")
        cluster.query(f"create subscription taken connection '{source}' publication sent")
        send(publisher, cluster)
        yield publisher, source
        send(publisher, cluster)
        assert cluster.query(SENT) == publisher.run(SENT)
        cluster.query("drop subscription taken")
        cluster.query("drop table sent")


def send(publisher: StockPostgres, receiver: LocalCluster) -> None:
    last = publisher.run("insert into sent select coalesce(max(n), 0) + 1 from sent returning n")
    until(lambda: receiver.query(SENT)[-1:] == last, "the row to arrive")


@pytest.mark.long
def test_a_clone_leaves_its_parents_slot_alone(cluster: LocalCluster) -> None:
    """More cases are in tests/integration/compute_node/test_subscriptions.py."""
    with subscribed(cluster), clone(cluster, "subscriber") as dev:
        assert dev.query(SUBSCRIPTIONS) == [("taken", False, None)]
        dev.query("drop subscription taken")


@pytest.mark.long
def test_a_clone_by_the_aws_api_leaves_the_slot_alone_though_killed(cluster: LocalCluster) -> None:
    rds = Account(cluster.boreal("aws-env")).client("rds")
    with subscribed(cluster) as (publisher, _):
        rds.restore_db_cluster_to_point_in_time(
            DBClusterIdentifier="copy",
            SourceDBClusterIdentifier="main",
            RestoreType="copy-on-write",
            UseLatestRestorableTime=True,
        )
        # The parent lets go of its slot, so a worker of the clone could take it.
        cluster.query("alter subscription taken disable")
        publisher.run("insert into sent values (100)")
        rds.create_db_instance(
            DBInstanceIdentifier="copy-1",
            DBClusterIdentifier="copy",
            DBInstanceClass="db.t4g.medium",
            Engine="aurora-postgresql",
        )
        copy = LocalCluster(directory_of(cluster.directory, "copy"))
        started = copy.pgdata() / "postmaster.pid"
        until(started.exists, "the clone's first start")
        copy.boreal("kill", "db-1")
        assert copy.query(SUBSCRIPTIONS) == [("taken", False, None)]
        assert (100,) not in copy.query(SENT)
        available(rds, "copy")
        deleted(rds, "copy")
        cluster.query("alter subscription taken enable")


@pytest.mark.long
def test_a_clones_own_subscription_is_its_own_only(cluster: LocalCluster) -> None:
    """It outlives a crash of the clone, a backtrack disables it, and a restore detaches it."""
    own = [("own", True, "own"), ("taken", False, None)]
    with subscribed(cluster) as (publisher, source):
        before_the_clone = datetime.now(UTC)
        send(publisher, cluster)
        with clone(cluster, "subscriber") as dev:
            dev.query(f"create subscription own connection '{source}' publication sent")
            send(publisher, dev)
            dev.kill_cold()
            assert dev.query(SUBSCRIPTIONS) == own
            subscribed_at = datetime.now(UTC)
            send(publisher, dev)
            dev.boreal("backtrack", f"--to={subscribed_at}")
            assert dev.query(SUBSCRIPTIONS) == [("own", False, "own"), ("taken", False, None)]
            dev.query("alter subscription own enable")
            send(publisher, dev)

            cluster.boreal("snapshot", "subscribed", "--from=subscriber")
            cluster.boreal("restore", "restored", "--snapshot=subscribed")
            restored = LocalCluster(directory_of(cluster.directory, "restored"))
            assert restored.query(SUBSCRIPTIONS) == [("own", False, None), ("taken", False, None)]
            for name in ("restored", "subscribed"):
                cluster.boreal("drop", name, "--yes")

            dev.boreal("backtrack", f"--to={before_the_clone}")
            assert dev.query(SUBSCRIPTIONS) == [("taken", False, None)]


def order(publisher: StockPostgres, count: int) -> None:
    """So many transactions."""
    with publisher.connect() as session:
        for _ in range(count):
            session.execute("insert into orders select coalesce(max(n), 0) + 1 from orders")


@pytest.mark.long
def test_wal_that_no_instance_has_comes_from_storage(cluster: LocalCluster) -> None:
    """A reader that began with a later bundle becomes the writer."""
    cluster.query("select pg_create_logical_replication_slot('old', 'pgoutput')")
    cluster.query("insert into ledger values ('old', 1)")
    cluster.boreal("failover")  # the WAL continues on a new timeline, in the same segment
    cluster.query("insert into ledger values ('old', 2)")
    begin_segments(cluster, 2)
    cluster.take_bundle()
    settled(cluster)
    (reader,) = cluster.reader_names()
    await_new_life(cluster, reader, kill(cluster, reader))
    settled(cluster)
    needed = "select pg_walfile_name(restart_lsn) from pg_replication_slots where slot_name = 'old'"
    ((segment,),) = cluster.query(needed)
    assert segment[8:] not in local_segments(cluster, reader)
    cluster.boreal("failover")
    assert inserted(cluster, "old") == [(b"old", b"1"), (b"old", b"2")]
    cluster.query("select pg_drop_replication_slot('old')")
    settled(cluster)


def test_instances_keep_little_wal_and_a_slot_loses_none(cluster: LocalCluster) -> None:
    """A reader that has replayed and deleted a slot's WAL becomes the writer."""
    cluster.query("select pg_create_logical_replication_slot('trimmed', 'pgoutput')")
    cluster.query("insert into ledger values ('trimmed', 1)")
    needed = "select pg_walfile_name(restart_lsn) from pg_replication_slots"
    ((segment,),) = cluster.query(f"{needed} where slot_name = 'trimmed'")
    begin_segments(cluster, 7)
    cluster.query("insert into ledger values ('trimmed', 2)")
    cluster.take_bundle()
    (reader,) = cluster.reader_names()
    until(lambda: segment[8:] not in local_segments(cluster, reader), "the reader to delete it")
    assert segment[8:] in local_segments(cluster, cluster.writer_name())
    cluster.boreal("failover")
    assert inserted(cluster, "trimmed") == [(b"trimmed", b"1"), (b"trimmed", b"2")]
    cluster.query("select pg_drop_replication_slot('trimmed')")
    cluster.take_bundle()
    until(lambda: len(local_segments(cluster, reader)) <= 2, "the new writer to delete them")


def local_segments(cluster: LocalCluster, instance: str) -> set[str]:
    """The names of the segments in its pg_wal, without their timelines."""
    return {path.name[8:] for path in (cluster.pgdata(instance) / "pg_wal").glob("0*[0-9A-F]")}


def inserted(cluster: LocalCluster, slot: str) -> list[tuple[bytes, ...]]:
    """Consume the slot's changes; return the inserted rows."""
    changes = f"""
        select data from pg_logical_slot_get_binary_changes(
            '{slot}', null, null, 'proto_version', '1', 'publication_names', 'changes')"""
    rows = [INSERTED.search(bytes(data) + b"\n") for (data,) in cluster.query(changes)]
    return [row.groups() for row in rows if row]


@pytest.mark.long  # in short: tests/integration/compute_node/test_shim_slots.py
def test_a_physical_slot_holds_a_bounded_amount_of_wal(cluster: LocalCluster) -> None:
    cluster.query("select pg_create_physical_replication_slot('idle', true)")
    cluster.boreal("settings", "max_slot_wal_keep_size=64MB")
    begin_segments(cluster, 6)
    status = "select wal_status from pg_replication_slots where slot_name = 'idle'"
    until(lambda: cluster.query(status) == [("lost",)], "the slot to be lost")
    cluster.boreal("settings", "--reset=max_slot_wal_keep_size")
    cluster.query("select pg_drop_replication_slot('idle')")
    cluster.query("insert into ledger values ('physical', 1)")


@pytest.mark.long  # in short: tests/integration/compute_node/test_shim_slots.py
def test_a_slot_far_behind_loses_nothing_in_a_failover(cluster: LocalCluster) -> None:
    cluster.query("select pg_create_logical_replication_slot('far', 'pgoutput')")
    cluster.query("insert into ledger values ('far', 1)")
    begin_segments(cluster, 2048 // 16 + 12)
    cluster.take_bundle()
    await_replay(cluster)
    cluster.boreal("failover")
    assert inserted(cluster, "far") == [(b"far", b"1")]
    cluster.query("select pg_drop_replication_slot('far')")


def begin_segments(cluster: LocalCluster, count: int) -> None:
    """Switch to a new WAL segment `count` times."""
    for _ in range(count):
        administer(
            cluster, "select pg_logical_emit_message(true, '', '')", "select pg_switch_wal()"
        )


@pytest.mark.parametrize("failovers", [1, pytest.param(6, marks=pytest.mark.long)])
def test_a_planned_failover_sends_nothing_twice(cluster: LocalCluster, failovers: int) -> None:
    """Also not to a `pg_recvlogical`, which remembers nothing of what it has."""
    settled(cluster)
    cluster.query("truncate lab_once")
    cluster.query("select pg_create_logical_replication_slot('once', 'pgoutput')")
    with pg_recvlogical(cluster, "once") as received:
        with LedgerRun(cluster.dsn, "once", create=False) as client:
            for _ in range(failovers):
                client.progress(20)
                cluster.boreal("failover")
                settled(cluster)
            client.progress(5)
        rows = cluster.query("select client::text, number from lab_once")
        until(lambda: set(received.rows()) >= set(rows), "all of them to be received")
        twice = [row for row, times in Counter(received.rows()).items() if times > 1]
        assert not twice
    drop_slot(cluster, "once")
