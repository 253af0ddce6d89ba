"""Goal: garbage collection keeps exactly the WAL that may still be needed, through crashes.

Method: a cluster with short retention, bulk WAL and frequent bundles; `boreal status` shows where
each node's WAL starts.
"""

from __future__ import annotations

import pytest

from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import LocalCluster
from tests.e2e.wal import go_on, moved_past, starts


@pytest.mark.long  # in CI: integration/storage_node/test_wal_garbage_collection.py
def test_unneeded_wal_is_collected_and_an_instance_starts_without_it(cluster: LocalCluster) -> None:
    cluster.query("create table if not exists filled (n int)")
    with LedgerRun(cluster.dsn) as client:
        began = max(starts(cluster).values())
        go_on(cluster, 5)
        dropped = moved_past(cluster, began)

        cluster.kill_cold()
        cluster.boreal("kill", "sn-2")
        cluster.boreal("restart", "sn-2")
        client.progress(20)
        assert all(start >= dropped[name] for name, start in starts(cluster).items())
    assert client.violations() == []
    assert not any(node["failure"] for node in cluster.status()["storage"])
