"""Loses storage nodes' disks, and waits for their rebuild."""

from __future__ import annotations

import shutil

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
