"""A page at an LSN: back to its newest base at or below it, then forward record by record."""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Callable
from time import monotonic

from boreal.engines.interface import BatchRedo, EntryKind, Record, Redo
from boreal.errors import CorruptData, NotMaterializable
from boreal.observability import logs
from boreal.observability.histogram import Durations, Sizes
from boreal.types import (
    BlockNumber,
    Fork,
    Lsn,
    PageKey,
    RelationFork,
    format_lsn,
)
from storage_node.index.entries import KIND_BITS, kind_of, page_key, start_of
from storage_node.index.index_view import IndexView
from storage_node.index.map_clears import MapClears
from storage_node.index.page_images import Version
from storage_node.index.relation_metadata import Ground
from storage_node.index.stored_run import StoredRun

CACHED_PAGES = 1024
"""8 MiB a volume."""
_FIRST_RUN = 1024
_SHORTEST_RUN = 8
"""Records offered to `RedoRun` at once, at first and after one that it refused: a page may have
tens of thousands, each of a kind that it leaves alone."""
_NEW_BEGINNINGS = frozenset((int(EntryKind.BASE), int(EntryKind.UNKNOWN)))
"""Before an entry of these kinds nothing counts."""
_CACHED_RECORDS = 256
_CACHED_RECORD_BYTES = 4 * 1024 * 1024

_log = logs.Log()


class Path:
    """The way to one page at one LSN: what it starts from and the records still to be applied.

    Holds all it takes but the log, so that it may be walked in several turns of the event loop.
    """

    __slots__ = ("clears", "content", "end", "entries", "key", "limit", "lsn", "next", "page")

    def __init__(
        self,
        page: PageKey,
        key: bytes,
        lsn: Lsn,
        limit: Lsn,
        *,
        content: bytes,
        end: Lsn,
        entries: list[int],
        clears: tuple[MapClears, ...],
    ) -> None:
        self.page = page
        self.key = key
        """storage_node.index.entries.page_key."""
        self.lsn = lsn
        self.limit = limit
        """How far the log may be read."""
        self.content = content
        """The page at `end`: after every record of it that ends at or below."""
        self.end = end
        self.entries = entries
        self.clears = clears
        self.next = 0
        """The first entry not yet applied."""

    @property
    def length(self) -> int:
        """Records between the base and the page."""
        return len(self.entries)

    @property
    def complete(self) -> bool:
        """Whether `content` is the page wanted."""
        return self.next >= len(self.entries)


class Materializer:
    """Makes pages of one volume.

    Invariant of the cache: a page under (key, entry) is its state after that entry, and every
    entry before it, so it never goes stale.
    """

    def __init__(
        self,
        *,
        imported_page: Callable[[PageKey], bytes | None],
        record_at: Callable[[Lsn, Lsn], Record],
        page_bytes: int,
        redo: Redo,
        redo_run: BatchRedo | None = None,
        cached_pages: int = CACHED_PAGES,
    ) -> None:
        """`redo_run` does what `redo` does, for as many records as it can."""
        self.imported_page = imported_page
        self._record_at = record_at
        self._page_bytes = page_bytes
        self._redo = redo
        self._redo_run = redo_run
        self._cache: OrderedDict[tuple[bytes, int], tuple[bytes, Lsn]] = OrderedDict()
        self._cached_pages = cached_pages
        self._records: dict[Lsn, Record] = {}
        """By their start, the oldest first: those that are wanted again soon, as those of several
        pages are when pages are read in order. What is indexed never changes."""
        self._record_bytes = 0
        self.reads = 0
        """Calls of `pages`, by which readers come; the node's own work uses `page`. Grows."""
        self.read_nearby_until = 0.0
        """So long (monotonic) pages count as being read from another node of this machine."""
        self.longest_chain = 0
        """The most records that lay between a page asked for and its base. Set it back at will."""
        self.stored = 0
        """Pages asked for that took no more than their stored version. Grows, as `cached` does."""
        self.cached = 0
        """Times a page in memory spared some of the way from the base."""
        self.chains = Sizes(0, 10)
        """Records applied to make a page that was asked for."""
        self.redone = Durations(first=5)
        """What making such a page took."""

    def demand(self) -> int:
        """A number that keeps changing while pages are read, here or nearby (`Turns`)."""
        self.reads += monotonic() < self.read_nearby_until
        return self.reads

    def pages(
        self, view: IndexView, fork: RelationFork, blocks: range, lsn: Lsn
    ) -> list[bytes | None]:
        """Several pages of a fork as of `lsn`. Raises as `page` does.

        Quick where a stored version is all it takes.
        """
        run = self.run(view, fork, blocks, lsn)
        return [run.page(at) for at in range(len(blocks))]

    def one(self, view: IndexView, fork: RelationFork, block: int, lsn: Lsn) -> bytes | None:
        """As `pages`, of one."""
        self.reads += 1
        page = view.stored_page(view.fork_at(fork, lsn), block, lsn)
        if page is None:
            return self.page(view, PageKey(fork, BlockNumber(block)), lsn)
        self.stored += 1
        return page

    def run(self, view: IndexView, fork: RelationFork, blocks: range, lsn: Lsn) -> StoredRun:
        """As `pages`, back to back."""
        if len(blocks) != 1:
            return self._complete(view.stored(fork, blocks, lsn), view, fork, blocks, lsn)
        run = StoredRun(1, self._page_bytes)
        run.put(0, self.one(view, fork, blocks.start, lsn))
        return run

    def stored_run(
        self, view: IndexView, fork: RelationFork, blocks: range, lsn: Lsn, *, but_for: int
    ) -> StoredRun | None:
        """As `run`, if stored versions are all it takes, but for so many pages."""
        run = view.stored(fork, blocks, lsn)
        if run.there.count(0) > but_for:
            return None
        return self._complete(run, view, fork, blocks, lsn)

    def _complete(
        self, run: StoredRun, view: IndexView, fork: RelationFork, blocks: range, lsn: Lsn
    ) -> StoredRun:
        """Make the pages that the run lacks."""
        self.reads += 1
        self.stored += run.there.count(1)
        at = -1
        while (at := run.there.find(0, at + 1)) >= 0:
            run.put(at, self.page(view, PageKey(fork, BlockNumber(blocks[at])), lsn))
        return run

    def page(self, view: IndexView, page: PageKey, lsn: Lsn) -> bytes | None:
        """The page as of `lsn`; None if its fork is absent or shorter then.

        Raises NotMaterializable where redo does not know a record on its path, CorruptData or
        CorruptWal where something it rests on is damaged. `lsn` must be within what is indexed.
        """
        if page.block >= view.fork_at(page.relation, lsn).blocks:
            return None
        began = monotonic()
        path = self.path(view, page, lsn)
        self.walk(path, path.length)
        self.chains.observe(path.length)
        self.redone.observe(monotonic() - began)
        return path.content

    def path(self, view: IndexView, page: PageKey, lsn: Lsn, *, cached: bool = True) -> Path:
        """How to make a page that exists at `lsn`. Raises as `page` does.

        With `cached` false it starts from what is stored, not from what is in the cache.
        """
        key = page_key(page)
        ground = view.ground(page, lsn)
        version = view.version(key, lsn)
        if version is not None and version.lsn < ground.since:
            version = None
        since = ground.since if version is None else version.lsn
        entries = view.entries(page, since, lsn)
        content, end, first = self._nearest(view, page, key, entries, lsn, cached)
        if content is None:
            content, end = self._beneath(view, page, version, ground)
            if end != since:
                entries = view.entries(page, end, lsn)
        path = Path(
            page,
            key,
            lsn,
            view.indexed,
            content=content,
            end=end,
            entries=entries[first:],
            clears=view.clears(page, end) if page.relation.fork is Fork.VM else (),
        )
        self.longest_chain = max(self.longest_chain, path.length)
        return path

    def _nearest(
        self,
        view: IndexView,
        page: PageKey,
        key: bytes,
        entries: list[int],
        lsn: Lsn,
        cached: bool,
    ) -> tuple[bytes | None, Lsn, int]:
        """The newest page among `entries` to start from, its LSN, and the first entry after it.

        Takes entries whose record ends past `lsn` off the end of the list.
        """
        for number in range(len(entries) - 1, -1, -1):
            entry = entries[number]
            known = self._cache.get((key, entry)) if cached else None
            if known is not None and known[1] <= lsn:
                self._cache.move_to_end((key, entry))
                self.cached += 1
                return known[0], known[1], number + 1
            if entry & KIND_BITS not in _NEW_BEGINNINGS:
                continue
            start = start_of(entry)
            if number == len(entries) - 1 and self._ends_past(view, start, lsn):
                entries.pop()
            elif kind_of(entry) is EntryKind.UNKNOWN:
                raise _unknown(page, start)
            else:
                return bytes(self._page_bytes), start, number
        return None, Lsn(0), 0

    def _ends_past(self, view: IndexView, start: Lsn, lsn: Lsn) -> bool:
        """Whether the record that begins at `start`, before `lsn`, ends past it."""
        if view.is_record_end(lsn):
            return False
        return self._record(start, view.indexed, again=True).end > lsn

    def walk(self, path: Path, count: int) -> None:
        """Apply the next `count` records at most. CorruptWal, RedoFailed, NotMaterializable.

        Whatever it raises, the path stays where it was: it may be gone on with.
        """
        until = min(path.next + count, len(path.entries))
        if path.next >= until:
            return
        before, content = (path.next, path.end), bytearray(path.content)
        run = _FIRST_RUN
        try:
            while path.next < until:
                if path.clears and _clear_as_noted(self._redo, content, path, until):
                    continue
                if self._redo_run is not None:
                    entries = path.entries[path.next : min(path.next + run, until)]
                    done, end = self._redo_run(content, path.page, entries, path.lsn)
                    run = 2 * done + _SHORTEST_RUN
                    if done:
                        path.next, path.end = path.next + done, end
                        continue
                end = self._apply(content, path, path.entries[path.next])
                if end > path.lsn:
                    del path.entries[path.next :]
                    break
                path.end = end
                path.next += 1
        except BaseException:
            path.next, path.end = before
            raise
        path.content = bytes(content)
        if path.complete and path.next:
            self._remember((path.key, path.entries[-1]), path.content, path.end)

    def _beneath(
        self, view: IndexView, page: PageKey, version: Version | None, ground: Ground
    ) -> tuple[bytes, Lsn]:
        """The content the page's entries start from, and the LSN it is of."""
        if version is not None:
            try:
                return version.content(page), version.lsn
            except CorruptData as error:
                # The log may still reach back to what was before it. But what has the LSN of its
                # ground is the ground: a page of a copied database.
                older = view.version(page_key(page), version.lsn - 1)
                if older is not None and older.lsn < ground.since:
                    older = None
                before = ground.since if older is None else older.lsn
                if before < view.retired or before == version.lsn:
                    raise
                _log.error("stored version is damaged", page=str(page), error=error.message)
                return self._beneath(view, page, older, ground)
        if ground.source is not None:
            copied = self.page(view, ground.source, Lsn(ground.since - 1))
        else:
            copied = self.imported_page(page) if ground.imported else None
        # No history at all: PostgreSQL does not log that it extends a fork by empty pages.
        return copied if copied is not None else bytes(self._page_bytes), ground.since

    def _apply(self, content: bytearray, path: Path, entry: int) -> Lsn:
        """Apply one record unless it ends past the path's LSN; its end."""
        record = self._record(start_of(entry), path.limit)
        if record.end > path.lsn:
            return record.end
        self._redo.apply(content, path.page, record, kind_of(entry))
        return record.end

    def _record(self, start: Lsn, limit: Lsn, *, again: bool = False) -> Record:
        """The record that begins at `start`, its CRC checked when it was read.

        `again`: it will be asked for again even if it is of one page.
        """
        record = self._records.get(start)
        if record is not None:
            return record
        record = self._record_at(start, limit)
        if again or len(record.blocks) > 1:
            records = self._records
            records[start] = record
            self._record_bytes += record.end - start
            while len(records) > _CACHED_RECORDS or self._record_bytes > _CACHED_RECORD_BYTES:
                dropped = records.pop(next(iter(records)))
                self._record_bytes -= dropped.end - dropped.start
        return record

    def _remember(self, place: tuple[bytes, int], content: bytes, end: Lsn) -> None:
        self._cache[place] = (content, end)
        if len(self._cache) > self._cached_pages:
            self._cache.popitem(last=False)


def _clear_as_noted(redo: Redo, content: bytearray, path: Path, until: int) -> bool:
    """Apply entries, short of `until`, that can be without the log; whether there were any.

    Where their records end is not known then, but they do before the page's next one begins. So the
    last entry is not among them: only the log tells whether its record ends below the LSN wanted.
    """
    begin = path.next
    until = min(until, len(path.entries) - 1)
    for clears in path.clears:
        path.next = clears.apply(redo, content, path.entries, path.next, until)
    if path.next == begin:
        return False
    path.end = start_of(path.entries[path.next])
    return True


def _unknown(page: PageKey, start: Lsn) -> NotMaterializable:
    return NotMaterializable(
        f"{page} depends on the record at {format_lsn(start)}, which storage cannot redo",
        lsn=start,
    )
