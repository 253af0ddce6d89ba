"""Goal: a lost storage node, write quorum or only writer shows in a cluster's state and events.

Method: the control plane's real stores and services, with simulated nodes and a manual clock.
"""

from __future__ import annotations

import sqlite3
from contextlib import closing

import pytest

from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Placement
from control_plane.catalog.status import describe
from control_plane.cluster import schema
from control_plane.cluster.state import ControlState
from tests.support.control_plane.storage_fleet import StorageFleet


@pytest.fixture
async def fleet(tmp_path):
    fleet = StorageFleet(tmp_path)
    await fleet.start(6)
    await fleet.create()
    await run(fleet)
    yield fleet
    fleet.catalog.close()


async def run(fleet, *down):
    """Let these nodes be down, and all others up, for longer than any heartbeat's timeout."""
    for name, node in fleet.storage.items():
        node.running = name not in down
    for _ in range(12):
        await fleet.run()
        await fleet.instance(incarnation="2")


def outages(fleet):
    logged = fleet.catalog.get("").service.state.events_after(0)
    about = ("storage node", "write quorum")
    return [
        f"{x.kind.value} {x.instance}".strip() for x in logged if x.kind.value.startswith(about)
    ]


def problem(fleet):
    return describe(fleet.catalog.get(""), ()).state.quorum_problem


async def test_each_loss_and_return_is_one_event_also_across_restarts(fleet):
    await run(fleet, "sn-1", "sn-2")
    expected = ["storage node lost sn-1", "storage node lost sn-2"]
    assert (outages(fleet), problem(fleet)) == (expected, "")

    await run(fleet, "sn-1", "sn-2", "sn-3")
    expected += ["storage node lost sn-3", "write quorum lost"]
    assert outages(fleet) == expected
    assert "have 3 of 6. Bring back sn-1, sn-2, sn-3" in problem(fleet)

    fleet.restart()
    await fleet.instance(incarnation="2")  # before any node has reported
    await run(fleet, "sn-1", "sn-2", "sn-3")
    assert outages(fleet) == expected

    await run(fleet, "sn-1", "sn-2")
    expected += ["storage node back sn-3", "write quorum back"]
    assert (outages(fleet), problem(fleet)) == (expected, "")


async def test_a_restart_of_the_control_plane_is_no_outage(fleet):
    fleet.restart()
    await fleet.instance(incarnation="2")
    assert problem(fleet) == ""
    await run(fleet)
    assert outages(fleet) == []


@pytest.mark.parametrize(("power", "waits"), [("PAUSED", True), ("STOPPED", False)])
async def test_a_cluster_that_a_connection_would_resume_has_the_problem(fleet, power, waits):
    await run(fleet, "sn-1", "sn-2", "sn-3")
    fleet.catalog.get("").spec.power = ClusterSpec.Power.Value(power)
    assert bool(problem(fleet)) == waits


async def test_a_cluster_whose_only_writer_is_silent_is_not_available(fleet):
    entry = fleet.catalog.get("")
    entry.spec.instances.add(name="db-1", external=True)
    entry.placement = Placement()

    async def state(*, heard):
        for _ in range(12):
            await fleet.run()
            if heard:
                await fleet.instance(incarnation="2", state="WRITER", takes_clients=True)
            entry.service.coordinator.tick()
        found = describe(entry, ()).state
        return found.phase == found.AVAILABLE, found.instances[0].serving, found.writer_problem[:31]

    assert await state(heard=True) == (True, True, "")
    assert await state(heard=False) == (False, False, "the writer db-1 does not answer")
    assert await state(heard=True) == (True, True, "")


def test_a_store_of_format_17_is_migrated_before_it_gets_such_events(tmp_path):
    with closing(sqlite3.connect(tmp_path / "store")) as store:
        steps = "".join(schema._STEPS[:14])
        store.executescript(f"{schema.FIRST} {steps} PRAGMA user_version = 17;")
    ControlState.open(tmp_path / "store").close()
    with closing(sqlite3.connect(tmp_path / "store")) as store:  # 1.2.0 must refuse it
        assert store.execute("PRAGMA user_version").fetchone() > (17,)
