"""A cluster's view of storage: its six storage nodes, and what they report of its volume."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from operator import is_

from boreal.client.history import SHORTENED, is_shortened
from boreal.errors import DiskFull
from boreal.model.disk_space import REMEDY, refuses_writes
from boreal.rpc.generated import control_pb2
from boreal.types import InstanceName, Lsn, NodeName
from control_plane import wire
from control_plane.cluster.coordinator import Coordinator
from control_plane.cluster.event_recorder import EventRecorder, unix_ms
from control_plane.cluster.events import Event, EventKind
from control_plane.cluster.storage_outages import (
    MemberHealth,
    open_outages,
    outage_events,
    quorum_problem,
)

_DISK_EVENTS = EventKind.STORAGE_FULL, EventKind.STORAGE_AVAILABLE
_SHORTENED_EVERY_MS = 6 * 3600 * 1000
_AVAILABLE = "the storage nodes' disks have space again"
_REFUSED = f"the storage nodes' disks are full, so writes are refused. {REMEDY}"


class ClusterStorage:
    """Reads the fleet's registry and reports, restricted to the cluster's protection group."""

    def __init__(self, coordinator: Coordinator) -> None:
        self._coordinator = coordinator
        self._nodes = coordinator.nodes
        self._members: Sequence[control_pb2.StorageNode] = ()
        self._members_of: tuple[object, object] = None, None
        """The protection group and the registered storage nodes that `_members` was
        derived from.
        """
        self._must_encrypt: bool | None = None
        self._is_shortened = False
        self._disk_message: str | None = None
        """The message of the last event about the storage nodes' disks; None until it has been
        looked up.
        """
        self._outages: frozenset[str] | None = None
        """The losses that the event log has no return for; None until they have been looked up."""

    @property
    def membership_epoch(self) -> int:
        """The membership epoch of the cluster's protection group; 0 if it has none."""
        group = self._coordinator.group
        return group.epoch if group else 0

    def members(self) -> Sequence[control_pb2.StorageNode]:
        """Return the cluster's six storage nodes, or none before it is placed.

        The same object is returned as long as they do not change.
        """
        group, nodes = self._coordinator.group, self._nodes.registry.nodes
        if not all(map(is_, (group, nodes), self._members_of, strict=False)):
            members = group.members.items() if group else ()
            now = tuple(wire.storage_node(nodes[name].member, since) for name, since in members)
            self._members_of = group, nodes
            if now != self._members:
                self._members = now
        return self._members

    def status(self) -> list[control_pb2.StorageNodeStatus]:
        """Return the last reports of the cluster's storage nodes, or of all before it is placed."""
        group, statuses = self._coordinator.group, []
        for name in self._coordinator.storage_names():
            member, report = self._nodes.registry.nodes[name].member, self._nodes.report(name)
            silence = self._nodes.silence(name)
            statuses.append(
                control_pb2.StorageNodeStatus(
                    node=wire.storage_node(member, group.members[name] if group else 0),
                    alive=silence.alive,
                    silent_ms=silence.ms,
                    pid=report.pid if report else 0,
                    segments=report.segments.values() if report else (),
                    disk=report.disk if report else None,
                )
            )
        return statuses

    def copies(self) -> list[control_pb2.SegmentReport]:
        """The last report on the cluster's volume from each of its storage nodes that has
        a copy.
        """
        return [segment for segment in self._segments() if segment.promised_epoch]

    def used_volumes(self) -> list[control_pb2.UsedVolume]:
        """Return the present volume and the former ones that a backtrack can reach, oldest
        first.
        """
        durable, used = self._coordinator.state.current, []
        for volume, from_ms in reversed(durable.volume_history):
            if volume not in durable.complete_volumes or volume in durable.superseded_volumes:
                break
            used.append(control_pb2.UsedVolume(volume_id=volume))
            if volume != durable.volume_history[0][0]:
                used[-1].from_unix_us = from_ms * 1000
                used[-1].from_lsn = durable.start_of(volume) or 0
        return used[::-1]

    def wal_end(self) -> Lsn:
        """Return the highest end of the volume's WAL that a storage node has reported; 0 if none
        has.
        """
        return Lsn(max((segment.scl for segment in self._segments()), default=0))

    @property
    def must_encrypt(self) -> bool:
        """Whether a storage node has reported the cluster's volume as encrypted."""
        # Remembered, because every listing asks.
        if self._must_encrypt is None and (found := self.copies()):
            self._must_encrypt = any(copy.must_encrypt for copy in found)
        return bool(self._must_encrypt)

    def note_evictions(
        self,
        last: control_pb2.ComputeHeartbeatRequest | None,
        request: control_pb2.ComputeHeartbeatRequest,
    ) -> None:
        """Record an event for each storage node that the writer has evicted since its last
        heartbeat.
        """
        evicted = {link.node for link in request.status.links if link.evicted}
        state = self._coordinator.state
        if not evicted or (writer := state.current.writer) is None:
            return
        if last is not None:
            evicted -= {link.node for link in last.status.links if link.evicted}
        for name in sorted(evicted):
            earlier = state.events_about(EventKind.STORAGE_EVICTED, InstanceName(name))
            # With no last heartbeat, the former control plane may have recorded it.
            if last is not None or all(each.epoch != writer.epoch for each in earlier):
                state.record(EventRecorder(unix_ms).evicted(name, writer.epoch))

    def quorum_problem(self) -> str:
        """Say why the cluster's storage nodes are too few for a commit; empty if they are not."""
        return quorum_problem(self._health())

    def note_outages(self) -> None:
        """Record an event if one of the cluster's storage nodes, or its write quorum, is lost or
        back.
        """
        state = self._coordinator.state
        if self._outages is None:
            self._outages = open_outages(state.events_after(0))
        if events := list(outage_events(self._health(), self._outages, unix_ms())):
            with suppress(DiskFull):  # the store may be on that disk; the next call tries again
                state.record(*events)
                self._outages = open_outages(events, self._outages)

    def _health(self) -> dict[NodeName, MemberHealth]:
        """Return the health of the nodes that have the cluster's volume; empty without one."""
        durable = self._coordinator.state.current
        if durable.volume is None or durable.group is None:
            return {}
        return {
            node.name: MemberHealth(silence=self._nodes.silence(node.name), rebuilding=node.lost)
            for node in self._nodes.storage_views(durable.group, durable.volume, only=())
        }

    def note_disks(self) -> None:
        """Record an event if disks of the cluster's storage nodes have become full, or all have
        space again.
        """
        reports = {name: self._nodes.report(name) for name in self._coordinator.storage_names()}
        full = sorted(name for name, report in reports.items() if report and report.disk.full)
        before = self._last_disk_message()
        if refuses_writes(full=len(full), others=len(reports) - len(full)):
            kind, message = EventKind.STORAGE_FULL, _REFUSED
        elif full and before == _AVAILABLE:
            kind, message = EventKind.STORAGE_FULL, f"full disk on {', '.join(full)}. {REMEDY}"
        elif not full and all(reports.values()):
            kind, message = EventKind.STORAGE_AVAILABLE, _AVAILABLE
        else:
            return
        if message != before:
            event = Event(unix_ms=unix_ms(), kind=kind, instance=InstanceName(""), message=message)
            with suppress(DiskFull):  # the store may be on that disk; the next call tries again
                self._coordinator.state.record(event)
                self._disk_message = message

    def note_history(self) -> None:
        """Record an event if the storage nodes have begun to keep less history than the backtrack
        window.
        """
        before, self._is_shortened = self._is_shortened, is_shortened(self.copies())
        if self._is_shortened and not before:
            state, kind = self._coordinator.state, EventKind.BACKTRACK_WINDOW_SHORTENED
            event = Event(
                unix_ms=unix_ms(), kind=kind, instance=InstanceName(""), message=SHORTENED
            )
            earlier = state.events_about(kind, event.instance)
            if all(abs(event.unix_ms - each.unix_ms) > _SHORTENED_EVERY_MS for each in earlier):
                with suppress(DiskFull):  # that has an event of its own
                    state.record(event)

    def _last_disk_message(self) -> str:
        if self._disk_message is None:
            events = reversed(self._coordinator.state.events_after(0))
            messages = (each.message for each in events if each.kind in _DISK_EVENTS)
            self._disk_message = next(messages, _AVAILABLE)
        return self._disk_message

    def _segments(self) -> list[control_pb2.SegmentReport]:
        volume = self._coordinator.state.current.volume
        if volume is None:
            return []
        reports = map(self._nodes.report, self._coordinator.storage_names())
        return [each.segments[volume] for each in reports if each and volume in each.segments]
