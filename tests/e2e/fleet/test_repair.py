"""Goal: damaged storage nodes repair themselves, and say what they repaired. A dead one does not
fill the others' disks, and rebuilds its copy on its return.

Method: one fleet with a small eviction limit and short retention, while a client commits. First
the files of stopped nodes are changed; afterwards `boreal storage scrub`, `boreal verify` and the
offline check must find nothing. Then one node stays dead while several times the limit is written.
After each round, the WAL files on the other five nodes must come down to a fixed bound.
"""

from __future__ import annotations

import hashlib
import json

import pytest

from boreal.engines.majors import DEFAULT
from boreal.types import PAGE_BYTES
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.disks import whole
from tests.e2e.local import NODES, local_cluster
from tests.e2e.wal import scl, starts, write_log
from tests.released.json_fields import check_fields
from tests.support.storage_node.scrub_kit import flip
from tests.support.waiting import until

MIB = 1024 * 1024
SMALL = ("--retain-log-mib=1", "--history-size=0", "--setting=boreal.storage_eviction_limit=12")
DAMAGED = ("sn-1", "sn-3")
DEAD = "sn-2"
OTHERS = tuple(name for name in NODES if name != DEAD)
BOUND_BYTES = 32 * MIB
"""The last segment, and the one before it if the kept bundles begin there."""


@pytest.fixture(
    scope="module",
    params=[
        "--page-copies=6",
        "--page-copies=3",
        "--encrypt",
    ],
)
def cluster(request):
    with local_cluster("--readers=0", request.param, *SMALL) as running:
        running.query("create table filled as select generate_series(1, 5000) as n")
        yield running


def files(cluster, node, pattern):
    return sorted((cluster.directory / node).glob(f"volumes/*/{pattern}"))


def flip_wal(cluster, node):
    """Damage every page but the last two, where damage would pass for a torn write."""
    for path in files(cluster, node, "log/" + "?" * 24):
        written = len(path.read_bytes().rstrip(b"\0"))
        for offset in range(4 * PAGE_BYTES, written - 2 * PAGE_BYTES, PAGE_BYTES):
            flip(path, offset + 100)


def bundle_content(cluster, node):
    """The stored PG_VERSION: every bundle lists it, so garbage collection never deletes it.

    Encryption hides which file that is; then it is the first one.
    """
    name = hashlib.sha256(b"%d\n" % DEFAULT.number).hexdigest()
    contents = files(cluster, node, "bundles/contents/" + "?" * len(name))
    return next((path for path in contents if path.name == name), contents[0])


def repaired_nodes(cluster):
    return {each["instance"] for each in cluster.events() if each["kind"] == "storage_repaired"}


@pytest.mark.expects("traceback", matching="state does not match its checksum")
@pytest.mark.long  # in CI: test_scrub.py and test_page_scrub.py in integration/storage_node
def test_damage_is_repaired_without_an_operator(cluster):
    with LedgerRun(cluster.dsn) as client:
        client.progress(5)
        for node in DAMAGED:
            cluster.boreal("kill", node)
        flip_wal(cluster, "sn-1")
        flip(files(cluster, "sn-3", "state")[0], 30)
        for node in DAMAGED:
            cluster.boreal("restart", node)
        if (cluster.directory / "master-key").exists():  # a start checks only unencrypted WAL
            cluster.boreal("storage", "scrub", "sn-1")
        until(lambda: repaired_nodes(cluster) == set(DAMAGED), "both to be repaired")
        whole(cluster)
        client.progress(5)
    assert client.violations() == []

    flip(bundle_content(cluster, "sn-5"), 0)
    report = json.loads(cluster.boreal("storage", "scrub", "--json"))
    check_fields("storage scrub", report)
    found = {node["name"]: [each["kind"] for each in node["damages"]] for node in report["nodes"]}
    assert (found["sn-3"], found["sn-5"]) == ([], ["bundle"])
    assert "0  pages differ" in cluster.boreal("verify")
    cluster.boreal("kill", "sn-1")
    cluster.boreal("verify", "--offline", "sn-1")
    cluster.boreal("restart", "sn-1")
    whole(cluster)


def evicted(cluster):
    links = cluster.instance_status(cluster.writer_name()).links
    return [link.node for link in links if link.evicted]


def kept_bytes(cluster):
    """The most WAL that one of the others keeps."""
    nodes = cluster.status()["storage"]
    return max(node["log_kept_bytes"] or BOUND_BYTES for node in nodes if node["name"] in OTHERS)


def stays_flat(cluster):
    """Write more than the bound; the others must collect it."""
    before = scl(cluster, OTHERS[0])
    write_log(cluster, 34)

    def collected():
        write_log(cluster, 0)
        cluster.take_bundle()
        lowest = min(starts(cluster).get(name, 0) for name in OTHERS)
        return lowest > before and kept_bytes(cluster) < BOUND_BYTES

    until(collected, "the other nodes to delete WAL")
    # A live node that stalled during the write is evicted too, until it has caught up.
    until(lambda: evicted(cluster) == [DEAD], f"only {DEAD} to be evicted")


def rebuilds(cluster, stranded_at):
    until(lambda: starts(cluster).get(DEAD, 0) > stranded_at, f"{DEAD} to make a new copy")
    whole(cluster)
    until(lambda: not evicted(cluster), "the eviction to end")
    verified = cluster.boreal("verify")
    assert "0  pages differ" in verified
    assert DEAD in verified


@pytest.mark.long  # in CI: the simulation, which has no page process
@pytest.mark.parametrize("cluster", ["--encrypt"], indirect=True)
def test_the_others_stay_flat_across_a_failover(cluster):
    cluster.boreal("add-reader")
    with LedgerRun(cluster.dsn, "eviction") as client:
        client.progress(5)
        stranded_at = scl(cluster, DEAD)
        cluster.boreal("kill", DEAD)
        stays_flat(cluster)
        cluster.boreal("failover")
        stays_flat(cluster)
        cluster.boreal("restart", DEAD)
        client.progress(5)
    assert client.violations() == []
    rebuilds(cluster, stranded_at)
