"""Reads pages from storage at the right LSN.

A reader reads exactly at the end of its last replayed or skipped record: a page must not come from
the future, nor lack a skipped record.

A writer's `lsn` is its insert position, which storage may not have reached and does not need. A
block missing in the writer's files has not been changed since the read point: the first read point
is past all skipped records, changed blocks stay, and eviction (`pages.cache`) advances the read
point first. So the writer reads at the read point, which is durable. Only later truncations are not
reflected there. The shim reports each, with an LSN at or past the end of its WAL record.
"""

from __future__ import annotations

import asyncio
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from typing import Protocol

from boreal.errors import BorealError, Internal, MalformedRequest, QuorumUnavailable, StaleEpoch
from boreal.observability import logs
from boreal.types import BlockNumber, Epoch, Lsn, PageKey, RelationFork, format_lsn
from compute_node.engines.postgres.pages.direct import SharedState
from compute_node.storage.volume_client import Run

MAX_IN_FLIGHT = 64
"""The most page requests in flight to storage. Further ones are queued."""
_EPOCH_REFRESHES = 3

_log = logs.Log()


class PageSource(Protocol):
    """The source of pages: a `VolumeClient`."""

    async def get_pages(
        self,
        relation: RelationFork,
        first: BlockNumber,
        count: int,
        lsn: Lsn,
        *,
        vital: bool = False,
    ) -> list[bytes | None]:
        """Consecutive pages as of the durable `lsn`; None for blocks that the fork did not have.

        Fails once no node can be expected to deliver. A `vital` read retries indefinitely.
        """

    async def get_runs(self, runs: Sequence[Run], lsn: Lsn) -> list[list[bytes | None]]:
        """Read several ranges of consecutive blocks in one request, and return a list of pages for
        each.
        """

    def raise_epoch(self, epoch: Epoch) -> None:
        """Use `epoch` for all later reads, if it is newer than the present one."""


class Truncations:
    """The writer's truncations since the read point.

    For each fork the lowest truncated block is kept until the read point has passed the latest
    truncation. A missing block at or past it has not been written since, so it is zeros.
    """

    def __init__(self) -> None:
        self._forks: dict[RelationFork, tuple[BlockNumber, Lsn]] = {}

    def __len__(self) -> int:
        return len(self._forks)

    def __iter__(self) -> Iterator[RelationFork]:
        return iter(self._forks)

    def record(self, first: PageKey, lsn: Lsn) -> None:
        """Record that the fork loses all blocks from `first` on, by WAL up to `lsn`."""
        block, latest = self._forks.get(first.relation, (first.block, lsn))
        self._forks[first.relation] = (min(block, first.block), max(latest, lsn))

    def left(self, run: Run) -> int:
        """Return how many leading blocks of the range `run` were not truncated."""
        entry = self._forks.get(run.fork)
        return run.blocks if entry is None else min(max(entry[0] - run.first, 0), run.blocks)

    def forget(self, read_point: Lsn) -> None:
        """Drop the truncations that storage reflects at `read_point`."""
        self._forks = {fork: entry for fork, entry in self._forks.items() if entry[1] > read_point}


class StorageReads:
    """Reads pages from storage for one PostgreSQL, at a reader's replay LSN or a writer's read
    point.

    It serves a reader until `become_writer`, which must be called after all WAL is replayed and
    before the promotion. A reader that meets a newer epoch adopts it and retries. A writer that
    does has been superseded, and `on_fenced` is called.
    """

    def __init__(
        self,
        source: PageSource,
        on_fenced: Callable[[StaleEpoch], None] | None = None,
        shared: SharedState | None = None,
    ) -> None:
        """Read from `source`, and keep `shared` up to date for direct reads."""
        self._shared = shared
        self._source = source
        self._on_fenced = on_fenced
        self.first_read_point = Lsn(0)
        """The writer's initial read point, from before its first transaction. Read only."""
        self._read_point: Lsn | None = None
        self._in_flight_at: Counter[Lsn] = Counter()
        self._slots = asyncio.Semaphore(MAX_IN_FLIGHT)
        self.truncations = Truncations()

    @property
    def read_point(self) -> Lsn | None:
        """The LSN at which a writer reads; None before `become_writer`."""
        return self._read_point

    def become_writer(self, read_point: Lsn) -> None:
        """Switch to reading for a writer, whose WAL starts at or before the durable
        `read_point`.
        """
        if self._read_point is not None:
            raise Internal(f"already the writer, reading at {format_lsn(self._read_point)}")
        self.first_read_point = read_point
        self._read_at(read_point)
        _log.info("pages are served to a writer", read_point=format_lsn(read_point))

    def advance_read_point(self, read_point: Lsn) -> None:
        """Read at a later durable LSN, so that storage can garbage-collect older page images.

        An LSN that is not later is ignored, because there are several callers.
        """
        if self._read_point is None:
            raise Internal("only a writer has a read point")
        if read_point > self._read_point:
            self._read_at(read_point)

    def _read_at(self, read_point: Lsn) -> None:
        self._read_point = read_point
        self.truncations.forget(read_point)
        if self._shared is not None:
            self._shared.read_at(read_point, self.truncations)

    def truncate(self, first: PageKey, lsn: Lsn) -> None:
        """Record that a fork loses all blocks from `first` on, by WAL up to `lsn`, and flag the
        fork so that direct reads avoid it.
        """
        self.truncations.record(first, lsn)
        if self._shared is not None:
            self._shared.mark_truncated(first.relation)

    @property
    def oldest_read(self) -> Lsn | None:
        """The lowest LSN that may still be read at; None for a reader with no read in flight."""
        in_flight = [lsn for lsn, count in self._in_flight_at.items() if count]
        if self._read_point is not None:
            in_flight.append(self._read_point)
        return min(in_flight, default=None)

    async def missed(self, run: Run, lsn: Lsn, *, replays: bool) -> list[bytes | None]:
        """Read a block range that a process at `lsn` has missed, and return its pages.

        If the read fails, only the first page is read, because another page may be the cause.
        """
        if replays:  # the startup process skips the queue
            return await self._run_or_first(run, lsn, vital=True)
        async with self._slots:
            return await self._run_or_first(run, lsn, vital=False)

    async def missed_together(self, runs: Sequence[Run], lsn: Lsn) -> list[list[bytes | None]]:
        """Read the pages for the misses of several backends in one request."""
        async with self._slots:
            return await self.several(runs, lsn)

    async def _run_or_first(self, run: Run, lsn: Lsn, *, vital: bool) -> list[bytes | None]:
        try:
            return await self.pages(run, lsn, vital=vital)
        except StaleEpoch:
            raise
        except BorealError as error:
            unreachable = isinstance(error, QuorumUnavailable) and not error.details["answered"]
            if run.blocks == 1 or unreachable:
                raise
        return await self.pages(run._replace(blocks=1), lsn, vital=vital)

    async def pages(self, run: Run, lsn: Lsn, *, vital: bool = False) -> list[bytes | None]:
        """Read a range of consecutive blocks from storage, for a process at `lsn`."""
        (pages,) = await self.several((run,), lsn, vital=vital)
        return pages

    async def several(
        self, runs: Sequence[Run], lsn: Lsn, *, vital: bool = False
    ) -> list[list[bytes | None]]:
        """Read several ranges of consecutive blocks in one request, and return a list of pages for
        each.
        """
        if self._read_point is not None:
            return await self._as_writer(runs, vital=vital)
        if lsn == 0:
            raise MalformedRequest("a page was requested before the replay LSN was known")
        refreshes = 0
        while True:
            try:
                # Replayed WAL is durable: readers receive WAL only up to the VDL.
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
            # Check first: the truncation may be forgotten by the time the pages are used.
            left = [self.truncations.left(run) for run in runs]
            try:
                return list(
                    map(up_to, left, await self._at(runs, read_point, vital=vital), strict=False)
                )
            except StaleEpoch as error:
                if self._on_fenced is not None:
                    self._on_fenced(error)
                raise
            except BorealError:
                if read_point == self._read_point:
                    raise  # else the old page image may be gone: retry

    async def _at(self, runs: Sequence[Run], lsn: Lsn, *, vital: bool) -> list[list[bytes | None]]:
        self._in_flight_at[lsn] += 1
        try:
            if len(runs) > 1:
                return await self._source.get_runs(runs, lsn)
            return [await self._source.get_pages(*runs[0], lsn, vital=vital)]
        finally:
            self._in_flight_at[lsn] -= 1
            if not self._in_flight_at[lsn]:
                del self._in_flight_at[lsn]


def up_to(left: int, pages: list[bytes | None]) -> list[bytes | None]:
    """Replace the pages from index `left` on with zeros."""
    if left >= len(pages):
        return pages
    return [page if position < left else None for position, page in enumerate(pages)]
