"""Pages fetched before PostgreSQL misses them, kept until it does."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass

from boreal.errors import BorealError
from boreal.observability import logs
from boreal.types import BlockNumber, Lsn, PageKey, RelationFork
from compute_node.engines.postgres.shim.protocol import Run

MAX_FETCH = 128
"""Pages of one fetch at most, one message of a node: a message costs as much as a dozen pages,
however few it carries. Fetches end where block numbers are multiples of it, so that readers who
want overlapping runs want the same fetches."""
CAPACITY_PAGES = 4096
"""What is kept and what is under way, together: 32 MiB. The oldest make room."""
AT_ONCE = 16
"""Fetches under way: two or three a node, for what somebody misses meanwhile waits behind them."""
GATHER_S = 0.003
"""Hints wait so long for their neighbours: one call fetches them all."""
_GAP_BLOCKS = 8
"""Hints so close to each other become one run: an extra page costs less than an extra call."""

_log = logs.Log()

_SMALL_BLOCKS = 8
"""Runs of no more pages share a call ..."""
_TOGETHER_PAGES = 32
"""... up to about so many: redo and bitmap scans want single pages from all over a table."""

Fetch = Callable[[Run, Lsn], Awaitable[list[bytes | None]]]
"""Gives every page of a run, for a process that stands at that LSN."""
FetchTogether = Callable[[Sequence[Run], Lsn], Awaitable[list[list[bytes | None]]]]
"""The same of several runs, by one call."""


@dataclass(slots=True, eq=False)
class _Fetched:
    """A run that was fetched or is being fetched."""

    run: Run
    lsn: Lsn
    losses: int
    """The count of losses before it was asked for."""
    left: int
    """Pages not handed over yet."""
    is_end: bool
    """The fork ends with it: nothing follows that is worth a call."""
    task: asyncio.Future[list[bytes | None]] | None = None
    """None: it waits for its turn."""


class ReadAhead:
    """Fetches runs in the background and hands each page over once.

    Invariant: nothing is handed over that was asked for before the last cut or eviction, which is
    what `losses` counts. Why that suffices is argued in `pages.service`. A failed
    fetch is forgotten: whoever needs the page asks for it again and meets the reason.
    """

    def __init__(
        self,
        fetch: Fetch,
        losses: Callable[[], int],
        *,
        together: FetchTogether | None = None,
        capacity_pages: int = CAPACITY_PAGES,
        at_once: int = AT_ONCE,
    ) -> None:
        self._fetch = fetch
        self._together = together
        self._shared: set[asyncio.Future[list[list[bytes | None]]]] = set()
        """Calls that fetch several runs."""
        self._losses = losses
        self._capacity_pages = capacity_pages
        self._at_once = at_once
        self._waiting: dict[_Fetched, None] = {}
        self._under_way = 0
        self._blocks: dict[RelationFork, dict[int, _Fetched]] = {}
        self._oldest_first: dict[_Fetched, None] = {}
        self._pages = 0
        self._hints: set[PageKey] = set()
        self._hints_as_of = (Lsn(0), 0)
        self._gathering: asyncio.TimerHandle | None = None

    def __len__(self) -> int:
        """Pages kept or under way."""
        return self._pages

    def losses(self) -> int:
        """The count of losses now."""
        return self._losses()

    async def close(self) -> None:
        """End what is under way, forget the rest."""
        if self._gathering is not None:
            self._gathering.cancel()
        tasks = [fetched.task for fetched in self._oldest_first if fetched.task is not None]
        for fetched in list(self._oldest_first):
            self._forget(fetched)
        for call in self._shared:
            call.cancel()
        await asyncio.gather(*tasks, *self._shared, return_exceptions=True)

    # --- filling it ------------------------------------------------------------------------------

    def want(self, run: Run, lsn: Lsn, losses: int, *, is_end: bool = False) -> None:
        """Fetch what of `run` is neither here nor under way.

        `losses` was counted before it was known that the pages as of `lsn` are the right ones.
        `is_end` says that the fork has no block beyond the run.
        """
        self._enlist(run, lsn, losses, is_end=is_end)
        self._begin_next()

    def want_each(self, runs: Iterable[Run], lsn: Lsn, losses: int) -> None:
        """The same of several runs. Small ones share calls."""
        for run in runs:
            self._enlist(run, lsn, losses, is_end=False)
        self._begin_next()

    def _enlist(self, run: Run, lsn: Lsn, losses: int, *, is_end: bool) -> None:
        first, end = run.first, run.first + run.blocks
        before = self._blocks.get(run.fork, {}).get(first - 1)
        if before is not None and before.is_end:
            return
        while first < end:
            known = self._blocks.get(run.fork, {})
            if (fetched := known.get(first)) is not None:
                if self._is_current(fetched):
                    if fetched.is_end:
                        return
                    first = BlockNumber(fetched.run.first + fetched.run.blocks)
                else:
                    self._forget(fetched)
                continue
            longest = min(MAX_FETCH - first % MAX_FETCH, end - first)
            count = 1
            while count < longest and first + count not in known:
                count += 1
            ends = is_end and first + count == end
            self._add(_Fetched(Run(run.fork, first, count), lsn, losses, count, ends))
            first = BlockNumber(first + count)

    def hint(self, key: PageKey, lsn: Lsn, losses: int) -> None:
        """Fetch this page, together with others hinted at within the same moment."""
        if len(self._hints) >= self._capacity_pages:
            return
        if self._hints:
            # One relation's cut may be counted though another's hint still stands before it: with
            # the latest LSN and the least count, every cut that was counted is in the pages.
            latest, least = self._hints_as_of
            lsn, losses = max(latest, lsn), min(least, losses)
        self._hints.add(key)
        self._hints_as_of = lsn, losses
        if self._gathering is None:
            loop = asyncio.get_running_loop()
            self._gathering = loop.call_later(GATHER_S, self._follow_hints)

    def _follow_hints(self) -> None:
        hints, self._hints, self._gathering = sorted(self._hints), set(), None
        self.want_each(runs_of(hints), *self._hints_as_of)

    def _add(self, fetched: _Fetched) -> None:
        run = fetched.run
        known = self._blocks.setdefault(run.fork, {})
        for block in range(run.first, run.first + run.blocks):
            known[block] = fetched
        self._oldest_first[fetched] = self._waiting[fetched] = None
        self._pages += run.blocks
        while self._pages > self._capacity_pages:
            self._forget(next(iter(self._oldest_first)))

    def _begin_next(self) -> None:
        """Begin what there is room for; what became void while it waited is not fetched at all."""
        while self._waiting:
            fetched = next(iter(self._waiting))
            if not self._is_current(fetched):
                self._forget(fetched)
            elif self._under_way >= self._at_once:
                return
            elif self._together is not None and len(mates := self._mates(fetched)) > 1:
                self._begin_together(mates, self._together)
            else:
                self._begin(fetched)

    def _mates(self, first: _Fetched) -> list[_Fetched]:
        """Those that wait and can come by the same call as the first one, that one included."""
        mates, pages = list[_Fetched](), 0
        for each in self._waiting:
            alike = each.lsn == first.lsn and each.run.blocks <= _SMALL_BLOCKS
            if not alike or not self._is_current(each) or pages >= _TOGETHER_PAGES:
                break
            mates.append(each)
            pages += each.run.blocks
        return mates

    def _begin_together(self, mates: list[_Fetched], fetch: FetchTogether) -> None:
        call = asyncio.ensure_future(fetch([mate.run for mate in mates], mates[0].lsn))
        self._under_way += 1
        self._shared.add(call)
        loop = asyncio.get_running_loop()
        for mate in mates:
            del self._waiting[mate]
            mate.task = loop.create_future()
        call.add_done_callback(lambda call: self._came(mates, call))

    def _came(self, mates: list[_Fetched], call: asyncio.Future[list[list[bytes | None]]]) -> None:
        """Give each its own; who was forgotten meanwhile wants nothing."""
        self._shared.discard(call)
        error = None if call.cancelled() else call.exception()
        for position, mate in enumerate(mates):
            task = mate.task
            if task is None or task.done():
                continue
            if call.cancelled():
                task.cancel()
            elif error is not None:
                task.set_exception(error)
                task.exception()  # it is told below, once
                self._forget(mate)
            else:
                task.set_result(call.result()[position])
        self._ended(f"{len(mates)} runs", error)

    def _begin(self, fetched: _Fetched) -> asyncio.Future[list[bytes | None]]:
        del self._waiting[fetched]
        self._under_way += 1
        task = asyncio.ensure_future(self._fetch(fetched.run, fetched.lsn))
        fetched.task = task
        task.add_done_callback(lambda task: self._done(fetched, task))
        return task

    def _done(self, fetched: _Fetched, task: asyncio.Future[list[bytes | None]]) -> None:
        error = None if task.cancelled() else task.exception()
        if error is not None:
            self._forget(fetched)
        self._ended(str(fetched.run), error)

    def _ended(self, what: str, error: BaseException | None) -> None:
        """A call has, and makes room for the next."""
        self._under_way -= 1
        if error is not None:
            unexpected = None if isinstance(error, BorealError) else error
            _log.info("not fetched ahead", run=what, why=str(error), exc_info=unexpected)
        self._begin_next()

    # --- emptying it -----------------------------------------------------------------------------

    async def take(self, run: Run, *, keep: bool = False) -> list[bytes | None]:
        """The pages of `run` that are here, from its first block on without a gap.

        Waits for the first if it is under way. Empty if it is neither; None for a page of zeros.
        With `keep` they do not count as handed over.
        """
        if self._gathering is not None and PageKey(run.fork, run.first) in self._hints:
            self._gathering.cancel()  # no more will come while that is waited for
            self._follow_hints()
        pages: list[bytes | None] = []
        while len(pages) < run.blocks:
            block = run.first + len(pages)
            fetched = self._blocks.get(run.fork, {}).get(block)
            if fetched is None:
                break
            task = fetched.task
            if pages and (task is None or not task.done()):
                break
            if self._is_current(fetched) and (task is None or not task.done()):
                # Whoever misses the page is not to wait for others' turns.
                task = task or self._begin(fetched)
                await asyncio.wait((task,))
            if task is None or not self._is_current(fetched):
                self._forget(fetched)
                break
            at = block - fetched.run.first
            taken = task.result()[at : at + run.blocks - len(pages)]
            pages += taken
            if not keep:
                fetched.left -= len(taken)
                if fetched.left <= 0:
                    self._forget(fetched)
        return pages

    def _is_current(self, fetched: _Fetched) -> bool:
        """Whether it may be handed over, or may be so when it is here."""
        task = fetched.task
        failed = (
            task is not None and task.done() and (task.cancelled() or task.exception() is not None)
        )
        return not failed and fetched.losses == self._losses()

    def _forget(self, fetched: _Fetched) -> None:
        if fetched not in self._oldest_first:
            return
        del self._oldest_first[fetched]
        self._waiting.pop(fetched, None)
        run = fetched.run
        self._pages -= run.blocks
        known = self._blocks[run.fork]
        for block in range(run.first, run.first + run.blocks):
            if known.get(block) is fetched:
                del known[block]
        if not known:
            del self._blocks[run.fork]
        if fetched.task is not None:
            fetched.task.cancel()


def runs_of(keys: Sequence[PageKey], gap_blocks: int = _GAP_BLOCKS) -> Iterator[Run]:
    """The ordered keys as runs of at most MAX_FETCH blocks, with gaps of at most `gap_blocks`."""
    start = 0
    for position in range(1, len(keys) + 1):
        first, last = keys[start], keys[position - 1]
        if position < len(keys):
            following = keys[position]
            if (
                following.relation == first.relation
                and following.block - last.block <= 1 + gap_blocks
                and following.block - first.block < MAX_FETCH
            ):
                continue
        yield Run(first.relation, first.block, last.block - first.block + 1)
        start = position
