"""Goal: a storage node that lost its disk rebuilds a full copy under load.

Method: its directory is deleted after kill -9. Its pages must then match the others', and commits
and a failover must succeed that have no quorum without it.
"""

from __future__ import annotations

import shutil

import pytest

from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import LocalCluster
from tests.support.waiting import until


def lose_disk(cluster: LocalCluster, *nodes: str) -> None:
    for node in nodes:
        cluster.boreal("kill", node)
    for node in nodes:
        shutil.rmtree(cluster.directory / node)
    for node in nodes:
        cluster.boreal("restart", node)


def failures(cluster: LocalCluster) -> dict[str, str]:
    """Each storage node's failure, by name, including nodes that do not report."""
    return {
        node["name"]: node["failure"] or ("" if node["scl"] else "nothing reported")
        for node in cluster.status()["storage"]
        if node["failure"] or not node["scl"]
    }


def whole(cluster: LocalCluster) -> None:
    until(lambda: not failures(cluster), "all six copies to be whole")


@pytest.mark.timeout(900)
@pytest.mark.long
@pytest.mark.safety
def test_a_lost_zone_and_one_more(cluster: LocalCluster) -> None:
    """No commit can be acknowledged until one of them is a copy again."""
    with LedgerRun(cluster.dsn) as client:
        client.progress(20)
        lose_disk(cluster, "sn-1", "sn-3", "sn-4")
        client.progress(20)
        whole(cluster)
        assert "0  pages differ" in cluster.boreal("verify")
        cluster.kill_cold()
        client.progress(20)
    assert client.violations() == []


@pytest.mark.long
@pytest.mark.safety
@pytest.mark.timeout(900)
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
        assert "0  pages differ" in cluster.boreal("verify")
        cluster.boreal("kill", "sn-1")
        cluster.boreal("kill", "sn-2")
        client.progress(20)
        cluster.kill_cold()
        client.progress(20)
    assert client.violations() == []
    cluster.boreal("restart", "sn-1")
    cluster.boreal("restart", "sn-2")
    whole(cluster)
