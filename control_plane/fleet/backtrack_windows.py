"""Which volumes keep their history for a cluster's backtrack window."""

from __future__ import annotations

import math
import time
from collections.abc import Mapping
from typing import Final

from boreal.wall_clock import SettledClock
from control_plane.catalog.store import Catalog

_CLOCK_READ_S: Final = 60.0


class BacktrackWindows:
    """A former volume has the window until the cluster left it longer ago than that."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._clock = SettledClock()
        self._settled_s = 0.0
        self._read_at = -math.inf

    def by_volume(self) -> Mapping[str, int]:
        """StorageHeartbeatResponse.backtrack_window_s."""
        if (now := time.monotonic()) > self._read_at + _CLOCK_READ_S:
            self._settled_s, self._read_at = self._clock(), now
        windows: dict[str, int] = {}
        for entry in self._catalog:
            if window_s := entry.spec.backtrack_window_s:
                for used in reversed(entry.service.storage.used_volumes()):
                    windows[used.volume_id] = window_s
                    if used.from_unix_us / 1e6 + window_s < self._settled_s:
                        break
        return windows
