"""A reader's check that it can reach a write quorum, which it needs to become the writer.

The probe runs as a task of its own, so it neither delays other work nor is delayed by it.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from time import monotonic
from typing import NoReturn

from boreal.errors import StaleEpoch
from boreal.quorum import SIX_WAY
from compute_node.storage.volume_client import VolumeClient

_TIMEOUT_S = 1.0
"""The timeout of a probe, and the interval while probes fail. A node that syncs to a busy disk can
take tenths of a second.
"""
_HEALTHY_INTERVAL = 2.0
"""The interval after a successful probe, in timeouts."""
_CUT_OFF_AFTER = 4.0
"""In timeouts: two probes in a row may fail. This is less than it takes to replace a writer that
lost its nodes at the same moment (LEASE_S plus the control plane's CUT_OFF_S).
"""


class QuorumProbe:
    """Polls the storage nodes' positions while `run` runs."""

    def __init__(self, storage: VolumeClient, *, timeout_s: float = _TIMEOUT_S) -> None:
        self._storage = storage
        self._timeout_s = timeout_s
        self._reached_at = monotonic()

    @property
    def cut_off(self) -> bool:
        """Whether no recent probe reached a write quorum. Valid while `run` runs."""
        return monotonic() - self._reached_at > _CUT_OFF_AFTER * self._timeout_s

    async def run(self) -> NoReturn:
        """Probe until cancelled."""
        self._reached_at = monotonic()
        while True:
            asked_at, pause_s = monotonic(), self._timeout_s
            with suppress(StaleEpoch):  # LogSource handles a newer epoch
                if len(await self._storage.positions(within_s=self._timeout_s)) >= SIX_WAY.write:
                    self._reached_at = asked_at  # not now: a hung node delays the whole result
                    pause_s *= _HEALTHY_INTERVAL
            await asyncio.sleep(asked_at + pause_s - monotonic())
