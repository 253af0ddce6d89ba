"""Goal: the commands that add, remove and restart instances return only when that is done.

Method: a real cluster, checked right after each command, without waiting.
"""

from __future__ import annotations

import psycopg
import pytest

from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import LocalCluster
from tests.support.waiting import until

READERS = 1

pytestmark = pytest.mark.timeout(900)


def number(cluster: LocalCluster, dsn: str, statement: str) -> int:
    """Query one number, without retrying the connection."""
    with cluster.connect(dsn) as connection:
        row = connection.execute(statement.encode()).fetchone()
    assert row is not None
    return int(row[0])


def roles(cluster: LocalCluster) -> dict[str, str]:
    return {row["name"]: row["role"] for row in cluster.status()["compute"]}


def test_up_brings_up_readers_and_the_endpoints_lead_to_them(cluster: LocalCluster) -> None:
    writer = cluster.writer_name()
    (reader,) = cluster.reader_names()
    status = cluster.status()
    assert status["writer"] == writer
    assert status["endpoints"]["writer"]["instances"] == [writer]
    assert status["endpoints"]["reader"]["instances"] == [reader]
    in_recovery = "select pg_is_in_recovery()::int"
    assert number(cluster, cluster.dsn, in_recovery) == 0
    assert number(cluster, cluster.reader_dsn, in_recovery) == 1
    assert number(cluster, cluster.dsn_of(reader), in_recovery) == 1
    (row,) = [row for row in status["compute"] if row["name"] == reader]
    assert row["lag_bytes"] is not None
    assert "everything runs already" in cluster.boreal("up", "--readers=1")


@pytest.mark.long
def test_a_reader_is_added_and_removed(cluster: LocalCluster) -> None:
    dsn = cluster.boreal("add-reader", "--tier=3").splitlines()[-1]
    added = cluster.instances[-1]
    assert dsn == cluster.dsn_of(added)
    assert number(cluster, dsn, "select pg_is_in_recovery()::int") == 1
    assert {row["name"]: row["tier"] for row in cluster.status()["compute"]}[added] == 3
    cluster.boreal("remove-reader", added)
    assert added not in cluster.instances
    assert not (cluster.directory / added).exists()
    with pytest.raises(psycopg.OperationalError):
        cluster.connect(dsn)
    kinds = [event["kind"] for event in cluster.events() if event["instance"] == added]
    assert kinds[0] == "instance_added"
    assert kinds[-1] == "instance_removed"


def test_the_writer_is_not_removed(cluster: LocalCluster) -> None:
    output = cluster.boreal("remove-reader", cluster.writer_name(), check=False)
    assert "boreal failover" in output


def test_a_restarted_reader_takes_clients(cluster: LocalCluster) -> None:
    (reader,) = cluster.reader_names()
    cluster.boreal("restart", reader)
    assert number(cluster, cluster.dsn_of(reader), "select 1") == 1
    assert cluster.reader_names() == [reader]


def test_a_restarted_instance_has_soon_what_it_had_in_memory(cluster: LocalCluster) -> None:
    """Prewarm works although PGDATA is rebuilt, and without any query."""
    cluster.query(
        "create table warm as select n, repeat('x', 200) t from generate_series(1, 9000) n"
    )
    cluster.query("create extension if not exists pg_buffercache")
    (reader,) = cluster.reader_names()
    there = "select count(*) from pg_buffercache where relfilenode = pg_relation_filenode('warm')"

    def is_warm() -> bool:
        return number(cluster, cluster.dsn_of(reader), there) > 200

    until(lambda: _seen(cluster, reader, "warm"), "the table on the reader")
    number(cluster, cluster.dsn_of(reader), "select count(*) from warm")
    assert is_warm()
    cluster.boreal("restart", reader)
    until(is_warm, "its pages to be read")
    cluster.query("drop table warm")


def _seen(cluster: LocalCluster, instance: str, table: str) -> bool:
    rows = cluster.query(f"select to_regclass('{table}') is not null", cluster.dsn_of(instance))
    return rows == [(True,)]


@pytest.mark.long
def test_a_restarted_writer_is_a_reader_and_there_is_a_writer(cluster: LocalCluster) -> None:
    former = cluster.writer_name()
    with LedgerRun(cluster.dsn) as client:
        client.progress(20)
        cluster.boreal("restart", former)
        with cluster.connect() as connection:
            connection.execute("insert into ledger values ('after', 1)")
        client.progress(20)
    assert client.violations() == []
    assert cluster.writer_name() != former
    assert number(cluster, cluster.dsn_of(former), "select pg_is_in_recovery()::int") == 1


@pytest.mark.long
def test_down_and_up_is_no_failover(cluster: LocalCluster) -> None:
    writer, before = cluster.writer_name(), cluster.events()
    cluster.boreal("down")
    cluster.up()
    assert roles(cluster)[writer] == "writer"
    assert set(roles(cluster).values()) == {"writer", "reader"}
    after = cluster.events()[len(before) :]
    assert not [event for event in after if event["kind"].startswith("failover")], after


def test_endpoints_that_die_take_no_connection_with_them(cluster: LocalCluster) -> None:
    with cluster.connect() as connection, cluster.connect(cluster.reader_dsn) as reader:
        cluster.boreal("kill", "endpoints")
        assert connection.execute("select 1").fetchone() == (1,)
        assert reader.execute("select 1").fetchone() == (1,)
        assert cluster.query("select 2") == [(2,)]
    cluster.boreal("restart", "endpoints")
    assert number(cluster, cluster.reader_dsn, "select 3") == 3


def test_a_planned_failover_by_name(cluster: LocalCluster) -> None:
    former = cluster.writer_name()
    (target,) = cluster.reader_names()
    assert cluster.boreal("failover", "--target", target).startswith(f"{target} is the writer")
    assert number(cluster, cluster.dsn, "select pg_is_in_recovery()::int") == 0
    assert cluster.writer_name() == target
    last = [event for event in cluster.events() if event["kind"].startswith("failover")][-1]
    assert (last["kind"], last["instance"]) == ("failover_completed", target)
    assert last["took_ms"] > 0
    until(lambda: roles(cluster)[former] == "reader", "the former writer to read")
