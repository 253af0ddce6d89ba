"""Goal: a storage node that lost its disk rebuilds a full copy under load.

Method: its directory is deleted after kill -9. Its pages must then match the others', and commits
and a failover must succeed that have no quorum without it.
"""

from __future__ import annotations

from lab.workloads.ledger_run import LedgerRun
from tests.e2e.disks import lose_disk, whole
from tests.e2e.local import LocalCluster


def test_a_lost_zone_and_one_more(cluster: LocalCluster) -> None:
    """No commit can be acknowledged until one of them is a copy again."""
    with LedgerRun(cluster.dsn) as client:
        client.progress(20)
        lose_disk(cluster, "sn-1", "sn-3", "sn-4")
        cluster.boreal("kill", "sn-4")  # its rebuild resumes or starts over
        cluster.boreal("restart", "sn-4")
        client.progress(20)
        whole(cluster)
        assert " 0  pages differ" in cluster.boreal("verify")
        cluster.kill_cold()
        client.progress(20)
    assert client.violations() == []
