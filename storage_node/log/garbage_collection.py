"""Garbage collection of the WAL: deletes the segment files that are no longer needed."""

from __future__ import annotations

import asyncio
from itertools import count

from boreal.concurrency.waiting import until_beat_s
from boreal.errors import BorealError
from boreal.observability import logs
from boreal.system.files import sync_directory
from boreal.types import VolumeId, format_lsn
from storage_node.log.segment import Segment
from storage_node.log.volumes import Volumes

INTERVAL_SECONDS = 0.5
_CALM_INTERVAL_SECONDS = 2.0
"""The interval between two rounds of WAL deletion while no WAL arrives."""
_PAUSE_SECONDS = 0.05
"""The pause between two deletions, which compete with the fsyncs of appends."""

_log = logs.Log()


class LogTrimmer:
    """Advances each volume's GC horizon and deletes the WAL below its GC cutoff.

    The new start is made durable by one small write on the event loop. A worker thread deletes the
    files one by one, so that no append waits for it.
    """

    def __init__(self, volumes: Volumes) -> None:
        self._volumes = volumes

    async def run(self) -> None:
        """Delete each volume's obsolete WAL periodically, until cancelled."""
        appended = 0
        for turn in count():
            for volume, segment in self._volumes.due_for_tick(turn):
                if not segment.closed:
                    await self._trim(volume, segment)
            before, appended = appended, self._volumes.appends
            calm = appended == before
            await asyncio.sleep(until_beat_s(_CALM_INTERVAL_SECONDS) if calm else INTERVAL_SECONDS)

    async def _trim(self, volume: VolumeId, segment: Segment) -> None:
        before = segment.state.start
        try:
            segment.bundles.window = self._volumes.window_of(volume, segment)
            if segment.bundles.is_expiry_due and not segment.joining:
                await asyncio.to_thread(segment.bundles.expire)  # no writer may bring a bundle
                if segment.closed:
                    return
            segment.raise_gc_horizon()
            files = segment.trim()
            if not files:
                return
            _log.info(
                "garbage collection deleted WAL",
                volume=volume,
                start=format_lsn(segment.state.start),
                size_bytes=segment.state.start - before,
            )
            for file in files:
                # It may be gone already, with its volume.
                await asyncio.to_thread(file.unlink, missing_ok=True)
                await asyncio.sleep(_PAUSE_SECONDS)
            if not segment.closed:
                await asyncio.to_thread(sync_directory, segment.layout.log)
        except (BorealError, OSError) as error:
            # What could not be deleted is deleted at the next open.
            if not segment.closed:
                _log.error("garbage collection cannot delete WAL", volume=volume, exc_info=error)
