"""Goal: the sweep deletes exactly the versions that nothing reads, at a cost that follows them.

Method: random histories (history.py) with random pins, ends of pins, and crashes at random writes.
Every readable state must match the model at all times. At rest, every stored version below the
cutoff must be one that the read path chooses for some readable state.
"""

from __future__ import annotations

import random
from contextlib import suppress

import pytest

from boreal.errors import CorruptData
from boreal.types import PageKey
from storage_node.index.entries import page_key, page_of_key
from storage_node.index.page_images import lsn_of_row
from storage_node.index.sweep_state import SweepPhase, SweepState
from storage_node.pages import garbage_collection, sweep
from tests.support.storage_node.history import make_history
from tests.support.storage_node.history_kit import (
    Killed,
    background_idle,
    die_at_write,
    differences,
    history_volume,
    open_history,
)
from tests.support.storage_node.page_volume_kit import running
from tests.support.waiting import TIMEOUT_S, until_async


@pytest.fixture(autouse=True)
def small_steps(monkeypatch):
    monkeypatch.setattr(sweep, "KEYS_PER_SLICE", 16)
    monkeypatch.setattr(sweep, "SLICES_PER_STEP", 2)
    monkeypatch.setattr(garbage_collection, "_LAYERS_PER_URGENT_PASS", 1)


async def indexed_volume(directory, history):
    parts = history_volume(directory, history)
    async with running(parts) as ingest:
        await ingest.wait_for(history.wal.end, TIMEOUT_S)
        await background_idle(parts)
    return reopened(parts)


def reopened(parts):
    parts.index.close()
    parts.store.close()
    again = open_history(parts.segment)
    again.collector.may_sleep = lambda: False
    return again


async def collect(parts, horizon):
    parts.segment.shared.gc_horizon = horizon
    while await parts.collector.run(urgent=True) or await parts.collector.sweeper.step():
        pass


def keys_of(store):
    with store.database.begin() as transaction:
        return {key for key, _ in store.cursor(transaction)}


def unread_versions(parts):
    index, read = parts.index, set()
    with index.view() as view:
        for lsn in {min(pin, index.gc_cutoff) for pin in (*index.pinned_lsns, index.gc_cutoff)}:
            for fork, blocks in view.relations(lsn).items():
                for page in (PageKey(fork, block) for block in range(blocks)):
                    image, origin = view.image(page_key(page), lsn), view.origin(page, lsn)
                    if image is not None and image.lsn >= origin.since:
                        read.add(image.key)
                    elif origin.imported:
                        read.add(page_key(page))
    old = {key for key in keys_of(index.images) if lsn_of_row(key) <= index.gc_cutoff}
    return (old | keys_of(parts.store.images)) - read


def assert_readable(parts, history):
    index = parts.index
    later = [state for state in history.states if index.lowest <= state.lsn <= index.indexed]
    pinned = [state for state in history.states if state.lsn in index.pinned_lsns]
    for state in (*pinned, *later[:1], *later[-1:]):
        if state.lsn <= index.indexed:
            assert differences(parts, state) == [], f"at {state.lsn:X}"


async def change_at_random(parts, history, chance):
    index, shared = parts.index, parts.segment.shared
    match chance.choice(("pin", "pin", "unpin", "collect", "collect", "sweep", "sweep")):
        case "pin":
            recent = [state.lsn for state in history.states if state.lsn >= index.lowest][:6]
            lsn = chance.choice((*recent, *index.pinned_lsns[:1]))
            await index.pin_branch_point(f"branch-{chance.getrandbits(32)}", lsn)
        case "unpin" if index.branch_points:
            await index.unpin_branch_point(chance.choice(sorted(index.branch_points)))
        case "collect" if index.layers:
            shared.gc_horizon = max(shared.gc_horizon, chance.choice(index.layers[:2]).end)
            await parts.collector.run(urgent=True)
        case "sweep":
            for _ in range(chance.randrange(20)):
                await parts.collector.sweeper.step()


@pytest.mark.parametrize(
    "seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 8))]
)
async def test_random_pins_drops_and_crashes_lose_and_leak_nothing(tmp_path, seed):
    history, chance = make_history(300 + seed, 600 * 1024), random.Random(seed)
    parts = await indexed_volume(tmp_path, history)
    while parts.index.layers:
        die_at_write(parts.index, chance.randrange(1, 40), durable=chance.random() < 0.5)
        with suppress(Killed):
            for _ in range(8):
                await change_at_random(parts, history, chance)
        parts = reopened(parts)
        assert_readable(parts, history)
    for branch in (None, *chance.sample(pins := sorted(parts.index.branch_points), len(pins))):
        if branch:
            await parts.index.unpin_branch_point(branch)
        await collect(parts, history.wal.end)
        assert unread_versions(parts) == set()
    async with running(parts) as ingest:
        await ingest.wait_for(history.wal.end, TIMEOUT_S)
    assert_readable(parts, history)
    parts.close()


async def test_the_end_of_a_pin_starts_one_sweep_without_a_write(tmp_path):
    history = make_history(8, 300 * 1024, calm=True)
    parts = await indexed_volume(tmp_path, history)
    await parts.index.pin_branch_point("snapshot", history.import_lsn)
    await collect(parts, history.wal.end)
    sweeper, initial = parts.collector.sweeper, keys_of(parts.store.images)
    assert len(initial) == parts.store.page_count
    assert not sweeper.is_due
    async with running(parts) as ingest:
        await ingest.wait_for(history.wal.end, TIMEOUT_S)
        await background_idle(parts)
        visited, stored = sweeper.visited_keys, parts.index.image_count + len(initial)
        await parts.index.unpin_branch_point("snapshot")
        await until_async(lambda: not sweeper.is_due)
    assert 0 < sweeper.visited_keys - visited < 2 * stored
    assert unread_versions(parts) == set()
    freed = initial - keys_of(parts.store.images)
    assert len(freed) == parts.store.freed_count > 0
    with pytest.raises(CorruptData):
        parts.store.page(page_of_key(min(freed)))
    parts = reopened(parts)
    assert not parts.collector.sweeper.is_due
    parts.close()


def test_a_missing_or_damaged_state_makes_the_next_sweep_a_full_one():
    state = SweepState(since=5, cutoff=9, pins=(3,), phase=SweepPhase.IMAGES, key=b"\0\xff")
    assert SweepState.decode(state.encode()) == state
    for stored in (b"", state.encode().replace(b"9,", b"8,")):
        due = SweepState.decode(stored).due(20, (), has_initial_pages=False)
        assert (due.since, due.cutoff, due.phase) == (0, 20, SweepPhase.IMAGES)
