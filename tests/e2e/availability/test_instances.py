"""Goal: the commands that start, stop and restart instances return only when that is done.

Method: a real cluster, checked right after each command, without waiting.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import psutil
import psycopg
import pytest

from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import NODES, LocalCluster
from tests.e2e.roles import await_replay
from tests.support.waiting import until

READERS = 1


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


def test_the_writer_is_not_removed(cluster: LocalCluster) -> None:
    output = cluster.boreal("remove-reader", cluster.writer_name(), check=False)
    assert "boreal failover" in output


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

    await_replay(cluster, reader)
    number(cluster, cluster.dsn_of(reader), "select count(*) from warm")
    assert is_warm()
    cluster.boreal("restart", reader)
    assert number(cluster, cluster.dsn_of(reader), "select 1") == 1
    assert cluster.reader_names() == [reader]
    until(is_warm, "its pages to be read")
    cluster.query("drop table warm")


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


def test_restarted_endpoints_take_clients(cluster: LocalCluster) -> None:
    cluster.boreal("restart", "endpoints")
    assert number(cluster, cluster.reader_dsn, "select 3") == 3


def processes_of(cluster: LocalCluster) -> list[psutil.Process]:
    return [
        process
        for process in psutil.process_iter(["cmdline"])
        if any(str(cluster.directory) in word for word in process.info["cmdline"] or ())
    ]


@pytest.mark.long
def test_down_leaves_no_process_and_up_is_no_failover(cluster: LocalCluster) -> None:
    writer, before = cluster.writer_name(), cluster.events()
    with LedgerRun(cluster.dsn) as client:
        client.progress(10)
    assert len(processes_of(cluster)) >= len(cluster.config.names)
    cluster.boreal("down")
    assert processes_of(cluster) == []
    cluster.boreal("down")
    cluster.up()
    assert roles(cluster)[writer] == "writer"
    assert set(roles(cluster).values()) == {"writer", "reader"}
    after = cluster.events()[len(before) :]
    assert not [event for event in after if event["kind"].startswith("failover")], after
    assert client.violations() == []


@pytest.mark.expects("restart", "failover")
@pytest.mark.long
def test_down_does_not_wait_for_a_write_quorum_that_is_lost(cluster: LocalCluster) -> None:
    waiting = "select count(*) from pg_stat_activity where wait_event = 'SyncRep' and pid = {}"
    cluster.query("create table stopped as select 'acknowledged' as word")
    with cluster.connect() as session, ThreadPoolExecutor(1) as threads:
        pid = session.info.backend_pid
        for node in NODES[:3]:
            cluster.boreal("kill", node)
        commit = threads.submit(session.execute, "insert into stopped values ('waiting')")
        until(lambda: cluster.query(waiting.format(pid)) == [(1,)], "the commit to wait")
        writer_log = cluster.directory / "logs" / f"{cluster.writer_name()}.log"
        earlier = writer_log.stat().st_size  # other tests froze this cluster's instances
        printed = cluster.boreal("down")
        assert isinstance(commit.exception(), psycopg.OperationalError)
    logged = writer_log.read_bytes()[earlier:].decode()
    cluster.up()
    assert "asked to stop" in logged
    assert "did not stop in time" not in printed + logged
    assert ("acknowledged",) in cluster.query("table stopped")
