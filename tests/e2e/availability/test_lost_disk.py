"""Goal: a storage node that lost its disk rebuilds a full copy under load.

Method: its directory is deleted after kill -9. Its pages must then match the others', and commits
and a failover must succeed that have no quorum without it.
"""

from __future__ import annotations

import pytest

from lab.workloads.ledger_run import LedgerRun
from tests.e2e.disks import failures, lose_disk, whole
from tests.e2e.local import LocalCluster
from tests.support.waiting import until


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


@pytest.mark.long
def test_two_lost_disks(cluster: LocalCluster) -> None:
    cluster.query(
        "create table filled as select n, repeat('x', 500) from generate_series(1, 9000) n"
    )
    cluster.query("create unlogged table fleeting as select n from generate_series(1, 9000) n")
    with LedgerRun(cluster.dsn) as client:
        client.progress(20)
        lose_disk(cluster, "sn-3", "sn-6")
        until(lambda: "lost" in str(failures(cluster)), "the loss to be noticed")
        client.progress(20)
        # Killed during the rebuild: it resumes or starts over.
        cluster.boreal("kill", "sn-3")
        cluster.boreal("restart", "sn-3")
        whole(cluster)
        assert " 0  pages differ" in cluster.boreal("verify")
        cluster.boreal("kill", "sn-1")
        cluster.boreal("kill", "sn-2")
        client.progress(20)
        cluster.kill_cold()
        client.progress(20)
    assert client.violations() == []
    cluster.boreal("restart", "sn-1")
    cluster.boreal("restart", "sn-2")
    whole(cluster)
