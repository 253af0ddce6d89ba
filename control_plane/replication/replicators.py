"""Tracks the replicators that send heartbeats, in memory only.

A fleet has one, but two overlap during a restart or a rolling update. Both get every backup task.
The *primary* is the one that has reported longest: only its backup reports count, and it gets the
forwarded calls and the new replica volumes.
"""

from __future__ import annotations

from collections.abc import Mapping

from boreal.errors import MalformedRequest
from boreal.observability import logs
from boreal.rpc.generated.control_pb2 import ReplicatorHeartbeatRequest
from control_plane.change_signal import ChangeSignal
from control_plane.cluster.liveness import NODE_INTERVAL_S, Clock, FailureDetector, ProcessProbe

NONE_REPORTS = "no replicator reports; start it, or see its log (`boreal logs replicator`)"

_log = logs.Log()


class Replicators:
    """Tracks the address and liveness of each replicator process, by its incarnation."""

    def __init__(self, clock: Clock, probe: ProcessProbe = lambda _: None) -> None:
        """Create an empty list. `probe` tells whether a replicator that timed out still runs."""
        self._addresses: dict[str, str] = {}
        self._epochs: dict[str, Mapping[str, int]] = {}
        """The membership epochs that each replicator uses, by cluster."""
        self._detector = FailureDetector(
            clock,
            lambda name: probe(name) if name in self._addresses else None,
            interval_s=NODE_INTERVAL_S,
        )
        self.reported = ChangeSignal()

    def heard(self, request: ReplicatorHeartbeatRequest) -> int:
        """Record a replicator's heartbeat; return the call's number, for `cut`."""
        if not (request.incarnation and request.address):
            raise MalformedRequest("a replicator reports its incarnation and its address")
        for name in [name for name in self._addresses if name != request.incarnation]:
            if self.is_lost(name):
                _log.warning("replicator lost", incarnation=name)
                del self._addresses[name], self._epochs[name]
                self._detector.forget(name)
        if request.incarnation not in self._addresses:
            _log.info("new replicator", incarnation=request.incarnation, address=request.address)
        self._addresses[request.incarnation] = request.address
        self._epochs[request.incarnation] = request.membership_epochs
        self.reported.notify()
        return self._detector.heard(request.incarnation, request.pid)

    def cut(self, incarnation: str, call: int) -> None:
        """Record that a heartbeat call was disconnected. The process ended unless it calls
        again.
        """
        self._detector.cut(incarnation, call)

    def is_lost(self, incarnation: str) -> bool:
        """Whether a replicator has timed out. It gets time to report after a control plane
        start.
        """
        return self._detector.silence(incarnation).lost

    def alive(self) -> list[str]:
        """The incarnations that report, the primary first."""
        return [name for name in self._addresses if not self.is_lost(name)]

    def lag_behind(self, uid: str, membership_epoch: int) -> bool:
        """Whether a live replicator uses an older membership epoch for the cluster `uid`."""
        return any(self._epochs[name].get(uid, 0) < membership_epoch for name in self.alive())

    def primary_address(self) -> str | None:
        """Return the primary replicator's address; None if no replicator reports."""
        return next((self._addresses[name] for name in self.alive()), None)
