"""Goal: damaged storage nodes become healthy again by themselves, and say what they repaired.

Method: stop nodes of a fleet, change their files, and start them again while a client commits.
Afterwards `boreal storage scrub`, `boreal verify` and the offline check must find nothing.
"""

from __future__ import annotations

import json

import pytest

from boreal.types import PAGE_BYTES
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import local_cluster
from tests.e2e.test_lost_disk import whole
from tests.support.storage_node.scrub_kit import flip
from tests.support.waiting import until

pytestmark = pytest.mark.fleet

DAMAGED = ("sn-1", "sn-3")


def files(cluster, node, pattern):
    return sorted((cluster.directory / node).glob(f"volumes/*/{pattern}"))


def flip_wal(cluster, node):
    """Damage every page but the last two, so that ingest meets it after a restart."""
    for path in files(cluster, node, "log/" + "?" * 24):
        written = len(path.read_bytes().rstrip(b"\0"))
        for offset in range(4 * PAGE_BYTES, written - 2 * PAGE_BYTES, PAGE_BYTES):
            flip(path, offset + 100)


def repaired_nodes(cluster):
    return {each["instance"] for each in cluster.events() if each["kind"] == "storage_repaired"}


@pytest.mark.timeout(900)
@pytest.mark.parametrize("encrypted", [False, pytest.param(True, marks=pytest.mark.long)])
def test_damage_is_repaired_without_an_operator(encrypted):
    with local_cluster("--readers=0", *["--encrypt"] * encrypted) as cluster:
        cluster.query("create table filled as select generate_series(1, 5000) as n")
        with LedgerRun(cluster.dsn) as client:
            client.progress(5)
            for node in DAMAGED:
                cluster.boreal("kill", node)
            flip_wal(cluster, "sn-1")
            flip(files(cluster, "sn-3", "state")[0], 30)
            for node in DAMAGED:
                cluster.boreal("restart", node)
            until(lambda: repaired_nodes(cluster) == set(DAMAGED), "both to be repaired")
            whole(cluster)
            client.progress(5)
        assert client.violations() == []

        flip(files(cluster, "sn-5", "bundles/contents/*")[0], 0)
        report = json.loads(cluster.boreal("storage", "scrub", "--json"))
        found = {
            node["name"]: [each["kind"] for each in node["damages"]] for node in report["nodes"]
        }
        assert (found["sn-3"], found["sn-5"]) == ([], ["bundle"])
        assert "0  pages differ" in cluster.boreal("verify")
        cluster.boreal("kill", "sn-1")
        cluster.boreal("verify", "--offline", "sn-1")
