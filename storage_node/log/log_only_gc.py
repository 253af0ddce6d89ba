"""Garbage collection on a log-only node, driven by the nodes that materialize pages."""

from __future__ import annotations

import asyncio
from typing import Final, NoReturn

from boreal.observability import logs
from boreal.types import wal_segment_start
from storage_node.log.membership import Membership
from storage_node.log.peers import Peers
from storage_node.log.segment import Segment
from storage_node.log.volumes import Volumes

POLL_S: Final = 5.0

_log = logs.Log()


class LogOnlyGc:
    """Sets a log-only node's GC cutoff to one that two nodes with pages have reached.

    The third such node may be slow or down. It is never evicted, so it has all WAL below the GC
    horizon itself.
    """

    def __init__(self, volumes: Volumes, membership: Membership) -> None:
        self._volumes = volumes
        self._peers = Peers(membership)

    async def run(self) -> NoReturn:
        """Poll the peers' GC cutoffs every `POLL_S`, until cancelled."""
        try:
            while True:
                await self.poll()
                await asyncio.sleep(POLL_S)
        finally:
            await self._peers.close()

    async def poll(self) -> None:
        """Fetch and adopt the peers' GC cutoffs, for the volumes where that could free WAL."""
        held = {volume: segment for volume, segment in self._volumes if _holds_more(segment)}
        if not held:
            return
        for volume, lsn in (await self._peers.gc_cutoff(held)).items():
            if not held[volume].closed:  # it may have been dropped meanwhile
                held[volume].shared.gc_cutoff = lsn


def _holds_more(segment: Segment) -> bool:
    """Whether the segment has WAL files below its GC horizon."""
    wanted = min(segment.shared.gc_horizon, segment.state.vdl)
    return not segment.closed and wal_segment_start(wanted) > segment.state.start
