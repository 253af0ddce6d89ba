"""Goal: when the WAL is quiet, pages get images, so that reading them takes no redo; and this
work breaks nothing, whenever it is interrupted or killed.

Method: random histories (history.py) in a real WAL and a real index; quiet is a few milliseconds
here. Every page is compared with the model at every LSN.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest

from boreal.engines.postgres.wal import BlockRef, WalRecord
from boreal.errors import CorruptData, NotMaterializable
from boreal.types import BlockNumber, Lsn, PageKey
from storage_node.index.entries import PAGE_KEY_BYTES, page_key
from storage_node.index.index_view import IndexView
from storage_node.pages import throttle
from tests.support.storage_node.history import History, HistoryRedo, make_history
from tests.support.storage_node.history_kit import (
    CHAIN_RECORDS,
    append_history,
    background_idle,
    die_at_write,
    differences,
    history_segment,
    history_store,
    history_volume,
    open_history,
    run_or_die,
)
from tests.support.storage_node.image_kit import flip_bits
from tests.support.storage_node.page_volume_kit import Indexed, running
from tests.support.waiting import TIMEOUT_S, until_async

QUIET_S = 0.02


class _Counting(HistoryRedo):
    """Counts the records it applies."""

    applied = 0

    def apply(self, page: bytearray, record: WalRecord, block: BlockRef) -> None:
        self.applied += 1
        super().apply(page, record, block)


@pytest.fixture(scope="module")
def history() -> History:
    return make_history(21, 900 * 1024, states=30)


@pytest.fixture
def parts(tmp_path: Path, history: History) -> Iterator[Indexed]:
    made = _open(tmp_path, history)
    yield made
    made.close()


def _open(directory: Path, history: History, end: Lsn | None = None) -> Indexed:
    return history_volume(directory, history, _Counting(), end=end, quiet_s=QUIET_S)


async def _materialize(parts: Indexed, lsn: Lsn) -> None:
    async with running(parts) as ingest:
        await ingest.wait_for(lsn, TIMEOUT_S)
        await until_async(lambda: parts.compaction.pending_layers == 0)


def _behind(view: IndexView, parts: Indexed, page: PageKey) -> int:
    """Records between a page's last image and now; 0 for one that cannot be made."""
    try:
        return parts.materializer.chain(view, page, view.indexed, cached=False).length
    except NotMaterializable:
        return 0


def _pages(view: IndexView) -> Iterator[PageKey]:
    for fork, blocks in view.relations(view.indexed).items():
        for block in range(blocks):
            yield PageKey(fork, BlockNumber(block))


def _read_as_stored(parts: Indexed) -> int:
    """Pages of which a read takes the stored image, looking no further."""
    found = 0
    with parts.index.view() as view:
        for page in _pages(view):
            if view.image(page_key(page), view.indexed) is not None:
                with suppress(NotMaterializable):
                    found += not parts.materializer.chain(
                        view, page, view.indexed, cached=False
                    ).length
    return found


async def test_reading_materialized_pages_takes_no_redo(parts: Indexed, history: History) -> None:
    await _materialize(parts, history.wal.end)
    redo = parts.materializer._redo._blocks
    assert isinstance(redo, _Counting)
    redo.applied = 0
    parts.materializer._cache.clear()
    last = parts.index.layers[-1].end
    untouched = 0
    with parts.index.view() as view:
        for page in _pages(view):
            if view.entries(page, last, view.indexed):
                continue  # by the little there is in the open layer
            if view.origin(page, view.indexed).source is not None:
                continue  # garbage collection is what carries out copies of databases
            untouched += 1
            assert _behind(view, parts, page) == 0, f"{page}"
            try:
                parts.materializer.page(view, page, view.indexed)
            except NotMaterializable:
                continue
    assert untouched > 50
    assert redo.applied == 0
    assert _read_as_stored(parts) > 50
    for state in history.states[::5]:
        assert differences(parts, state) == [], f"at {state.lsn:X}"


async def test_a_damaged_image_is_never_served(parts: Indexed, history: History) -> None:
    """The WAL that the images were made from is there still: the page is made from it."""
    await _materialize(parts, history.wal.end)
    read = _read_as_stored(parts)

    flip_bits(parts.index.images)
    assert read > 50
    assert _read_as_stored(parts) == 0
    with parts.index.view() as view:
        for fork, blocks in view.relations(view.indexed).items():
            for block in range(blocks):
                page = PageKey(fork, BlockNumber(block))
                with suppress(NotMaterializable, CorruptData):
                    content = parts.materializer.page(view, page, view.indexed)
                    assert content == history.states[-1].page(page)


async def test_a_page_of_many_layers_gets_one_image(parts: Indexed, history: History) -> None:
    stored: list[bytes] = []
    store = parts.index.store

    async def noting(rows: Any, superseded: Any = (), redundant: Any = None) -> None:
        if redundant is not None:  # as idle materialization alone calls it
            stored.extend(key for key, _ in rows)
        await store(rows, superseded, redundant or ())

    async with running(parts) as ingest:
        await ingest.wait_for(history.wal.end, TIMEOUT_S)
        parts.index.store = noting  # type: ignore[method-assign]
        await until_async(lambda: parts.compaction.pending_layers == 0)
    assert len({key[:PAGE_KEY_BYTES] for key in stored}) == len(stored) > 50


async def test_materialized_pages_stays_so_over_a_restart(tmp_path: Path, history: History) -> None:
    parts = _open(tmp_path, history)
    await _materialize(parts, history.wal.end)
    materialized_to = parts.index.materialized_to
    parts.index.close()
    parts.store.close()
    again = open_history(parts.segment, quiet_s=QUIET_S)
    assert again.index.materialized_to == materialized_to > again.index.layers[0].end
    assert again.compaction.pending_layers == 0
    async with running(again) as ingest:
        await ingest.wait_for(history.wal.end, TIMEOUT_S)
        assert again.compaction.pending_layers == 0
    again.close()


async def test_the_open_layer_is_materialized_once_it_has_grown(tmp_path: Path) -> None:
    history = make_history(22, 50 * 1024, calm=True)
    parts = _open(tmp_path, history)
    parts.index.layer_bytes = 256 * 1024
    await _materialize(parts, history.wal.end)
    assert not parts.index.layers
    with parts.index.view() as view:
        assert all(_behind(view, parts, page) == 0 for page in _pages(view))
    assert differences(parts, history.states[-1]) == []
    parts.close()


async def test_it_waits_while_log_comes_and_goes_on_after(tmp_path: Path, history: History) -> None:
    """One state after the other, each as soon as an image was stored for the one before."""
    parts = _open(tmp_path, history, history.states[5].lsn)
    next_write = asyncio.Event()
    write = parts.index._write

    async def telling(work: Callable[[], Any]) -> Any:
        next_write.set()
        return await write(work)

    parts.index._write = telling  # type: ignore[method-assign]
    async with running(parts) as ingest:
        for state in history.states[6:]:
            next_write.clear()
            await until_async(lambda: next_write.is_set() or not parts.compaction.pending_layers)
            append_history(parts.segment, history, state.lsn)
            ingest.wake()
            await ingest.wait_for(state.lsn, TIMEOUT_S)
        await until_async(lambda: parts.compaction.pending_layers == 0)
    for state in history.states[::5]:
        assert differences(parts, state) == [], f"at {state.lsn:X}"
    parts.close()


async def test_it_stops_when_log_comes(
    parts: Indexed, history: History, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(throttle, "SLICE_S", 0)  # a batch each
    idle_materializer = parts.compaction._idle_materializer
    async with running(parts) as ingest:
        await ingest.wait_for(history.wal.end, TIMEOUT_S)
        await background_idle(parts)
    parts.index.materialized_to = Lsn(0)
    await until_async(lambda: idle_materializer.quiet)
    # Log that comes while its first turn is under way.
    pause = idle_materializer._builder.throttle.pause
    taken = 0

    async def log_comes(*, may_sleep: bool) -> None:
        nonlocal taken
        taken += 1
        parts.index.layer.end = Lsn(parts.index.layer.end + 8)
        await pause(may_sleep=may_sleep)

    idle_materializer._builder.throttle.pause = log_comes  # type: ignore[method-assign,assignment]
    assert not await idle_materializer.run()
    assert taken == 1
    assert not await idle_materializer.run()
    assert taken == 1


async def test_bursts_do_not_pile_up_images(tmp_path: Path) -> None:
    history = make_history(23, 400 * 1024, states=25, calm=True)
    parts = _open(tmp_path, history, history.states[1].lsn)
    parts.index.layer_bytes = 64 * 1024  # counts from 4 KiB on
    entries = 0
    async with running(parts) as ingest:
        for state in history.states[2:]:
            append_history(parts.segment, history, state.lsn)
            ingest.wake()
            await ingest.wait_for(state.lsn, TIMEOUT_S)
            await until_async(lambda: parts.compaction.pending_layers == 0)
    with parts.index.view() as view:
        pages = list(_pages(view))
        entries = sum(len(view.entries(page, 0, view.indexed)) for page in pages)
    # Half a chain between two images, and the last of each page.
    assert parts.index.image_count <= entries / (CHAIN_RECORDS // 4) + 2 * len(pages)
    for state in history.states[::10]:
        assert differences(parts, state) == [], f"at {state.lsn:X}"
    parts.close()


def _watch_stores(index):
    """Return a function that says whether idle materialization is in the middle of a store."""
    store, storing = index.store, False

    async def watched(rows, superseded=(), redundant=None):
        nonlocal storing
        storing = redundant is not None  # only idle materialization passes it
        await store(rows, superseded, redundant or ())
        storing = False

    index.store = watched
    return lambda: storing


async def test_killed_at_any_write_it_continues(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Each run is killed one write later than the one before, until one runs to its end."""
    monkeypatch.setattr("storage_node.pages.image_builder.PAGES_PER_BATCH", 3)
    monkeypatch.setattr("storage_node.pages.idle_materialization.IMAGES_PER_COMMIT", 3)
    history = make_history(24, 500 * 1024, states=5)
    segment = history_segment(tmp_path, history)
    append_history(segment, history, history.wal.end)
    history_store(segment, history).close()
    segment.shared.gc_horizon = history.states[-3].lsn
    kills = idle_kills = 0
    killed = True
    while killed:
        parts = open_history(segment, quiet_s=QUIET_S)
        die_at_write(parts.index, 1 + kills, durable=True)
        was_materializing = _watch_stores(parts.index)
        killed = await run_or_die(parts, _ended(parts))
        for state in history.states:
            if parts.index.lowest <= state.lsn <= parts.ingest.reached:
                assert differences(parts, state) == [], f"at {state.lsn:X}"
        kills += killed
        idle_kills += killed and was_materializing()
        parts.index.close()
        parts.store.close()
    assert idle_kills > 2
    segment.close()


async def _ended(parts: Indexed) -> None:
    await parts.ingest.wait_for(parts.segment.state.scl, TIMEOUT_S)
    await background_idle(parts)
    await until_async(lambda: parts.compaction.pending_layers == 0)
