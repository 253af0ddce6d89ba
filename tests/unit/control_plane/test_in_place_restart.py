"""Goal: an announced restart keeps the writer's role, and no other end of a writer does.

Method: the real coordinator in a simulated cluster (simulated.py) of three instances.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from control_plane.catalog.plan import rebooted
from control_plane.cluster.events import EventKind
from control_plane.cluster.in_place_restart import RETURN_TIMEOUT_S
from control_plane.cluster.view import InstanceState
from control_plane.cluster.writer_health import PROMOTION_TIMEOUT_S
from tests.support.control_plane.simulated import (
    NAMES,
    ROUND_S,
    Agent,
    SimulatedCluster,
    kinds,
    settled_cluster,
)

WRITER, READER = NAMES[:2]


@pytest.fixture
def cluster() -> Iterator[SimulatedCluster]:
    cluster = settled_cluster()
    yield cluster
    cluster.close()


@pytest.fixture
def writer(cluster: SimulatedCluster) -> Agent:
    assert cluster.state.current.last_served == WRITER
    return cluster.agents[WRITER]


def wait(cluster: SimulatedCluster, seconds: float) -> None:
    cluster.go_on(round(seconds / ROUND_S))


def test_a_crash_query_keeps_the_writer_and_the_next_crash_does_not(
    cluster: SimulatedCluster, writer: Agent
) -> None:
    before = len(kinds(cluster))
    cluster.crash_query(writer)
    cluster.go_on(1)
    assert cluster.coordinator.output.restarts_in_place
    cluster.recover()
    assert writer.state is InstanceState.WRITER
    assert kinds(cluster)[before:] == [EventKind.INSTANCE_RESTARTED]
    assert not cluster.coordinator.output.restarts_in_place

    cluster.postgres_dies(writer)
    cluster.go_on(1)
    assert cluster.state.current.last_served == WRITER
    cluster.recover()
    assert cluster.state.current.last_served == READER


@pytest.mark.parametrize(("away_s", "successor"), [(-2, WRITER), (2, READER)])
def test_a_rebooted_writer_has_a_limited_time_after_its_stop(
    cluster: SimulatedCluster, writer: Agent, away_s: int, successor: str
) -> None:
    cluster.coordinator.announce_restart(WRITER)
    writer.state = InstanceState.STOPPING
    wait(cluster, 2 * RETURN_TIMEOUT_S)
    cluster.agent_dies(writer)
    wait(cluster, RETURN_TIMEOUT_S + away_s)
    cluster.recover()
    assert cluster.state.current.last_served == successor


def test_a_writer_that_is_back_but_does_not_serve_is_replaced(
    cluster: SimulatedCluster, writer: Agent
) -> None:
    writer.hangs = True
    cluster.crash_query(writer)
    wait(cluster, PROMOTION_TIMEOUT_S + 3)
    assert cluster.state.current.last_served == READER


def test_a_readers_restart_has_an_event_and_does_not_delay_a_failover(
    cluster: SimulatedCluster, writer: Agent
) -> None:
    before = len(kinds(cluster))
    cluster.coordinator.announce_restart(READER)
    cluster.crash_query(cluster.agents[READER])
    cluster.recover()
    assert kinds(cluster)[before:] == [EventKind.INSTANCE_RESTARTED]
    cluster.agent_dies(writer)
    wait(cluster, 3)
    assert cluster.state.current.last_served == READER


@pytest.mark.parametrize("stop_is_heard", [True, False])
def test_a_readers_reboot_has_one_event(cluster: SimulatedCluster, stop_is_heard: bool) -> None:
    before, reader = len(kinds(cluster)), cluster.agents[READER]
    if stop_is_heard:
        reader.state = InstanceState.STOPPING
        cluster.report(reader)
    cluster.postgres_dies(reader)
    cluster.recover()
    assert kinds(cluster)[before:] == [EventKind.INSTANCE_RESTARTED]


def test_a_resized_instance_is_not_rebooted() -> None:
    before = ClusterSpec(instances=[{"name": name} for name in NAMES])
    changed = [{"restarts": 1}, {"restarts": 1, "size": {"cpus": 2}}, {"tier": 3}]
    after = [{"name": name, **change} for name, change in zip(NAMES, changed, strict=True)]
    assert rebooted(ClusterSpec(instances=after), before) == [WRITER]
