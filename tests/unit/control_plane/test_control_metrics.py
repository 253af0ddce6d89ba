"""What the control plane counts is what happened since its process began, never less than before.

Method: a real store that has dropped its oldest events, opened again as by a restart.
"""

from __future__ import annotations

from pathlib import Path

from boreal.rpc.generated import control_pb2
from boreal.types import InstanceName
from control_plane.cluster.events import KEPT_EVENTS, Event, EventKind
from control_plane.cluster.state import ControlState
from control_plane.metrics import ClusterMetrics


def happened(kind: EventKind) -> Event:
    return Event(unix_ms=1, kind=kind, instance=InstanceName("db-1"), message="", took_ms=1500)


def counted(metrics: ClusterMetrics) -> tuple[float, float]:
    """Failovers, by the events and by the histogram of what they took."""
    samples = {
        (each.name, each.labels.get("kind")): each.value
        for family in metrics.collect()
        for each in family.samples
    }
    return (
        samples["boreal_events_total", "failover_completed"],
        samples["boreal_failover_seconds_count", None],
    )


def test_a_restart_counts_no_event_twice(tmp_path: Path) -> None:
    state = ControlState.open(tmp_path / "control.db")
    metrics = ClusterMetrics(control_pb2.ClusterStatus, state, None)
    for total in (500, 1000, 1500):
        state.record(*[happened(EventKind.FAILOVER_COMPLETED)] * 500)
        assert counted(metrics) == (total, total)
    assert len(state.events_after(0)) == KEPT_EVENTS
    state.close()
    state = ControlState.open(tmp_path / "control.db")
    metrics = ClusterMetrics(control_pb2.ClusterStatus, state, None)
    assert counted(metrics) == (0, 0)
    state.record(happened(EventKind.FAILOVER_COMPLETED), happened(EventKind.INSTANCE_LOST))
    assert counted(metrics) == (1, 1)
    state.close()
