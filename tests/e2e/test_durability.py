"""Goal: an acknowledged commit survives any crash.

Method: the lab's ledger on a real cluster whose processes get SIGKILL in mid-write. Afterwards each
acknowledged row must be present once, and no row that was never sent.
"""

from __future__ import annotations

import re
import shutil
from concurrent.futures import ThreadPoolExecutor

import google_crc32c
import pytest

from boreal.rpc.generated import storage_pb2
from boreal.types import parse_lsn
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import NODES, LocalCluster
from tests.support.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.timeout(900)


def scls(cluster: LocalCluster) -> dict[str, str]:
    return {node["name"]: node["scl"] for node in cluster.status()["storage"]}


def all_caught_up(cluster: LocalCluster) -> bool:
    nodes = cluster.status()["storage"]
    return all(node["alive"] and node["lag_bytes"] == 0 for node in nodes)


@pytest.mark.long
@pytest.mark.safety
def test_a_lost_zone_goes_unnoticed_and_a_third_node_only_delays(cluster: LocalCluster) -> None:
    with cluster.pgbench("-i", "-q", "-s", "1") as initializing:
        output = initializing.communicate(timeout=TIMEOUT_S)[0]
        assert initializing.returncode == 0, output
    with (
        cluster.pgbench("-n", "-c", "4", "-T", "10", "-R", "50") as load,
        LedgerRun(cluster.dsn) as client,
    ):
        client.progress(20)
        cluster.boreal("kill", "sn-1")
        cluster.boreal("kill", "sn-2")
        client.progress(20)
        assert client.errors == []

        cluster.boreal("kill", "sn-3")
        acknowledged = len(client.commits)
        # Only a commit in flight when the third node died can still have reached four.
        with cluster.connect(options="-c statement_timeout=2000") as connection:
            assert connection.execute("select count(*) from pgbench_branches").fetchone() == (1,)
        assert len(client.commits) <= acknowledged + 1
        cluster.boreal("restart", "sn-3")
        client.progress(20)
        assert client.errors == []
        client.stop()
        output = load.communicate(timeout=TIMEOUT_S)[0]
    assert load.returncode == 0, output
    assert re.search(r"number of failed transactions: 0 ", output), output

    cluster.boreal("restart", "sn-1")
    cluster.boreal("restart", "sn-2")
    until(lambda: all_caught_up(cluster), "the nodes that were away to catch up")
    assert client.violations() == []


@pytest.mark.long
@pytest.mark.parametrize("nodes_down", [(), ("sn-2", "sn-5")], ids=["whole", "two-nodes-down"])
def test_the_compute_node_holds_nothing_that_matters(
    cluster: LocalCluster, nodes_down: tuple[str, ...]
) -> None:
    epoch = cluster.status()["volume"]["epoch"]
    with LedgerRun(cluster.dsn) as client:
        client.progress(30)
        for node in nodes_down:
            cluster.boreal("kill", node)
        cluster.kill_cold()  # the agent and its PostgreSQL
        shutil.rmtree(cluster.directory / "db-1" / "pgdata", ignore_errors=True)
        client.progress(30)
    assert client.errors, "the client never noticed; was anything killed?"
    assert client.violations() == []
    assert cluster.status()["volume"]["epoch"] > epoch
    for node in nodes_down:
        cluster.boreal("restart", node)
    until(lambda: all_caught_up(cluster), "the nodes that were away to catch up")


def test_postgres_alone_dies(cluster: LocalCluster) -> None:
    with LedgerRun(cluster.dsn) as client:
        client.progress(20)
        pid_file = cluster.directory / "db-1" / "pgdata" / "postmaster.pid"
        postmaster = int(pid_file.read_text().split()[0])
        cluster.kill_pid(postmaster, "postgres")
        client.progress(20)
    assert client.violations() == []


@pytest.mark.long
@pytest.mark.safety
def test_everything_dies_at_once(cluster: LocalCluster) -> None:
    with LedgerRun(cluster.dsn) as client:
        client.progress(30)
        # The control plane first: it would start the compute node again.
        for name in ("control", *NODES, "db-1"):
            cluster.boreal("kill", name)
        client.stop()
    cluster.up()
    assert client.violations() == []
    until(lambda: all_caught_up(cluster), "the nodes to agree")


def test_commits_wait_for_a_quorum_and_reads_go_on(cluster: LocalCluster) -> None:
    with (
        ThreadPoolExecutor() as threads,
        cluster.connect() as reader,
        cluster.connect() as writer,
    ):
        before = reader.execute("select count(*) from ledger").fetchone()
        for node in ("sn-4", "sn-5", "sn-6"):
            cluster.boreal("pause", node)
        commit = threads.submit(writer.execute, "insert into ledger values ('waiting', 1)")
        with pytest.raises(TimeoutError):
            commit.result(timeout=2)
        assert reader.execute("select count(*) from ledger").fetchone() == before
        cluster.boreal("resume", "sn-4")
        commit.result(timeout=TIMEOUT_S)
        for node in ("sn-5", "sn-6"):
            cluster.boreal("resume", node)
        until(lambda: all_caught_up(cluster), "the paused nodes to catch up")


def test_verify_finds_nothing(cluster: LocalCluster) -> None:
    assert " 0  pages differ" in cluster.boreal("verify")


def test_a_bundle_waits_for_its_wal_to_be_durable(cluster: LocalCluster) -> None:
    """Regression: a bundle was stored before its WAL had a quorum, and could not be restored."""
    before = cluster.status()
    with ThreadPoolExecutor() as threads, cluster.connect() as writer:
        for node in ("sn-1", "sn-3", "sn-5"):
            cluster.boreal("pause", node)
        commit = threads.submit(writer.execute, "insert into ledger values ('bundle', 1)")
        with pytest.raises(TimeoutError):
            commit.result(timeout=1)
        bundle = threads.submit(cluster.take_bundle)
        with pytest.raises(TimeoutError):
            bundle.result(timeout=2)
        for node in ("sn-1", "sn-3", "sn-5"):
            cluster.boreal("resume", node)
        commit.result(timeout=TIMEOUT_S)
        end = bundle.result(timeout=TIMEOUT_S)
    assert parse_lsn(before["volume"]["vdl"]) < end <= parse_lsn(cluster.status()["volume"]["vdl"])


def break_newest_bundle(cluster: LocalCluster) -> None:
    """Remove its control file on every node: the checksum holds, but PostgreSQL cannot start."""
    for directory in cluster.directory.glob("sn-*/volumes/vol-*/bundles/manifests"):
        newest = max(directory.iterdir(), default=None)
        if newest is None:
            continue  # of a volume whose creation was tried again
        bundle = storage_pb2.BundleManifest.FromString(newest.read_bytes()[4:])
        files = [file for file in bundle.files if file.path != "global/pg_control"]
        assert len(files) == len(bundle.files) - 1
        del bundle.files[:]
        bundle.files.extend(files)
        body = bundle.SerializeToString(deterministic=True)
        newest.write_bytes(google_crc32c.value(body).to_bytes(4, "big") + body)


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
