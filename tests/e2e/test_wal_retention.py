"""Goal: garbage collection keeps exactly the WAL that may still be needed, through crashes.

Method: a cluster with short retention, bulk WAL and frequent bundles; `boreal status` shows where
each node's WAL starts.
"""

from __future__ import annotations

import pytest

from boreal.types import WAL_SEGMENT_BYTES, parse_lsn
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import NODES, LocalCluster, local_cluster
from tests.support.waiting import until


def write_log(cluster: LocalCluster, size_mib: int) -> None:
    """Write WAL that changes no page, then commit."""
    with cluster.connect() as connection:
        for _ in range(size_mib):
            connection.execute(
                "select pg_logical_emit_message(false, 'fill', repeat('x', 1048576))"
            )
        connection.execute("insert into filled values (1)")


def go_on(cluster: LocalCluster, bundles: int) -> None:
    """Take this many bundles, with a segment of WAL before each."""
    for _ in range(bundles):
        write_log(cluster, 16)
        cluster.take_bundle()


def starts(cluster: LocalCluster) -> dict[str, int]:
    """The start of each reporting node's WAL."""
    nodes = cluster.status()["storage"]
    return {node["name"]: parse_lsn(node["log_start"]) for node in nodes if node["log_start"]}


def moved_past(cluster: LocalCluster, lsn: int) -> dict[str, int]:
    def moved() -> dict[str, int] | None:
        now = starts(cluster)
        return now if len(now) == len(NODES) and min(now.values()) > lsn else None

    return until(moved, "every node to drop log")


def scl(cluster: LocalCluster, name: str) -> int:
    (node,) = [node for node in cluster.status()["storage"] if node["name"] == name]
    return parse_lsn(node["scl"])


@pytest.mark.long
@pytest.mark.timeout(900)
def test_wal_is_collected_once_it_is_unneeded_and_not_before() -> None:
    with local_cluster("--retain-log-mib=16", "--history-size=0") as cluster:
        cluster.query("create table filled (n int)")
        with LedgerRun(cluster.dsn) as client:
            began = max(starts(cluster).values())
            go_on(cluster, 6)
            dropped = moved_past(cluster, began)

            # An instance starts from what is left, and a killed storage node returns.
            cluster.kill_cold()
            cluster.boreal("kill", "sn-2")
            cluster.boreal("restart", "sn-2")
            client.progress(20)
            assert all(start >= dropped[name] for name, start in starts(cluster).items())

            # An absent node holds back garbage collection on the others, and catches up from them.
            cluster.boreal("kill", "sn-4")
            held = scl(cluster, "sn-4")
            go_on(cluster, 6)
            client.progress(20)
            assert max(starts(cluster).values()) <= held
            kept = [node["log_kept_bytes"] for node in cluster.status()["storage"]]
            assert max(kept) >= 6 * WAL_SEGMENT_BYTES
            cluster.boreal("restart", "sn-4")
            until(
                lambda: scl(cluster, "sn-4") > held + 6 * WAL_SEGMENT_BYTES,
                "sn-4 to return",
            )
            go_on(cluster, 4)
            moved_past(cluster, held)

            cluster.kill_cold()
            client.progress(20)
        assert client.violations() == []
        for node in cluster.status()["storage"]:
            assert node["failure"] is None
