"""Single pages that several backends miss at about the same time share a call.

A call costs both ends several times what one more page in it does. So while a call is under way,
further misses gather for the next one. A backend that is alone never waits here.

Readers' misses come with different LSNs, and the call is as of the latest. Each page is the same
then: its backend holds the buffer, so replay has neither changed nor cut it since.
"""

from __future__ import annotations

import asyncio
from itertools import zip_longest
from typing import Final, NamedTuple

from boreal.errors import BorealError
from boreal.observability import logs
from boreal.types import Lsn
from compute_node.engines.postgres.pages.storage_reads import StorageReads
from compute_node.engines.postgres.shim.protocol import Run

MAX_PAGES: Final = 16
WAIT_S: Final = 0.005
"""So many misses, or those that waited so long, go at once: a call may hang."""
SHARED_S: Final = 1.0
"""After so long each asks alone: one page that no node can make is not to hold up the others."""

_log = logs.Log()

_Pages = list[bytes | None]


class _Miss(NamedTuple):
    run: Run
    lsn: Lsn
    answer: asyncio.Future[_Pages | None]
    """None: ask alone."""


class Boxcar:
    """Invariant: while misses wait, a call is under way and a timer is set."""

    def __init__(self, reads: StorageReads) -> None:
        self._reads = reads
        self._waiting: list[_Miss] = []
        self._under_way = 0
        self._calls: set[asyncio.Task[None]] = set()
        self._timer: asyncio.TimerHandle | None = None

    async def missed(self, run: Run, lsn: Lsn) -> _Pages:
        """As `StorageReads.missed`."""
        if self._under_way and (pages := await self._board(run, lsn)):
            return pages
        self._under_way += 1
        try:
            return await self._reads.missed(run, lsn, replays=False)
        finally:
            self._ended()

    async def close(self) -> None:
        """End the calls, for which nobody waits any more."""
        for call in self._calls:
            call.cancel()
        await asyncio.gather(*self._calls, return_exceptions=True)

    def _board(self, run: Run, lsn: Lsn) -> asyncio.Future[_Pages | None]:
        loop = asyncio.get_running_loop()
        miss = _Miss(run, lsn, loop.create_future())
        self._waiting.append(miss)
        if len(self._waiting) >= MAX_PAGES:
            self._leave()
        elif self._timer is None:
            self._timer = loop.call_later(WAIT_S, self._leave)
        return miss.answer

    def _leave(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
        misses = [miss for miss in self._waiting if not miss.answer.done()]
        self._waiting, self._timer = [], None
        if not misses:
            return
        self._under_way += 1
        call = asyncio.create_task(self._fetch(misses))
        self._calls.add(call)
        call.add_done_callback(self._calls.discard)

    async def _fetch(self, misses: list[_Miss]) -> None:
        runs, lsn = [miss.run for miss in misses], max(miss.lsn for miss in misses)
        found: list[_Pages] = []
        try:
            async with asyncio.timeout(SHARED_S):
                found = await self._reads.missed_together(runs, lsn)
        except (BorealError, TimeoutError) as error:
            _log.debug("pages are asked for one by one", why=str(error))
        finally:
            self._ended()  # first: storage works on the next call while these are answered
            for miss, pages in zip_longest(misses, found):
                if not miss.answer.done():
                    miss.answer.set_result(pages)

    def _ended(self) -> None:
        self._under_way -= 1
        if self._waiting:
            self._leave()
