"""Notices that the node's disk is full, and keeps a reserve file for when it has no space at all.

Clients' writes stop while there is still headroom (boreal.model.disk_space). The reserve is for a
disk that another program fills: most of it is released to go on serving, and the rest at a start.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final, NoReturn

from boreal.concurrency.threads import in_thread
from boreal.concurrency.waiting import until_beat_s
from boreal.model.disk_space import RESERVE_FILE, Space
from boreal.observability import logs
from storage_node.log.volumes import Volumes

_CALM_S: Final = 1.0
_NEARLY_FULL_S: Final = 0.1
_NEARLY_FULL_HEADROOMS: Final = 4
_RELEASE_AFTER_S: Final = 1.5
"""How long the disk must have had no space before the reserve is released. By then the program that
filled it has failed, and all nodes on it have noticed.
"""

_log = logs.Log()


def release_for_start(data_dir: Path) -> None:
    """Delete the reserve file at startup if the disk has no space to open the volumes."""
    if Space.of(data_dir).is_exhausted:
        (data_dir / RESERVE_FILE).unlink(missing_ok=True)


class DiskMonitor:
    """Keeps `Volumes.disk_full` current, reopens volumes, and owns the reserve file."""

    def __init__(self, data_dir: Path, volumes: Volumes, on_change: Callable[[], None]) -> None:
        """Set up the monitor. `on_change` is called when the disk becomes full, or ceases to be."""
        self._directory = data_dir
        self._reserve = data_dir / RESERVE_FILE
        self._volumes = volumes
        self._on_change = on_change

    async def run(self) -> NoReturn:
        """Poll the free space, publish changes and resize the reserve file, until cancelled."""
        while True:
            pause_s = _CALM_S
            with suppress(OSError):  # appends report a disk that fails
                space = Space.of(self._directory)
                if space.free_bytes < _NEARLY_FULL_HEADROOMS * space.headroom_bytes:
                    pause_s = _NEARLY_FULL_S
                self._publish(space)
                self._volumes.reopen_due()
                await self._resize_reserve(space)
            await asyncio.sleep(until_beat_s(pause_s))

    def _publish(self, space: Space) -> None:
        full = space.is_full(was_full=self._volumes.disk_full)
        if full != self._volumes.disk_full:
            text = "the disk is full" if full else "the disk has space again"
            _log.warning(text, free_bytes=space.free_bytes, headroom_bytes=space.headroom_bytes)
            self._volumes.set_disk_full(full=full)
            self._on_change()

    async def _resize_reserve(self, space: Space) -> None:
        size_bytes = self._reserve.stat().st_size if self._reserve.exists() else 0
        for_start_bytes = space.reserve_bytes // 4
        if space.is_ample and size_bytes < space.reserve_bytes:
            await in_thread(self._allocate, space.reserve_bytes)
        elif space.is_exhausted and size_bytes > for_start_bytes:
            await asyncio.sleep(_RELEASE_AFTER_S)
            os.truncate(self._reserve, for_start_bytes)
            _log.warning("reserved disk space released", size_bytes=size_bytes - for_start_bytes)

    def _allocate(self, size_bytes: int) -> None:
        with self._reserve.open("wb") as file:
            os.posix_fallocate(file.fileno(), 0, size_bytes)
