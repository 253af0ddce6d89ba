"""Goal: a dead storage node does not fill the others' disks, and rebuilds its copy on its return.

Method: a fleet with a small eviction limit and short retention writes several times that limit.
After each round, the WAL files on the other five nodes must come down to a fixed bound.
"""

from __future__ import annotations

import pytest

from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import NODES, local_cluster
from tests.e2e.mysql.cluster import MysqlCluster
from tests.e2e.test_lost_disk import whole
from tests.e2e.test_wal_retention import scl, starts, write_log
from tests.support.waiting import until

pytestmark = pytest.mark.fleet

MIB = 1024 * 1024
SMALL = ("--retain-log-mib=1", "--history-size=0", "--setting=boreal.storage_eviction_limit=12")
DEAD = "sn-1"
"""It has pages also where only three nodes do."""
OTHERS = NODES[1:]
BOUND_BYTES = 32 * MIB
"""The last segment, and the one before it if the kept bundles begin there."""


def evicted(cluster):
    links = cluster.instance_status(cluster.writer_name()).links
    return [link.node for link in links if link.evicted]


def kept_bytes(cluster):
    """The most WAL that one of the others keeps."""
    nodes = cluster.status()["storage"]
    return max(node["log_kept_bytes"] or BOUND_BYTES for node in nodes if node["name"] in OTHERS)


def stays_flat(cluster, write):
    """Write more than the bound; the others must collect it."""
    before = scl(cluster, OTHERS[0])
    write(cluster, 34)

    def collected():
        write(cluster, 0)
        cluster.take_bundle()
        lowest = min(starts(cluster).get(name, 0) for name in OTHERS)
        return lowest > before and kept_bytes(cluster) < BOUND_BYTES

    until(collected, "the other nodes to delete WAL")
    assert evicted(cluster) == [DEAD]


def rebuilds(cluster, stranded_at):
    until(lambda: starts(cluster).get(DEAD, 0) > stranded_at, f"{DEAD} to make a new copy")
    whole(cluster)
    until(lambda: not evicted(cluster), "the eviction to end")
    verified = cluster.boreal("verify")
    assert "0  pages differ" in verified
    assert DEAD in verified


@pytest.mark.timeout(900)
@pytest.mark.parametrize("page_copies", [3, pytest.param(6, marks=pytest.mark.long)])
def test_the_others_stay_flat_across_a_failover(page_copies):
    with local_cluster("--readers=1", f"--page-copies={page_copies}", *SMALL) as cluster:
        cluster.query("create table filled (n int)")
        with LedgerRun(cluster.dsn) as client:
            client.progress(5)
            stranded_at = scl(cluster, DEAD)
            cluster.boreal("kill", DEAD)
            stays_flat(cluster, write_log)
            cluster.boreal("failover")
            stays_flat(cluster, write_log)
            cluster.boreal("restart", DEAD)
            client.progress(5)
        assert client.violations() == []
        rebuilds(cluster, stranded_at)


def write_mysql(cluster, size_mib):
    insert = "insert into boreal.filled values (repeat('x', {}))".format
    cluster.run(*[insert(MIB)] * size_mib, insert(1))


@pytest.mark.long
@pytest.mark.timeout(900)
def test_mysql():
    with local_cluster("--engine=mysql", "--readers=0", *SMALL, kind=MysqlCluster) as cluster:
        cluster.run("create table boreal.filled (filler longblob)")
        stranded_at = scl(cluster, DEAD)
        cluster.boreal("kill", DEAD)
        stays_flat(cluster, write_mysql)
        cluster.boreal("restart", DEAD)
        rebuilds(cluster, stranded_at)
