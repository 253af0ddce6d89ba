"""Goal: whatever C serves is the right page, at any LSN and during any background work.

Method: random histories with truncations, drops and copied databases (history.py). C calls their
stand-in redo. Its reads take turns with ingest, garbage collection, compaction and sweeps, and are
compared with the model and with Python's pages. test_read_thread.py adds a real thread.
"""

from __future__ import annotations

import asyncio
import ctypes
import random
from collections import Counter
from types import SimpleNamespace

import pytest

from boreal.engines.native_redo import Run
from boreal.engines.postgres.engine import ENGINE
from boreal.engines.postgres.redo.postgres_redo import PostgresRedo
from boreal.errors import BadUsage
from boreal.types import PAGE_BYTES, Fork, PageKey, RelationFork, VolumeId
from storage_node.index import database, native_store
from storage_node.index.entries import kind_of, page_key, start_of
from storage_node.index.page_images import image_row
from storage_node.pages import native_reader
from storage_node.pages.native_reader import NativeReader
from tests.support.storage_node.history import HistoryRedo, make_history
from tests.support.storage_node.history_kit import append_history, background_idle, history_volume
from tests.support.storage_node.image_kit import flip_bits
from tests.support.storage_node.page_volume_kit import running
from tests.support.waiting import TIMEOUT_S, until_async

_RedoFunction = ctypes.CFUNCTYPE(
    ctypes.c_size_t,
    ctypes.POINTER(ctypes.c_char * PAGE_BYTES),
    ctypes.POINTER(Run),
    ctypes.POINTER(ctypes.c_uint64),
    ctypes.c_size_t,
)


def reader_of(parts, history):
    redo = PostgresRedo(HistoryRedo())

    def read_wal(start, end):
        return bytes(history.wal.data[start - history.start : end - history.start])

    def apply_one(page, run, entries, _count):
        run, content = run.contents, bytearray(page.contents)
        record = ENGINE.log.record_at(read_wal, start_of(entries[0]), history.wal.end)
        if record.end > run.until:
            return 0
        fork = RelationFork(run.tablespace, run.database, run.relation, Fork(run.fork))
        redo.apply(content, PageKey(fork, run.block), record, kind_of(entries[0]))
        page.contents.raw = content
        return 1

    return NativeReader(
        index=parts.index,
        ingest=parts.ingest,
        log=parts.segment.reader,
        shared=parts.segment.shared,
        redo=SimpleNamespace(function=_RedoFunction(apply_one), variant=0),
        stats=parts.materializer.stats,
        initial=parts.store,
    )


def read_some(parts, reader, state, chance, forks):
    """Read blocks that may or may not exist; return whether C has served them."""
    fork = chance.choice(forks)
    size = state.sizes.get(fork, 0)
    blocks = sorted(chance.sample(range(size + 2), min(chance.choice((1, 1, 2, 5)), size + 1)))
    run = reader.read(fork, blocks, state.lsn)
    if run is None:
        return False
    assert parts.index.is_readable(state.lsn)
    assert state.lsn <= parts.ingest.reached
    with parts.index.view() as view:
        for at, block in enumerate(blocks):
            page = PageKey(fork, block)
            assert block < size
            assert run.page(at) == state.page(page), f"{page} at {state.lsn:X}"
            assert run.page(at) == parts.materializer.page(view, page, state.lsn)
    return True


@pytest.mark.parametrize(
    "seed", [0, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(1, 6))]
)
async def test_every_served_page_is_the_models(tmp_path, monkeypatch, seed):
    monkeypatch.setattr(native_reader, "MAX_EXTENTS", 100)
    history, chance = make_history(seed, 700 * 1024, states=150), random.Random(seed)
    parts = history_volume(tmp_path, history, end=history.import_lsn, quiet_s=0.01)
    reader, served, pin = reader_of(parts, history), Counter(), history.states[0]
    async with running(parts) as ingest:
        for number, state in enumerate(history.states):
            append_history(parts.segment, history, state.lsn)
            ingest.wake()
            parts.segment.shared.gc_horizon = history.states[max(number - 25, 0)].lsn
            parts.compaction.wake()
            if number == 20:
                await ingest.wait_for(state.lsn, TIMEOUT_S)
                await parts.index.pin_branch_point(VolumeId("branch"), (pin := state).lsn)
            elif number == 125:
                await parts.index.unpin_branch_point(VolumeId("branch"))
            forks = list(history.states[max(number - 3, 0)].sizes)
            for _ in range(80):
                near = history.states[max(number - 60, 0) : number + 2]
                wanted = chance.choice((pin, state, state, chance.choice(near)))
                where = "pin" if wanted.lsn < parts.index.lowest else "history"
                served[where] += read_some(parts, reader, wanted, chance, forks)
                await asyncio.sleep(0)
        await background_idle(parts)
    assert served["history"] > 2000
    assert served["pin"] > 20
    assert parts.index.gc_cutoff > history.import_lsn
    assert parts.collector.sweeper.visited_keys
    assert parts.materializer.stats.collected().chains.reading().observations > 1000
    reader.close()
    parts.close()


async def test_an_lsn_inside_a_record_is_not_served_after_recovery_has_cut_that_off(tmp_path):
    """The next writer's records end below that LSN, and are not indexed yet."""
    history = make_history(3, 1024)
    fork, lsn = next(iter(history.imported)), history.import_lsn + 16
    parts = history_volume(tmp_path, history, end=lsn)
    reader = reader_of(parts, history)
    async with running(parts) as ingest:
        await ingest.wait_for(lsn, TIMEOUT_S)
    await until_async(lambda: reader.read(fork, [0], lsn))
    parts.segment.shared.generation += 2
    assert reader.read(fork, [0], lsn) is None
    assert reader.read(fork, [0], history.import_lsn)
    assert parts.ingest.reached == history.import_lsn
    reader.close()
    parts.close()


@pytest.fixture
async def settled(tmp_path):
    """A volume, its reader, and a page that C reads from an image."""
    history = make_history(3, 200 * 1024, calm=True)
    parts = history_volume(tmp_path, history, quiet_s=0)
    reader, state = reader_of(parts, history), history.states[-1]
    async with running(parts) as ingest:
        await ingest.wait_for(state.lsn, TIMEOUT_S)
        await until_async(lambda: parts.index.image_count)
        await background_idle(parts)
    with parts.index.view() as view:
        page, image = next(
            (page, image)
            for page in state.pages
            if (image := view.image(page_key(page), state.lsn))
            and not view.entries(page, image.lsn, state.lsn)
        )

    def read():
        run = reader.read(page.relation, [page.block], state.lsn)
        return run and run.page(0)

    assert await until_async(read) == state.page(page)
    yield SimpleNamespace(parts=parts, read=read, key=page_key(page), image=image, lsn=state.lsn)
    reader.close()
    parts.close()


async def test_a_damaged_or_missing_image_is_declined(settled):
    images = settled.parts.index.images
    flip_bits(images)
    assert settled.read() is None
    flip_bits(images)
    assert settled.read()
    for file in images.database.directory.glob("*.images"):
        file.unlink()
    await settled.parts.index.change(lambda *_: None)
    assert settled.read() is None


@pytest.mark.parametrize("end", ["no pin", "pin released", "pin moved"])
async def test_an_lsn_that_is_no_longer_kept_is_declined_at_once(settled, end):
    index, branch = settled.parts.index, VolumeId("branch")
    if end != "no pin":
        await index.pin_branch_point(branch, settled.lsn)
    assert settled.read()
    await index.raise_lowest(settled.lsn + 8)
    assert bool(settled.read()) == (end != "no pin")
    if end == "pin released":
        await index.unpin_branch_point(branch)
    elif end == "pin moved":
        await index.pin_branch_point(branch, index.lowest)
    assert settled.read() is None


async def test_the_snapshot_follows_an_index_that_grows_and_shrinks(settled):
    index = settled.parts.index

    async def replace_page(byte):
        content = bytes([byte]) * PAGE_BYTES
        await index.store([image_row(settled.key, settled.image.lsn, content, ENGINE.pages)])
        assert settled.read() == content

    await replace_page(1)
    filler = bytes(database.MIN_MAP_BYTES)
    await index.change(lambda transaction, _: transaction.put(b"filler", filler))
    await replace_page(2)
    await index.change(lambda transaction, _: transaction.delete(b"filler"))
    await index.images.database.shrink()
    await replace_page(3)


def test_an_lmdb_package_that_hides_its_functions_is_refused(monkeypatch):
    monkeypatch.setattr(native_store, "_PREFIXES", ("hidden_",))
    with pytest.raises(BadUsage, match=r"lmdb does not export .* pip install"):
        native_store.lmdb_functions.__wrapped__()
