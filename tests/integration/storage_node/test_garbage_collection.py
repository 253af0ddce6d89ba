"""Goal: what the work in the background may not break: bounded chains, nothing dropped that is
still needed, a steady size, and other pages going on when one cannot be made or the disk is full.

Method: random histories (history.py) in a real WAL and a real index, with a redo or a disk that
fails on purpose. (test_history.py compares every page with the model.)
"""

from __future__ import annotations

import errno
from collections.abc import Callable, Iterator
from contextlib import suppress
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from boreal.engines.postgres.wal import BlockRef, WalDecoder, WalRecord
from boreal.errors import CorruptData, CorruptWal, NotMaterializable, RedoFailed
from boreal.types import BlockNumber, Lsn, PageKey, RelationFork
from storage_node.index.entries import fork_of_key, page_key
from storage_node.index.index_view import IndexView
from storage_node.index.page_images import Refusal, refusal_row
from tests.support.storage_node.history import History, HistoryRedo, make_history
from tests.support.storage_node.history_kit import (
    CHAIN_RECORDS,
    RETAIN_BYTES,
    background_idle,
    differences,
    history_volume,
    open_history,
)
from tests.support.storage_node.image_kit import flip_bits
from tests.support.storage_node.page_volume_kit import Indexed, running
from tests.support.waiting import TIMEOUT_S, until_async


@pytest.fixture(scope="module")
def history() -> History:
    return make_history(7, 900 * 1024, states=30)


@pytest.fixture
def parts(tmp_path: Path, history: History) -> Iterator[Indexed]:
    made = history_volume(tmp_path, history)
    yield made
    made.close()


def _pages(history: History) -> Iterator[PageKey]:
    for fork, blocks in history.sizes.items():
        for block in range(blocks):
            yield PageKey(fork, BlockNumber(block))


async def _run(parts: Indexed, history: History) -> None:
    async with running(parts) as ingest:
        await ingest.wait_for(history.wal.end, TIMEOUT_S)
        await background_idle(parts)


async def test_no_chain_is_longer_than_its_bound(parts: Indexed, history: History) -> None:
    await _run(parts, history)
    images = parts.index.image_count
    assert images > 0
    with parts.index.view() as view:
        for page in _pages(history):
            try:
                path = parts.materializer.chain(view, page, history.wal.end, cached=False)
            except NotMaterializable:
                continue
            assert path.length <= CHAIN_RECORDS, f"{page}"


async def test_an_interrupted_redo_chain_continues(parts: Indexed, history: History) -> None:
    """Settling does so after an error of the disk: nothing may be missing in what it stores."""
    await _run(parts, history)
    materializer, path = parts.materializer, None
    with parts.index.view() as view:
        for page, state in product(_pages(history), history.states):
            with suppress(NotMaterializable):
                path = materializer.chain(view, page, state.lsn, cached=False)
                if path.length > 4 and not path.clears:
                    break
        assert path is not None
        whole = materializer.chain(view, path.page, path.lsn, cached=False)
        materializer.replay(whole, whole.length)
    record_at, reads = materializer._record_at, iter(range(2))

    def failing(start: Lsn, limit: Lsn) -> WalRecord:
        if next(reads, None) is None:
            raise OSError(errno.EIO, "the disk is tired")
        return record_at(start, limit)

    materializer._records.clear()
    materializer._record_at = failing
    with pytest.raises(OSError, match="tired"):
        materializer.replay(path, path.length)
    materializer._record_at = record_at
    materializer.replay(path, path.length)
    assert (path.content, path.end) == (whole.content, whole.end)


async def test_garbage_collection_keeps_what_was_asked_for_and_no_more(
    parts: Indexed, history: History
) -> None:
    parts.segment.shared.gc_horizon = history.states[-2].lsn
    await _run(parts, history)
    kept = parts.segment.shared.gc_horizon - parts.segment.shared.gc_cutoff
    assert kept <= RETAIN_BYTES
    assert parts.index.gc_cutoff == parts.segment.shared.gc_cutoff
    assert history.states[-2].lsn - RETAIN_BYTES <= parts.index.lowest <= history.states[-2].lsn
    # The images that are left: one below the GC horizon for each page, and what chains need.
    assert differences(parts, history.states[-1]) == []


async def test_without_a_gc_horizon_nothing_is_collected(parts: Indexed, history: History) -> None:
    await _run(parts, history)
    assert parts.segment.shared.gc_cutoff == history.import_lsn
    assert parts.index.lowest == history.import_lsn
    assert len(parts.index.layers) > 5


async def test_nothing_of_what_was_dropped_stays_for_ever(tmp_path: Path) -> None:
    """After everything was collected the tables hold what the volume is now, and little else."""
    history = make_history(11, 900 * 1024)
    parts = history_volume(tmp_path, history)
    parts.segment.shared.gc_horizon = history.wal.end
    await _run(parts, history)
    imported = set(history.imported)
    with parts.index.view() as view:
        lowest, gc_cutoff = parts.index.lowest, parts.index.gc_cutoff
        useless = [
            (fork, lsn)
            for fork, lsn in _size_rows(view)
            if fork not in imported and lsn <= gc_cutoff and view.size(fork, gc_cutoff) is None
        ]
        existing = sum(view.relations(lowest).values())
    assert useless == []
    assert parts.index.image_count < 3 * existing
    parts.close()


async def test_a_layer_damaged_after_a_garbage_collection_is_rebuilt(tmp_path: Path) -> None:
    history = make_history(12, 700 * 1024)
    parts = history_volume(tmp_path, history)
    parts.segment.shared.gc_horizon = Lsn(history.wal.end - RETAIN_BYTES)
    await _run(parts, history)
    assert parts.index.gc_cutoff > history.import_lsn
    damaged = parts.index.layers[1].path
    parts.index.close()
    parts.store.close()
    content = bytearray(damaged.read_bytes())
    content[len(content) // 2] ^= 1
    damaged.write_bytes(content)
    again = open_history(parts.segment)
    assert again.index.indexed < history.states[-1].lsn
    # All goes into one open layer, while the sizes of that WAL are stored already.
    again.index.layer._log_bytes = 1 << 30
    await _run(again, history)
    for state in history.states:
        if state.lsn >= again.index.lowest:
            assert differences(again, state) == [], f"at {state.lsn:X}"
    again.close()


def _size_rows(view: IndexView) -> list[tuple[RelationFork, int]]:
    rows = view.metadata._sizes._cursor
    return [(fork_of_key(key[:13]), int.from_bytes(key[13:], "big")) for key, _ in rows]


class _FailingRedo(HistoryRedo):
    """Cannot apply one record, though it is sound."""

    fails_at = 0

    def apply(self, page: bytearray, record: WalRecord, block: BlockRef) -> None:
        if record.start == self.fails_at:
            raise CorruptWal("it does not fit", lsn=record.start)
        super().apply(page, record, block)


@pytest.fixture(scope="module")
def calm() -> History:
    return make_history(8, 600 * 1024, states=10, calm=True)


def _early_record(history: History) -> tuple[PageKey, int]:
    """A page that began as imported, and its first record."""
    imported = {PageKey(fork, BlockNumber(0)) for fork in history.imported}
    offset = history.import_lsn - history.start
    for record in WalDecoder(history.import_lsn).feed(bytes(history.wal.data[offset:])):
        for block in record.blocks:
            if block.page in imported:
                return block.page, record.start
    raise AssertionError("no imported page was changed")


async def test_a_record_that_does_not_fit_holds_garbage_collection_until_it_does(
    tmp_path: Path, calm: History
) -> None:
    """A better redo may yet make the page: so its WAL stays."""
    redo = _FailingRedo()
    parts = history_volume(tmp_path, calm, redo)
    page, start = _early_record(calm)
    redo.fails_at = start
    parts.segment.shared.gc_horizon = calm.wal.end
    async with running(parts) as ingest:
        await ingest.wait_for(calm.wal.end, TIMEOUT_S)
        await until_async(lambda: bool(parts.compaction.held))
        assert parts.segment.shared.gc_cutoff <= start
        with parts.index.view() as view, pytest.raises(RedoFailed):
            parts.materializer.page(view, page, calm.wal.end)
        redo.fails_at = 0
        parts.compaction._collect_at = 0.0
        parts.compaction.wake()
        await until_async(lambda: parts.segment.shared.gc_cutoff > start)
        await background_idle(parts)
    assert parts.compaction.held == ""
    assert differences(parts, calm.states[-1]) == []
    parts.close()


async def test_damaged_log_is_given_up_for_its_pages_alone(tmp_path: Path, calm: History) -> None:
    """Nothing repairs it by waiting: the page is refused, all others go on."""
    parts = history_volume(tmp_path, calm)
    page, start = _early_record(calm)
    record_at = parts.materializer._record_at

    def damaged(at: Lsn, limit: Lsn) -> WalRecord:
        if at == start:
            raise CorruptWal("the log page does not match its checksum", lsn=at)
        return record_at(at, limit)

    parts.materializer._record_at = damaged
    parts.segment.shared.gc_horizon = calm.wal.end
    async with running(parts) as ingest:
        await ingest.wait_for(calm.wal.end, TIMEOUT_S)
        await until_async(lambda: parts.segment.shared.gc_cutoff > start)
        await background_idle(parts)
    assert parts.collector.refused >= 1
    assert parts.compaction.held == ""
    state = calm.states[-1]
    right = 0
    with parts.index.view() as view:
        with pytest.raises(CorruptData):
            parts.materializer.page(view, page, state.lsn)
        for other in _pages(calm):
            try:
                content = parts.materializer.page(view, other, state.lsn)
            except CorruptData, NotMaterializable:
                continue
            assert content == state.page(other)
            right += 1
    assert right > 50
    parts.close()


async def test_a_damaged_image_is_not_served_and_made_good_from_the_log(
    parts: Indexed, history: History
) -> None:
    await _run(parts, history)
    with parts.index.view() as view:
        page, image = next(
            (page, image)
            for page in _pages(history)
            if (image := view.image(page_key(page), history.wal.end)) is not None and image.valid
        )
        expected = parts.materializer.page(view, page, history.wal.end)
    flip_bits(parts.index.images, [image.key])
    parts.materializer._cache.clear()
    with parts.index.view() as view:
        found = view.image(page_key(page), history.wal.end)
        assert found is not None
        assert not found.valid
        with pytest.raises(CorruptData):
            found.content(page)
        assert parts.materializer.page(view, page, history.wal.end) == expected


async def test_refusals_are_checked_too(parts: Indexed) -> None:
    page = PageKey(parts.index.imported.forks[0][0], BlockNumber(0))
    for reason, error in (
        (Refusal.UNKNOWN_RECORD, NotMaterializable),
        (Refusal.DAMAGED, CorruptData),
    ):
        key, value = refusal_row(page_key(page), 4096, reason, 2048)
        await parts.index.store([(key, value)])
        with parts.index.view() as view:
            image = view.image(page_key(page), 5000)
            assert image is not None
            assert image.valid
            with pytest.raises(error):
                image.content(page)
        for at in range(-len(value), 0):
            flip_bits(parts.index.images, [key], at)
            with parts.index.view() as view:
                image = view.image(page_key(page), 5000)
                assert image is not None
                assert not image.valid
                with pytest.raises(CorruptData):
                    image.content(page)


async def test_a_full_disk_holds_up_nothing_but_writes(parts: Indexed, history: History) -> None:
    """Pages are served from memory and log meanwhile; it goes on by itself."""
    full = True
    write = parts.index._write

    async def refusing(work: Callable[[], Any]) -> Any:
        if full:
            raise OSError(errno.ENOSPC, "No space left on device")
        return await write(work)

    parts.index._write = refusing  # type: ignore[method-assign]
    parts.segment.shared.gc_horizon = history.wal.end
    async with running(parts) as ingest:
        await until_async(lambda: "written" in parts.segment.shared.failure)
        reached = [state for state in history.states if state.lsn <= ingest.reached]
        assert reached
        assert differences(parts, reached[-1]) == []
        full = False
        await ingest.wait_for(history.wal.end, TIMEOUT_S)
        await background_idle(parts)
    assert parts.segment.shared.failure == ""
    assert parts.index.gc_cutoff > history.import_lsn
    assert differences(parts, history.states[-1]) == []
