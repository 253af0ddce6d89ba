"""Goal: storage nodes are replaced, by command or by themselves, and nothing is lost or left over.

Method: one fleet with a clone and a snapshot, driven by `boreal storage`, while the lab's ledger
records every acknowledged commit. The tests run in order, and each leaves six sound nodes.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import replace
from pathlib import Path

import pytest

from boreal.local.cluster import directory_of
from boreal.local.command_lines import command_line
from boreal.local.ports import free_ports
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import LocalCluster, local_cluster
from tests.support.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.fleet

_SUM = "select count(*), sum(n) from numbers"


@pytest.fixture(scope="module")
def fleet() -> Iterator[LocalCluster]:
    with local_cluster("--readers=0") as running:
        yield running


def nodes(fleet: LocalCluster) -> dict[str, dict]:
    listed = json.loads(fleet.boreal("storage", "list", "--json"))
    return {each["name"]: each for each in listed["nodes"]}


def members(cluster: LocalCluster) -> set[str]:
    return {each["name"] for each in cluster.status()["storage"]}


def is_gone(fleet: LocalCluster, name: str) -> bool:
    files = (name, f"tls/{name}", f"run/{name}.json")
    return name not in fleet.config.names and not any((fleet.directory / x).exists() for x in files)


def test_a_node_is_not_drained_without_room_for_its_copies(fleet: LocalCluster) -> None:
    assert "error: " in fleet.boreal("storage", "drain", "sn-1", check=False)
    assert "there is no storage node" in fleet.boreal("storage", "replace", "sn-0", check=False)
    assert "can still be started" in fleet.boreal(
        "storage", "replace", "sn-1", "--gone", check=False
    )
    assert [each["state"] for each in nodes(fleet).values()] == ["active"] * 6


def test_a_second_process_cannot_take_a_name(fleet: LocalCluster, tmp_path: Path) -> None:
    config, before = fleet.config, nodes(fleet)["sn-6"]["id"]
    names = ("log_port", "frames_port", "pages_port", "page_frames_port", "metrics_port")
    ports = dict(zip((*names, "pages_metrics_port"), free_ports(6), strict=True))
    twin = replace(config, storage=(replace(config.storage_node("sn-6"), **ports),))
    command = [*command_line(twin, "sn-6"), f"--data-dir={tmp_path / 'node'}"]
    second = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False)
    assert second.returncode == 1
    assert "cannot have that name" in second.stdout + second.stderr
    assert nodes(fleet)["sn-6"]["id"] == before
    fleet.query("create table after_the_twin ()")
    assert not list((tmp_path / "node").glob("volumes/*"))


def test_a_node_is_replaced_under_load_with_its_clone_and_snapshot(fleet: LocalCluster) -> None:
    fleet.query("create table numbers as select generate_series(1, 20000) as n")
    original = fleet.query(_SUM)
    fleet.boreal("snapshot", "kept")
    fleet.boreal("clone", "dev")
    dev = LocalCluster(directory_of(fleet.directory, "dev"))
    dev.query("delete from numbers where n % 2 = 0")
    fleet.query("update numbers set n = -n")
    halved = dev.query(_SUM)
    with LedgerRun(fleet.dsn) as ledger, ThreadPoolExecutor(2) as commands:
        ledger.progress()
        # Twice at once: both succeed, and only one node is added.
        list(commands.map(lambda _: fleet.boreal("storage", "replace", "sn-1"), range(2)))
        ledger.progress()
        assert (ledger.violations(), ledger.errors) == ([], [])
    assert is_gone(fleet, "sn-1")
    assert members(fleet) == members(dev) == {f"sn-{n}" for n in range(2, 8)}
    assert "removed before" in fleet.boreal("storage", "replace", "sn-1")
    assert len(fleet.config.storage) == 6
    assert dev.query(_SUM) == halved
    fleet.boreal("restore", "again", "--snapshot=kept")
    again = LocalCluster(directory_of(fleet.directory, "again"))
    assert again.query(_SUM) == original
    for cluster in (fleet, dev, again):
        cluster.boreal("verify", "--node=sn-7")
    for name in ("again", "dev", "kept"):
        fleet.boreal("drop", name, "--yes")


def test_a_silent_node_is_replaced_by_a_spare(fleet: LocalCluster) -> None:
    fleet.up("--replace-after=3s")
    fleet.boreal("restart", "control")
    fleet.boreal("kill", "sn-4")
    spare = fleet.boreal("storage", "add", "--zone=b").split()[-1]
    with LedgerRun(fleet.dsn, "automatic") as ledger:
        until(lambda: is_gone(fleet, "sn-4"), "sn-4 to be replaced and deleted")
        ledger.progress()
        assert ledger.violations() == []
    assert spare in members(fleet)
    assert "storage_replacement_completed" in {each["kind"] for each in fleet.events()}
    assert "sn-4" not in fleet.boreal("up")
    assert json.loads(fleet.boreal("storage", "scrub", spare, "--json"))["sound"]
