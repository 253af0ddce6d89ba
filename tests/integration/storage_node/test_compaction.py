"""Goal: while the WAL grows, pages far behind their last image get one, come what may.

Method: a volume whose log is never quiet; its background work is done by hand.
"""

from __future__ import annotations

import asyncio
import errno
from pathlib import Path
from typing import Any

import pytest

from boreal.types import BlockNumber, Fork, PageKey, RelationFork
from storage_node.index.entries import page_key, page_of_key
from storage_node.pages.compaction import BUSY_HITS
from storage_node.pages.image_builder import PAGES_PER_BATCH
from tests.support.storage_node.history import make_history
from tests.support.storage_node.history_kit import CHAIN_RECORDS, differences, history_volume
from tests.support.storage_node.page_volume_kit import Indexed, running
from tests.support.waiting import TIMEOUT_S


def _far_behind(parts: Indexed) -> list[bytes]:
    """Pages with more than a chain of records."""
    found = []
    with parts.index.view() as view:
        for fork, blocks in view.relations(view.indexed).items():
            for block in range(blocks):
                page = PageKey(fork, BlockNumber(block))
                if len(view.entries(page, 0, view.indexed)) > CHAIN_RECORDS:
                    found.append(page_key(page))
    return found


async def test_pages_left_out_by_a_full_disk_come_up_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    history = make_history(31, 60 * 1024, calm=True)
    parts = history_volume(tmp_path, history, quiet_s=1e9)
    async with running(parts) as ingest:
        await ingest.wait_for(history.wal.end, TIMEOUT_S)
    monkeypatch.setattr("storage_node.pages.compaction.IMAGES_PER_COMMIT", 1)
    compaction = parts.compaction
    pages = _far_behind(parts)
    assert len(pages) > 1

    async def full(*_: Any) -> None:
        raise OSError(errno.ENOSPC, "the disk is full")

    with monkeypatch.context() as patched:
        patched.setattr(parts.index, "store", full)
        compaction._add_candidates(pages * BUSY_HITS)
        with pytest.raises(OSError, match="full"):
            await compaction._shorten_chains()
    assert parts.index.image_count == 0
    compaction._add_candidates(pages * BUSY_HITS)
    await compaction._shorten_chains()
    with parts.index.view() as view:
        for key in pages:
            assert (
                parts.materializer.chain(view, page_of_key(key), view.indexed, cached=False).length
                == 0
            )
    assert differences(parts, history.states[-1]) == []
    parts.close()


async def test_reads_get_between_checks_that_find_nothing_to_do(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """There may be 100,000 of them, after a table was loaded and dropped."""
    monkeypatch.setattr("storage_node.pages.throttle.SLICE_S", 0.0)
    parts = history_volume(tmp_path, make_history(31, 8 * 1024, calm=True), quiet_s=1e9)
    gone = RelationFork(1663, 5, 999_999, Fork.MAIN)
    compaction = parts.compaction
    compaction._add_candidates(
        [page_key(PageKey(gone, BlockNumber(n))) for n in range(PAGES_PER_BATCH + 8)] * BUSY_HITS
    )
    shortening = asyncio.create_task(compaction._shorten_chains())
    await asyncio.sleep(0)
    assert len(compaction._candidates) == 8
    await shortening
    assert not compaction._candidates
    parts.close()
