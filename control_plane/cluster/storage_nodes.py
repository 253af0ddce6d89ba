"""The storage nodes' latest heartbeats, shared by all clusters."""

from __future__ import annotations

from boreal.types import Epoch, NodeName, VolumeId
from control_plane.cluster.liveness import (
    NODE_INTERVAL_S,
    Clock,
    FailureDetector,
    ProcessProbe,
    Silence,
)


class StorageNodes:
    """Each storage node's liveness and volumes. In memory only."""

    def __init__(self, clock: Clock, probe: ProcessProbe = lambda _: None) -> None:
        self._detector = FailureDetector(clock, probe, interval_s=NODE_INTERVAL_S)
        self._promised: dict[NodeName, tuple[tuple[VolumeId, Epoch], ...]] = {}
        self._lost: dict[NodeName, frozenset[VolumeId]] = {}

    def heard(
        self, name: NodeName, promised: tuple[tuple[VolumeId, Epoch], ...], pid: int = 0
    ) -> bool:
        """Record a heartbeat; return whether the node was lost or unknown before."""
        returned = not self.silence(name).alive
        self._detector.heard(name, pid)
        self._promised[name] = promised
        self._lost[name] = frozenset(volume for volume, epoch in promised if not epoch)
        return returned

    def forget(self, name: NodeName) -> None:
        """Remove a node."""
        self._detector.forget(name)
        self._promised.pop(name, None)
        self._lost.pop(name, None)

    def silence(self, name: NodeName) -> Silence:
        """The time since its last heartbeat."""
        return self._detector.silence(name)

    def promised(self, name: NodeName) -> tuple[tuple[VolumeId, Epoch], ...]:
        """Each volume it holds, with the epoch it promised there."""
        return self._promised.get(name, ())

    def lost(self, name: NodeName, volume: VolumeId | None) -> bool:
        """Whether it is rebuilding its copy of the volume."""
        return volume in self._lost.get(name, ())
