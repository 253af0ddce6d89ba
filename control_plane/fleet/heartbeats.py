"""Handles the storage nodes' heartbeats, and delays each answer until there is news for the
node.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Final

from boreal.concurrency.waiting import until_beat_s
from boreal.rpc.generated.control_pb2 import StorageHeartbeatRequest, StorageHeartbeatResponse
from boreal.types import NodeName
from control_plane.catalog.store import Catalog
from control_plane.change_signal import ChangeSignal
from control_plane.fleet.admission import Admission
from control_plane.fleet.backtrack_windows import BacktrackWindows
from control_plane.fleet.decoding import assemble
from control_plane.fleet.driver import FleetDriver
from control_plane.fleet.nodes import StorageNodes

_LONGEST_POLL_S: Final = 1.0
"""The longest that a heartbeat's answer is held back; well below the heartbeat timeout."""


class StorageHeartbeats:
    """Serves Control.StorageHeartbeat, the storage nodes' periodic report and long poll."""

    def __init__(
        self,
        catalog: Catalog,
        nodes: StorageNodes,
        driver: FleetDriver,
        changed: ChangeSignal,
        backup_lsn: Callable[[], Mapping[str, int]],
    ) -> None:
        """Create the handler. `changed` must be signalled when a cluster or the registry
        changes.
        """
        self._catalog = catalog
        self._nodes = nodes
        self._assignments = driver.assignments
        self._events = driver.events
        self._admission = Admission(nodes, driver)
        self._changed = changed
        self._backup_lsn = backup_lsn
        self._windows = BacktrackWindows(catalog, changed)
        self._retention: tuple[Mapping[str, int], StorageHeartbeatResponse] | None = None
        """The last LSNs from which volumes must keep WAL for backups, and the response fields that
        carry them.
        """

    async def take(self, request: StorageHeartbeatRequest) -> StorageHeartbeatResponse:
        """Process a node's heartbeat, and answer when its branches or groups change or time is up.

        Raises BadUsage if the sender cannot be that node, and NotNow if it may be, but not yet.
        """
        name = NodeName(request.node.name)
        last = self._nodes.report(name)
        volumes = len(last.copies) if last else 0
        report = assemble(last, request)
        if report is not last:
            self._admission.admit(report)
        returned = self._nodes.heard(report)
        if report is not last or len(report.copies) != volumes:
            self._assignments.note_other_volumes(name)
        self._tick_clusters(name, returned=returned)
        if request.scrub.damages:
            self._events.note_damage(report)
        # Nodes that are answered together call together, which wakes this process once for all.
        with suppress(TimeoutError):
            async with asyncio.timeout(min(request.wait_ms / 1000, until_beat_s(_LONGEST_POLL_S))):
                while request.wait_ms and not self._has_news(name, request):
                    await self._changed.wait()
        answer = self._assignments.answer(name, request.groups_version)
        answer.MergeFrom(self._wal_retention())
        answer.backtrack_window_s.update(self._windows.by_volume())
        report.coming.update(each.volume_id for each in (*answer.branches, *answer.missed_branches))
        return answer

    def _tick_clusters(self, name: NodeName, *, returned: bool) -> None:
        """Tick the coordinators of the clusters that may be waiting for this storage node's
        heartbeat.
        """
        switching = map(self._catalog.get, self._catalog.volumes.switching)
        for entry in self._catalog if returned else switching:
            coordinator = entry.service.coordinator
            if name in coordinator.storage_names() and not coordinator.idle:
                coordinator.tick()
        if returned:
            self._changed.notify()  # a restore may be waiting for it

    def _has_news(self, name: NodeName, request: StorageHeartbeatRequest) -> bool:
        if request.groups_version != self._assignments.groups_version(name):
            return True
        return self._assignments.branches(name) != list(request.known.branches)

    def _wal_retention(self) -> StorageHeartbeatResponse:
        backup_lsn = self._backup_lsn()
        if self._retention is None or self._retention[0] != backup_lsn:
            self._retention = backup_lsn, StorageHeartbeatResponse(backup_lsn=backup_lsn)
        return self._retention[1]
