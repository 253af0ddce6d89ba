"""Goal: an acknowledged commit survives any crash.

Method: the lab's ledger on a real cluster whose processes get SIGKILL in mid-write. Afterwards each
acknowledged row must be present once, and no row that was never sent.
"""

from __future__ import annotations

import shutil
from concurrent.futures import ThreadPoolExecutor

import google_crc32c
import psycopg
import pytest

from boreal.local.processes import LocalProcesses
from boreal.rpc.generated import storage_pb2
from boreal.types import parse_lsn
from lab.faults.signals import inject
from lab.spec.faults_spec import FaultKind
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import LocalCluster
from tests.support.waiting import TIMEOUT_S, until


def all_caught_up(cluster: LocalCluster) -> bool:
    nodes = cluster.status()["storage"]
    return all(node["alive"] and node["lag_bytes"] == 0 for node in nodes)


def test_the_compute_node_holds_nothing_that_matters(cluster: LocalCluster) -> None:
    epoch = cluster.status()["volume"]["epoch"]
    with LedgerRun(cluster.dsn) as client:
        client.progress(30)
        for node in ("sn-2", "sn-5"):
            cluster.boreal("kill", node)
        cluster.boreal("kill", "control")  # or it would restart db-1 during the deletion
        cluster.kill_cold()  # the agent and its PostgreSQL
        shutil.rmtree(cluster.pgdata())
        cluster.boreal("restart", "control")
        client.progress(30)
    assert client.errors, "the client never noticed; was anything killed?"
    assert client.violations() == []
    assert cluster.status()["volume"]["epoch"] > epoch
    cluster.up()
    until(lambda: all_caught_up(cluster), "the nodes that were away to catch up")


@pytest.mark.expects("restart", "failover")
def test_no_session_sees_a_waiting_commit_when_the_postmaster_dies(cluster: LocalCluster) -> None:
    """Regression: the backend stops waiting for the quorum, which makes its commit visible."""
    processes, nodes = LocalProcesses(cluster.directory), ("sn-4", "sn-5", "sn-6")
    cluster.query("create table not_durable as select 0 as n")
    poll = "do $$ begin while (select max(n) from not_durable) < {} loop end loop; end $$"
    running = """select count(*) from pg_stat_activity
        where wait_event = 'SyncRep' and query ~ '^insert' or state = 'active' and query ~ '^do'"""
    with ThreadPoolExecutor() as threads, cluster.connect() as reader, cluster.connect() as writer:
        reader.execute(poll.format(0))  # fetches its pages
        try:
            for node in nodes:
                processes.pause(node)
            read = threads.submit(reader.execute, poll.format(1))
            commit = threads.submit(writer.execute, "insert into not_durable values (1)")
            until(lambda: cluster.query(running) == [(2,)], "both statements to run")
            # The agent would kill the backends, usually before they can respond.
            inject(FaultKind.FREEZE_AGENT, cluster.directory, "db-1")
            inject(FaultKind.KILL_SERVER, cluster.directory, "db-1")
            assert isinstance(commit.exception(TIMEOUT_S), psycopg.OperationalError)
            assert isinstance(read.exception(TIMEOUT_S), psycopg.OperationalError)
        finally:
            for name in (*nodes, "db-1"):
                processes.resume(name)
    cluster.query("drop table not_durable")


def test_commits_wait_for_a_quorum_and_reads_go_on(cluster: LocalCluster) -> None:
    with (
        ThreadPoolExecutor() as threads,
        cluster.connect() as reader,
        cluster.connect() as writer,
    ):
        before = reader.execute("select count(*) from ledger").fetchone()
        for node in ("sn-4", "sn-5", "sn-6"):
            LocalProcesses(cluster.directory).pause(node)
        commit = threads.submit(writer.execute, "insert into ledger values ('waiting', 1)")
        waiting = "select from pg_stat_activity where wait_event = 'SyncRep' and query ~ '^insert'"
        until(lambda: reader.execute(waiting).rowcount, "the commit to wait")
        writer.cancel_safe()
        with pytest.raises(TimeoutError):
            commit.result(timeout=2)
        assert reader.execute("select count(*) from ledger").fetchone() == before
        LocalProcesses(cluster.directory).resume("sn-4")
        commit.result(timeout=TIMEOUT_S)
        for node in ("sn-5", "sn-6"):
            LocalProcesses(cluster.directory).resume(node)
        until(lambda: all_caught_up(cluster), "the paused nodes to catch up")


def test_a_bundle_waits_for_its_wal_to_be_durable(cluster: LocalCluster) -> None:
    """Regression: a bundle was stored before its WAL had a quorum, and could not be restored."""
    before = cluster.status()
    with ThreadPoolExecutor() as threads, cluster.connect() as writer:
        for node in ("sn-1", "sn-3", "sn-5"):
            LocalProcesses(cluster.directory).pause(node)
        commit = threads.submit(writer.execute, "insert into ledger values ('bundle', 1)")
        with pytest.raises(TimeoutError):
            commit.result(timeout=1)
        bundle = threads.submit(cluster.take_bundle)
        with pytest.raises(TimeoutError):
            bundle.result(timeout=2)
        for node in ("sn-1", "sn-3", "sn-5"):
            LocalProcesses(cluster.directory).resume(node)
        commit.result(timeout=TIMEOUT_S)
        end = bundle.result(timeout=TIMEOUT_S)
    assert parse_lsn(before["volume"]["vdl"]) < end <= parse_lsn(cluster.status()["volume"]["vdl"])


def break_newest_bundle(cluster: LocalCluster) -> None:
    """Remove its control file on every node: the checksum holds, but PostgreSQL cannot start."""
    for directory in cluster.directory.glob("sn-*/volumes/vol-*/bundles/manifests"):
        # A node outside the write quorum may still be writing its manifest, as *.new.
        newest = max(directory.glob("*[0-9A-F]"), default=None)
        if newest is None:
            continue  # of a volume whose creation was tried again
        bundle = storage_pb2.BundleManifest.FromString(newest.read_bytes()[4:])
        files = [file for file in bundle.files if file.path != "global/pg_control"]
        assert len(files) == len(bundle.files) - 1
        del bundle.files[:]
        bundle.files.extend(files)
        body = bundle.SerializeToString(deterministic=True)
        newest.write_bytes(google_crc32c.value(body).to_bytes(4, "big") + body)


@pytest.mark.long
def test_an_unusable_bundle_falls_back_to_an_older_one(cluster: LocalCluster) -> None:
    cluster.query("create table kept (n int)")
    for number in range(3):
        cluster.query(f"insert into kept values ({number})")
        cluster.take_bundle()
    cluster.query("insert into kept values (3)")
    break_newest_bundle(cluster)
    cluster.kill_cold()
    assert cluster.query("select sum(n) from kept") == [(6,)]
    cluster.take_bundle()  # or a later test's clone would start from the damaged one
