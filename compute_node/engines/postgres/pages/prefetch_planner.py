"""Pages that are going to be missed, fetched before they are: by the run, and by the database.

PostgreSQL's misses say what is missed now. What follows can be told from elsewhere: from the log a
standby has yet to replay (`pages.redo_pages`), and from the files beside the one that
is being read (`pages.catalog_prefetch`). Either way nobody asked for these pages himself, so
it needs its own argument why they are the right ones. It builds on that of
`pages.service`: let a process count the losses, c, and then read where PostgreSQL
stands, X. A page as of X may be handed over while the count is c, if every loss in c shows at X.

- *An eviction* is counted after replay, or the read point, has passed all that went.
- *A cut on a writer* is kept by the page service until the read point shows it.
- *A cut on a reader* is counted while its record is still being replayed, so X may lie before that
  record's end: a page of the relation that is cut would come from before the cut, and could be
  handed over once the relation has grown again. Who reads a relation is kept from this by its lock;
  we hold none. But each cut is reported before it is done, by a process that stands at P, before
  the end of the record; replay goes from P to that end in one step. So what stands past the last P
  has all cuts that were counted. From a request that does not, we fetch nothing: the next will do.

Before PostgreSQL starts nothing is lost yet, and it stands where replay is to begin.
"""

from __future__ import annotations

import asyncio
from collections import deque
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from boreal.observability import logs
from boreal.threads import in_thread
from boreal.types import BlockNumber, Lsn, PageKey
from compute_node.engines.postgres.pages.catalog_prefetch import (
    STRETCH_PAGES,
    CatalogPrefetch,
    ColdFork,
    Database,
    cold_forks,
)
from compute_node.engines.postgres.pages.prefetch import ReadAhead, runs_of
from compute_node.engines.postgres.pages.redo_pages import RedoPages
from compute_node.engines.postgres.pages.shared_prefetch_cache import Shelves
from compute_node.engines.postgres.server.pgdata import DEFAULT_TABLESPACE
from compute_node.engines.postgres.shim.protocol import Operation, Run, ShimRequest

REDO_PAGES_AT_ONCE: Final = 512
"""Pages named by the log that are fetched together: the more, the longer the runs ..."""
REDO_GAP_BLOCKS: Final = 3
"""... which may hold so many pages in a row that were not named ..."""
REDO_PAGES_AHEAD: Final = 2048
"""... until so many wait for replay. With the last run's it is what a ReadAhead keeps at most."""

QUIET_S: Final = 3.0
"""Once nothing was missed for so long, the template of new databases is fetched ..."""
_RECENT_S = 5.0
"""... as of where PostgreSQL stood then: storage forgets what is older than its readers."""
_TEMPLATE = Database(DEFAULT_TABLESPACE, 1)
"""template1 (Template1DbOid, catalog/pg_database.dat)."""

_log = logs.Log()


class Standpoint(NamedTuple):
    """Pages as of `lsn` may be handed over while the count of losses is `losses`."""

    lsn: Lsn
    losses: int


class _Batch(NamedTuple):
    """Pages fetched for redo; replay needs none of them any more once it is at `end`."""

    end: Lsn
    blocks: int


class PrefetchPlanner:
    """Watches the requests and the log of one PostgreSQL, and has a ReadAhead fetch what follows.

    Invariant: whatever it has fetched is as of a standpoint that shows every loss counted there.
    """

    def __init__(
        self, pgdata: Path, ahead: ReadAhead, shelves: Shelves, *, redo: Lsn, end: Lsn
    ) -> None:
        """To be made before PostgreSQL starts. `redo` is where it begins to replay, `end` up to
        where the log is known to be durable now."""
        self._pgdata = pgdata
        self._ahead = ahead
        self._shelves = shelves
        self._shelving = asyncio.Lock()
        self._standpoint = Standpoint(redo, ahead.losses())
        self._cut_at = Lsn(0)
        self._redo = RedoPages(redo)
        self._known_end = end
        self._batches: deque[_Batch] = deque()
        self._neighbours = CatalogPrefetch()
        self._looking: set[asyncio.Task[None]] = set()
        self._quiet: asyncio.TimerHandle | None = None
        self._missed_at = 0.0

    async def close(self) -> None:
        """End what is under way."""
        self._redo.end()
        if self._quiet is not None:
            self._quiet.cancel()
        for task in self._looking:
            task.cancel()
        await asyncio.gather(*self._looking, return_exceptions=True)

    # --- what it is told -------------------------------------------------------------------------

    def requested(self, request: ShimRequest) -> None:
        """PostgreSQL asks for this; to be told before it is answered."""
        if request.operation is Operation.CUT:
            if request.in_recovery:
                self._cut_at = max(self._cut_at, request.lsn)
            return
        if request.in_recovery and request.lsn <= self._cut_at:
            return
        self._standpoint = max(self._standpoint, Standpoint(request.lsn, request.losses))
        if request.in_recovery:
            self._fetch_for_redo()
        if request.operation is Operation.GET_PAGES:
            fork = request.key.relation
            if self._neighbours.missed(fork, request.losses):
                database = Database(fork.tablespace, fork.database)
                self._look(database, Standpoint(request.lsn, request.losses))
            self._await_quiet()

    def fed(self, start: Lsn, data: bytes) -> None:
        """PostgreSQL gets this part of the log."""
        if not self._redo.ended:
            self._redo.feed(start, data)
            self._fetch_for_redo()

    def caught_up(self, end: Lsn) -> None:
        """PostgreSQL has got all the log there is. What comes now it replays as it comes, and its
        own look ahead will do. (At first nobody knows how much there is.)"""
        if end > self._known_end:
            self._redo.end()

    # --- for redo --------------------------------------------------------------------------------

    def _fetch_for_redo(self) -> None:
        """Fetch the next pages the log names, unless enough are waiting."""
        at, losses = self._standpoint
        batches, named = self._batches, self._redo.named
        while batches and batches[0].end <= at:
            batches.popleft()
        while named and named[0].end <= at:
            named.popleft()
        if losses != self._ahead.losses():
            return  # it would be void; the next request knows better
        while named and sum(batch.blocks for batch in batches) < REDO_PAGES_AHEAD:
            pages = [named.popleft() for _ in range(min(len(named), REDO_PAGES_AT_ONCE))]
            blocks = 0
            for run in runs_of(sorted(page.key for page in pages), REDO_GAP_BLOCKS):
                self._ahead.want(run, at, losses)
                blocks += run.blocks
            batches.append(_Batch(pages[-1].end, blocks))

    # --- for who reads a database ----------------------------------------------------------------

    def _await_quiet(self) -> None:
        loop = asyncio.get_running_loop()
        self._missed_at = loop.time()
        if self._quiet is None:
            self._quiet = loop.call_later(QUIET_S, self._perhaps_quiet)

    def _perhaps_quiet(self) -> None:
        """Have the template at hand before somebody makes a database, after a failover say."""
        loop = asyncio.get_running_loop()
        since_s = loop.time() - self._missed_at
        if since_s < QUIET_S:
            self._quiet = loop.call_later(QUIET_S - since_s, self._perhaps_quiet)
            return
        self._quiet = None
        standpoint = self._standpoint
        is_good = since_s < _RECENT_S and standpoint.losses == self._ahead.losses()
        if is_good and self._neighbours.prepare(_TEMPLATE, standpoint.losses):
            self._look(_TEMPLATE, standpoint)

    def _look(self, database: Database, standpoint: Standpoint) -> None:
        task = asyncio.get_running_loop().create_task(self._fetch_stretch(database, standpoint))
        self._looking.add(task)
        task.add_done_callback(self._looking.discard)

    async def _fetch_stretch(self, database: Database, standpoint: Standpoint) -> None:
        after = self._neighbours.after(database)
        look = partial(cold_forks, self._pgdata, database, after, STRETCH_PAGES)
        try:
            stretch = await in_thread(look)
            await self._shelve(database, stretch, standpoint)
        except OSError as error:
            _log.warning("a database is not fetched ahead", database=database, why=str(error))
            stretch = []
        last = stretch[-1].fork if stretch else None
        self._neighbours.found(database, last, standpoint.losses)

    async def _shelve(
        self, database: Database, stretch: list[ColdFork], standpoint: Standpoint
    ) -> None:
        """Fetch all of it, then lay it out; who misses a page meanwhile gets it from the fetch."""
        runs = [run for cold in stretch for run in cold.runs]
        for cold in stretch:
            for run in cold.runs:
                is_end = run.first + run.blocks == cold.blocks
                self._ahead.want(run, *standpoint, is_end=is_end)
        pages: dict[PageKey, bytes | None] = {}
        for run in runs:
            taken = await self._ahead.take(run, keep=True)
            pages.update(_named(run, taken))
        if not pages or standpoint.losses != self._ahead.losses():
            return
        async with self._shelving:
            await in_thread(self._shelves.write, database.number, standpoint.losses, pages)
            self._shelves.show(database.number)
        for run in runs:
            await self._ahead.take(run)  # there they are not needed any more


def _named(run: Run, pages: list[bytes | None]) -> dict[PageKey, bytes | None]:
    return {
        PageKey(run.fork, BlockNumber(run.first + position)): page
        for position, page in enumerate(pages)
    }
