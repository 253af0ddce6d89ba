"""Detects a writer that sends heartbeats but is stuck. Pure except for the clock.

Two conditions count, and only while the control plane itself hears a write quorum of storage nodes,
since without one no other writer could do better:
- *Cut off*: the writer reports that fewer than a write quorum answered it within 1.5 s
  (boreal.quorum.lease). It still holds the volume, so clients wait for it.
- *Not serving*: it was assigned and reports, but does not become the writer.

A condition is timed from when this process first saw it without interruption. The timeout grows
with the instance's `slowdown`.
"""

from __future__ import annotations

from enum import Enum

from boreal.types import Epoch
from control_plane.cluster.decide import no_writer_reason
from control_plane.cluster.liveness import Clock
from control_plane.cluster.view import Appointment, ClusterView, InstanceState, Outcome

CUT_OFF_S = 3.0
"""How long a writer may be cut off: twice the time to reconnect (0.5 s of backoff and a 1 s
attempt). If all six nodes restart at once, the writer reports it after 1.5 s and the control plane
misses them after 2 s. If they are back before that, they have until 4.5 s to reconnect; if later,
the timer restarts.
"""
PATIENCE_S = 25.0
"""How long an assigned reader may take to serve: ten times what it takes on a busy machine."""
_MOST_DOUBLINGS = 4
"""Both timeouts double each time they expire in a row. Otherwise the role would rotate forever
where all instances are slow, or where a firewall cuts off only writers.
"""
_BEFORE_SERVICE = {
    InstanceState.WAITING,
    InstanceState.RESTORING,
    InstanceState.READER,
    InstanceState.PROMOTING,
}


class _Trouble(Enum):
    CUT_OFF = "is cut off from the storage nodes"
    NOT_SERVING = "takes too long to become the writer"


class Lookout:
    """Tracks how long the present writer has been unhealthy."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._seen: tuple[Epoch, _Trouble] | None = None
        self._since = clock()
        """When the condition began, or when it ended."""
        self._within_s = self._cut_off_s = CUT_OFF_S
        """The present condition's timeout, and the next timeout for being cut off."""

    def stuck(self, view: ClusterView) -> str:
        """Why the writer of `view` is stuck; empty if it is not. Call it after every change."""
        writer = view.writer
        trouble = None if writer is None else _trouble(view, writer)
        now, cut_off = self._clock(), trouble is _Trouble.CUT_OFF
        if writer is None or trouble is None:
            if self._seen is not None:
                self._seen, self._since = None, now
            elif now - self._since > self._cut_off_s:
                self._cut_off_s = CUT_OFF_S
            return ""
        if self._seen != (writer.epoch, trouble):
            self._seen, self._since = (writer.epoch, trouble), now
            self._within_s = self._cut_off_s if cut_off else patience_s(view.formers)
        instance = view.instance(writer.instance)
        if now - self._since <= self._within_s * (instance.lateness if instance else 1.0):
            return ""
        if cut_off:
            self._cut_off_s = min(2 * self._within_s, CUT_OFF_S * 2**_MOST_DOUBLINGS)
        return f"{writer.instance} {trouble.value}"


def patience_s(formers: tuple[Appointment, ...]) -> float:
    """How long an assignment may be pending: doubled per failure since a writer last served."""
    failed = sum(each.outcome is Outcome.FAILED for each in formers)
    return PATIENCE_S * float(2 ** min(failed, _MOST_DOUBLINGS))


def _trouble(view: ClusterView, writer: Appointment) -> _Trouble | None:
    instance = view.instance(writer.instance)
    if instance is None or instance.incarnation != writer.incarnation or instance.lost:
        return None
    if view.switchover is not None or no_writer_reason(view):
        return None
    if instance.state is InstanceState.WRITER:
        return _Trouble.CUT_OFF if instance.cut_off else None
    return _Trouble.NOT_SERVING if instance.state in _BEFORE_SERVICE else None
