"""Goal: pages at a pinned branch point survive the parent's garbage collection.

Method: random histories (history.py). Some states are pinned, then all WAL is collected. Each
pinned state must still match the model, and nothing of it may remain once it is unpinned.
"""

from __future__ import annotations

import random
from pathlib import Path

import pytest

from boreal.errors import BelowLogStart
from boreal.types import Lsn, VolumeId
from storage_node.index.page_images import is_needed
from tests.support.storage_node.history import History, State, make_history
from tests.support.storage_node.history_kit import (
    append_history,
    background_idle,
    differences,
    history_volume,
    open_history,
)
from tests.support.storage_node.page_volume_kit import Indexed, running
from tests.support.waiting import TIMEOUT_S


def test_which_images_points_need() -> None:
    """By the definition: the newest at or below a point."""
    chance = random.Random(3)
    for _ in range(2000):
        lsns = sorted(chance.sample(range(40), chance.randrange(1, 6)))
        branch_points = sorted(chance.sample(range(40), chance.randrange(4)))
        newest = {max((v for v in lsns if v <= p), default=None) for p in branch_points}
        for lsn, until in zip(lsns, (*lsns[1:], 99), strict=True):
            assert is_needed(lsn, until, branch_points) == (lsn in newest)


async def collect(parts: Indexed, upto: Lsn) -> None:
    parts.segment.shared.gc_horizon = upto
    async with running(parts) as ingest:
        await ingest.wait_for(parts.segment.state.scl, TIMEOUT_S)
        await background_idle(parts)


def check(parts: Indexed, history: History, kept: list[State]) -> None:
    for state in history.states:
        if state in kept or parts.index.lowest <= state.lsn <= parts.segment.state.scl:
            assert differences(parts, state) == [], f"at {state.lsn:X}"


@pytest.mark.parametrize(
    "seed", [0, 1, *(pytest.param(seed, marks=pytest.mark.long) for seed in range(2, 6))]
)
async def test_kept_states_stay_while_all_else_is_collected(tmp_path: Path, seed: int) -> None:
    history = make_history(100 + seed, 900 * 1024, states=30)
    middle = history.states[len(history.states) // 2].lsn
    parts = history_volume(tmp_path, history, end=middle)
    chance = random.Random(seed)
    kept = chance.sample(history.states[1:12], 3)
    for number, state in enumerate(kept):
        await parts.index.pin_branch_point(VolumeId(f"branch-{number}"), state.lsn)
    await collect(parts, middle)
    check(parts, history, kept)

    # Another one, and the next process: some points are behind by now, some are still to come.
    later = chance.choice([state for state in history.states if parts.index.lowest < state.lsn])
    kept.append(later)
    await parts.index.pin_branch_point(VolumeId("branch-9"), later.lsn)
    await parts.index.pin_branch_point(VolumeId("branch-10"), kept[0].lsn)  # that state is there
    with pytest.raises(BelowLogStart):
        await parts.index.pin_branch_point(VolumeId("branch-11"), Lsn(kept[0].lsn - 8))
    parts.index.close()
    parts.store.close()
    append_history(parts.segment, history, history.wal.end)
    parts = open_history(parts.segment)
    await collect(parts, history.wal.end)
    check(parts, history, kept)
    parts.close()


async def test_what_was_kept_goes_once_it_is_unpinned(tmp_path: Path) -> None:
    history = make_history(11, 900 * 1024)
    plain = history_volume(tmp_path / "plain", history)
    await collect(plain, history.wal.end)
    middle = history.states[len(history.states) // 2]
    parts = history_volume(tmp_path / "kept", history, end=middle.lsn)
    for number, state in enumerate(history.states[1:20:3]):
        await parts.index.pin_branch_point(VolumeId(f"branch-{number}"), state.lsn)
    await collect(parts, middle.lsn)
    assert parts.index.image_count > plain.index.image_count
    for branch in list(parts.index.branch_points):
        await parts.index.unpin_branch_point(branch)
    append_history(parts.segment, history, history.wal.end)
    await collect(parts, history.wal.end)
    check(parts, history, [])
    assert parts.index.image_count <= 1.2 * plain.index.image_count
    plain.close()
    parts.close()
