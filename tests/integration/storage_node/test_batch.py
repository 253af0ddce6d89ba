"""Goal: pages that are materialized in a batch equal those that are materialized one by one.

Method: seeded choices of blocks and LSNs, also inside records, are read and built both ways: in
random histories with a stand-in redo. test_materialize.py and test_mysql_volume.py do the same with
the engines' redo in C.
"""

from __future__ import annotations

import random

import pytest

from boreal import engines
from boreal.errors import DamagedIndex
from boreal.types import Lsn
from storage_node.pages.batch import PageBatch
from tests.support.storage_node.batch_kit import compare_batches
from tests.support.storage_node.history import make_history
from tests.support.storage_node.history_kit import background_idle, history_volume
from tests.support.storage_node.page_volume_kit import running
from tests.support.waiting import TIMEOUT_S, until_async


async def _indexed(tmp_path, history, *, collect):
    parts = history_volume(tmp_path, history, quiet_s=0 if collect else 1e9)
    if collect:
        parts.segment.shared.gc_horizon = history.states[-30].lsn
    async with running(parts) as ingest:
        await ingest.wait_for(history.wal.end, TIMEOUT_S)
        await until_async(lambda: bool(parts.index.layers))
        if collect:
            await background_idle(parts)
    return parts


@pytest.mark.parametrize("collect", [False, True])
async def test_random_histories(tmp_path, collect):
    history = make_history(41 + collect, 400 * 1024, states=200)
    parts = await _indexed(tmp_path, history, collect=collect)
    assert (parts.index.gc_cutoff > history.import_lsn) == collect
    ends = [state.lsn for state in history.states]
    assert await compare_batches(parts, random.Random(1), 100, ends) > 100
    parts.close()


async def test_records_of_a_wal_file_that_c_cannot_read_are_left_to_python(tmp_path):
    history = make_history(43, 150 * 1024, calm=True)
    parts = await _indexed(tmp_path, history, collect=False)
    parts.materializer.redo_run = engines.lookup().redo.batch(lambda _entries: None)
    assert await compare_batches(parts, random.Random(1), 5, [history.wal.end]) > 0
    parts.close()


async def test_a_damaged_layer_is_reported(tmp_path):
    history = make_history(43, 150 * 1024, calm=True)
    parts = await _indexed(tmp_path, history, collect=False)
    layer = parts.index.layers[0]
    fork = next(iter(history.imported))
    with layer.path.open("r+b") as file:
        file.seek(60)
        file.write(b"\xff")
    with parts.index.view() as view, pytest.raises(DamagedIndex, match=layer.path.name):
        PageBatch(view, fork, range(9), Lsn(layer.begin + 4096))
    parts.close()
