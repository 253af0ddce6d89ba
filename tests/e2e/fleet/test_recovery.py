"""Goal: a lost, damaged or older catalog is never served, and `boreal recover` brings all back.

Method: one fleet with clones, a snapshot, a backtrack and a replaced storage node.
Each test damages the control plane's state, and recovers it.
"""

from __future__ import annotations

import asyncio
import shutil
from datetime import UTC, datetime

import pytest

from boreal.errors import RecoveryNeeded, UnknownOutcome, Unreachable
from boreal.local.cluster import directory_of
from boreal.local.command_lines import command_line
from boreal.local.processes import LocalProcesses
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.clones import created
from tests.e2e.local import LocalCluster, local_cluster
from tests.integration.control_plane.test_leader_election import Etcd
from tests.support.ports import free_ports
from tests.support.services import needs
from tests.support.waiting import until

_COUNT = "select count(*) from numbers"


@pytest.fixture(scope="module")
def older_state(tmp_path_factory):
    return tmp_path_factory.mktemp("older") / "control"


@pytest.fixture(scope="module")
def fleet(older_state):
    with local_cluster("--readers=0", "--page-copies=3") as fleet:
        fleet.query("create table numbers as select generate_series(1, 10) as n")
        fleet.boreal("snapshot", "ten")
        before = datetime.now(UTC).isoformat()
        fleet.boreal("kill", "control")
        shutil.copytree(fleet.directory / "control", older_state)
        fleet.boreal("restart", "control")
        fleet.query("delete from numbers")
        fleet.boreal("backtrack", f"--to={before}")
        fleet.query("insert into numbers select generate_series(11, 100)")
        fleet.boreal("clone", "dev")
        clone(fleet).query("delete from numbers where n > 50")
        fleet.boreal("storage", "replace", "sn-1")
        yield fleet


def clone(fleet):
    return LocalCluster(directory_of(fleet.directory, "dev"))


def refusal(fleet):
    def cause():
        try:
            fleet.catalog(lambda catalog: catalog.listing())
        except RecoveryNeeded as error:
            return error.message
        except Unreachable, UnknownOutcome:
            return None

    return until(cause, "the control plane to refuse its state")


def start_control(fleet, *options):
    command = (*command_line(fleet.config, "control"), *options)
    LocalProcesses(fleet.directory).restart("control", command)


def check_recovered(fleet, output):
    assert "clusters:  main, dev\nsnapshots: ten\n" in output
    assert "warning" not in output
    assert (fleet.query(_COUNT), clone(fleet).query(_COUNT)) == ([(100,)], [(50,)])


def test_a_lost_directory_is_recovered_with_its_last_change(fleet):
    fleet.boreal("settings", "work_mem=13MB")
    fleet.boreal("down")
    shutil.rmtree(fleet.directory / "control")
    refused = fleet.boreal("up", check=False)
    assert "state is missing" in refused
    assert "boreal recover" in refused
    check_recovered(fleet, fleet.boreal("recover"))
    assert fleet.query("show work_mem") == [("13MB",)]
    with created(fleet, "again", "--snapshot=ten", verb="restore") as again:
        assert again.query(_COUNT) == [(10,)]
    assert "nothing was changed" in fleet.boreal("recover")


def test_a_state_from_before_a_backtrack_gives_no_order(fleet, older_state):
    incarnation = fleet.instance_status("db-1").incarnation
    with LedgerRun(fleet.dsn) as ledger:
        ledger.progress()
        fleet.boreal("kill", "control")
        shutil.rmtree(fleet.directory / "control")
        shutil.copytree(older_state, fleet.directory / "control")
        start_control(fleet)
        assert "is older than the storage nodes' copy" in refusal(fleet)
        assert "boreal recover" in fleet.boreal("status", check=False)
        ledger.progress()
        check_recovered(fleet, fleet.boreal("recover"))
        ledger.progress()
        assert (ledger.violations(), ledger.errors) == ([], [])
    assert fleet.instance_status("db-1").incarnation == incarnation


@pytest.mark.long
def test_a_damaged_store_is_recovered_and_kept(fleet):
    fleet.boreal("kill", "control")
    for file in (fleet.directory / "control/clusters/dev").glob("control.db*"):
        file.write_bytes(bytes(8192))
    start_control(fleet)
    assert "dev/control.db is damaged" in refusal(fleet)
    check_recovered(fleet, fleet.boreal("recover"))
    assert list(fleet.directory.glob("control/replaced-*/clusters/dev/control.db"))


@pytest.mark.long
@needs("etcd")
async def test_a_lost_etcd_is_recovered(fleet, tmp_path):
    etcd = Etcd(tmp_path / "etcd", *free_ports(2))
    shared = f"--state=etcd://127.0.0.1:{etcd.client}"

    def recover():
        fleet.boreal("kill", "control")
        shutil.rmtree(fleet.directory / "control")
        start_control(fleet, shared)
        assert "state is missing" in refusal(fleet)
        check_recovered(fleet, fleet.boreal("recover"))
        start_control(fleet, shared)  # which reads all from etcd again
        assert "nothing was changed" in fleet.boreal("recover")
        assert clone(fleet).entry().state.volume_id
        fleet.boreal("down")

    await etcd.start()
    try:
        await asyncio.to_thread(recover)
    finally:
        await etcd.kill()
