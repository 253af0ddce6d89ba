"""Pages as of the right LSN, asked of storage for one PostgreSQL.

Which version of a page. For a reader, whose `lsn` is its replay LSN, exactly that one: a page must
not come from the future. For a writer `lsn` is where it inserts, and storage may not have come so
far, nor need it: a block missing in its files was not changed by this writer since the *read point*
(what it changes it keeps, unless `pages.cache` evicts it, which moves the read point
first), so any later LSN gives the same page. We take the read point, which is durable. Except that
the writer may have cut the relation since, which the read point does not show; hence the reports of
cuts, each with an LSN at or past the end of the record that tells of it.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Protocol

from boreal.errors import BorealError, Internal, MalformedRequest, QuorumUnavailable, StaleEpoch
from boreal.observability import logs
from boreal.types import BlockNumber, Epoch, Lsn, PageKey, RelationFork, format_lsn
from compute_node.engines.postgres.pages.direct import Board
from compute_node.engines.postgres.shim.protocol import Run

MAX_UNDER_WAY = 64
"""Requests for pages under way to storage at a time; more wait their turn."""
_EPOCH_REFRESHES = 3

_log = logs.Log()


class PageSource(Protocol):
    """Where pages come from: `compute_node.storage.volume_client.Fleet`."""

    async def get_pages(
        self,
        relation: RelationFork,
        first: BlockNumber,
        count: int,
        lsn: Lsn,
        *,
        vital: bool = False,
    ) -> list[bytes | None]:
        """Consecutive pages as of `lsn`, which is durable; None for what the fork had not then.

        Fails once nothing lets hope for them; `vital` ones are hoped for as long as it takes.
        """

    async def get_runs(self, runs: Sequence[Run], lsn: Lsn) -> list[list[bytes | None]]:
        """The pages of several runs, by one call."""

    def raise_epoch(self, epoch: Epoch) -> None:
        """Act under `epoch` from now on, if it is newer."""


class Truncations:
    """What this writer cut off its relations since the read point.

    Of each fork the lowest cut is kept, until the read point has passed the latest: a missing block
    at or past it was not written since (it would be here), so it is zeros.
    """

    def __init__(self) -> None:
        self._cuts: dict[RelationFork, tuple[BlockNumber, Lsn]] = {}

    def __len__(self) -> int:
        return len(self._cuts)

    def __iter__(self) -> Iterator[RelationFork]:
        return iter(self._cuts)

    def record(self, first: PageKey, lsn: Lsn) -> None:
        """The fork loses every block from `first` on; the WAL up to `lsn` says so."""
        block, latest = self._cuts.get(first.relation, (first.block, lsn))
        self._cuts[first.relation] = (min(block, first.block), max(latest, lsn))

    def left(self, run: Run) -> int:
        """How many of the first pages of the run were not cut off."""
        cut = self._cuts.get(run.fork)
        return run.blocks if cut is None else min(max(cut[0] - run.first, 0), run.blocks)

    def forget(self, read_point: Lsn) -> None:
        """Storage, read at `read_point`, shows every cut up to it."""
        self._cuts = {fork: cut for fork, cut in self._cuts.items() if cut[1] > read_point}


class StorageReads:
    """Reads pages for a PostgreSQL that stands at some LSN.

    Serves a reader until `become_writer`, to be called once all is replayed and *before* the
    promotion. A reader that meets a newer epoch takes it over and asks again; a writer that does
    has been superseded, and `on_fenced` is told.
    """

    def __init__(
        self,
        source: PageSource,
        on_fenced: Callable[[StaleEpoch], None] | None = None,
        board: Board | None = None,
    ) -> None:
        """`board` is kept up for those who read by themselves."""
        self._board = board
        self._source = source
        self._on_fenced = on_fenced
        self._read_point: Lsn | None = None
        self._asked_at: Counter[Lsn] = Counter()
        self._turns = asyncio.Semaphore(MAX_UNDER_WAY)
        self.cuts = Truncations()
        """Of a writer."""

    @property
    def read_point(self) -> Lsn | None:
        """Where a writer's pages are read at; None before `become_writer`."""
        return self._read_point

    def become_writer(self, read_point: Lsn) -> None:
        """From now on serve a writer whose WAL starts at or before `read_point`, durable."""
        if self._read_point is not None:
            raise Internal(f"already the writer, reading at {format_lsn(self._read_point)}")
        self._read_at(read_point)
        _log.info("pages are served to a writer", read_point=format_lsn(read_point))

    def advance_read_point(self, read_point: Lsn) -> None:
        """Read a writer's pages at a later durable LSN, so that storage may drop older versions.

        An LSN that is not later changes nothing: several have reasons to move it.
        """
        if self._read_point is None:
            raise Internal("only a writer has a read point")
        if read_point > self._read_point:
            self._read_at(read_point)

    def _read_at(self, read_point: Lsn) -> None:
        self._read_point = read_point
        self.cuts.forget(read_point)
        if self._board is not None:
            self._board.read_at(read_point, self.cuts)

    def cut(self, first: PageKey, lsn: Lsn) -> None:
        """As `Truncations.record`."""
        self.cuts.record(first, lsn)
        if self._board is not None:
            self._board.cut(first.relation)

    @property
    def oldest_read(self) -> Lsn | None:
        """No page will be asked of storage below it again; None for a reader that asks for none."""
        asked = [lsn for lsn, count in self._asked_at.items() if count]
        if self._read_point is not None:
            asked.append(self._read_point)
        return min(asked, default=None)

    async def missed(self, run: Run, lsn: Lsn, *, replays: bool) -> list[bytes | None]:
        """The run, or at least its first page: what is wrong with another is not its fault."""
        if replays:  # there is one such process, and everybody waits for it: it takes no turn
            return await self._run_or_first(run, lsn, vital=True)
        async with self._turns:
            return await self._run_or_first(run, lsn, vital=False)

    async def missed_together(self, runs: Sequence[Run], lsn: Lsn) -> list[list[bytes | None]]:
        """What several backends miss, by one call and in one turn."""
        async with self._turns:
            return await self.several(runs, lsn)

    async def _run_or_first(self, run: Run, lsn: Lsn, *, vital: bool) -> list[bytes | None]:
        try:
            return await self.pages(run, lsn, vital=vital)
        except StaleEpoch:
            raise
        except BorealError as error:
            nobody_there = isinstance(error, QuorumUnavailable) and not error.details["answered"]
            if run.blocks == 1 or nobody_there:
                raise
        return await self.pages(run._replace(blocks=1), lsn, vital=vital)

    async def pages(self, run: Run, lsn: Lsn, *, vital: bool = False) -> list[bytes | None]:
        """Pages for a PostgreSQL that stands at `lsn`."""
        (pages,) = await self.several((run,), lsn, vital=vital)
        return pages

    async def several(
        self, runs: Sequence[Run], lsn: Lsn, *, vital: bool = False
    ) -> list[list[bytes | None]]:
        """The same of several runs, by one call."""
        if self._read_point is not None:
            return await self._as_writer(runs, vital=vital)
        if lsn == 0:
            raise MalformedRequest("a page was asked for before the replay LSN was known")
        refreshes = 0
        while True:
            try:
                # What was replayed is durable: readers are fed up to the VDL only.
                return await self._at(runs, lsn, vital=vital)
            except StaleEpoch as error:
                refreshes += 1
                if refreshes > _EPOCH_REFRESHES:
                    raise
                self._source.raise_epoch(Epoch(error.details["promised_epoch"]))

    async def _as_writer(self, runs: Sequence[Run], *, vital: bool) -> list[list[bytes | None]]:
        while True:
            read_point = self._read_point
            if read_point is None:
                raise Internal("a writer without a read point")
            # Before: a page may be handed over when the cut that voids it has long been forgotten.
            left = [self.cuts.left(run) for run in runs]
            try:
                return list(map(up_to, left, await self._at(runs, read_point, vital=vital)))
            except StaleEpoch as error:
                if self._on_fenced is not None:
                    self._on_fenced(error)
                raise
            except BorealError:
                if read_point == self._read_point:
                    raise  # else storage may have dropped that version: the new one will do

    async def _at(self, runs: Sequence[Run], lsn: Lsn, *, vital: bool) -> list[list[bytes | None]]:
        self._asked_at[lsn] += 1
        try:
            if len(runs) > 1:
                return await self._source.get_runs(runs, lsn)
            return [await self._source.get_pages(*runs[0], lsn, vital=vital)]
        finally:
            self._asked_at[lsn] -= 1
            if not self._asked_at[lsn]:
                del self._asked_at[lsn]


def up_to(left: int, pages: list[bytes | None]) -> list[bytes | None]:
    """The pages with zeros from number `left` on."""
    if left >= len(pages):
        return pages
    return [page if position < left else None for position, page in enumerate(pages)]
