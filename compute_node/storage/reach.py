"""Whether a reader hears as many storage nodes as it would need if it became the writer.

Asked apart from everything else a reader does, so that nothing waits for the answers, and none of
them is late because of something else.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from time import monotonic
from typing import NoReturn

from boreal.errors import StaleEpoch
from boreal.quorum import SIX_WAY
from compute_node.storage.volume_client import VolumeClient

_ASK_S = 1.0
"""For how long an answer is waited for: nodes that sync to a busy disk need tenths of it. Also how
often it is asked while answers are missing."""
_WHILE_SEEN = 2.0
"""Times that is the pause after a good answer."""
_OUT_OF_SIGHT = 4.0
"""Times that: two questions in a row may come to nothing. Still less than a writer that lost its
nodes in the same moment has before it is replaced (LEASE_S, and CUT_OFF_S of the control plane)."""


class Sight:
    """A reader's view of storage; `keep` runs beside its other duties."""

    def __init__(self, fleet: VolumeClient, *, ask_s: float = _ASK_S) -> None:
        self._fleet = fleet
        self._ask_s = ask_s
        self._seen_at = monotonic()

    @property
    def cut_off(self) -> bool:
        """Whether too few nodes have answered for a while; while `keep` runs."""
        return monotonic() - self._seen_at > _OUT_OF_SIGHT * self._ask_s

    async def keep(self) -> NoReturn:
        """Ask until cancelled."""
        self._seen_at = monotonic()
        while True:
            asked_at, pause_s = monotonic(), self._ask_s
            with suppress(StaleEpoch):  # whoever follows the log hears of that, too
                if len(await self._fleet.positions(within_s=self._ask_s)) >= SIX_WAY.write:
                    self._seen_at = asked_at  # one that hangs holds up the answers of the others
                    pause_s *= _WHILE_SEEN
            await asyncio.sleep(asked_at + pause_s - monotonic())
