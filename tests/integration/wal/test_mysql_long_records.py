"""Goal: C applies records as long as a BLOB's mini-transaction, and declines far longer ones."""

import random

import pytest

from boreal.engines.mysql import items
from boreal.engines.mysql.engine import ENGINE
from boreal.engines.native_redo import SegmentFiles
from boreal.types import PageKey
from tests.support.storage_node.mysql_history import MysqlHistory


@pytest.mark.parametrize(("size_bytes", "applied"), [(90_000, 1), (131_000, 1), (131_072, 0)])
def test_a_long_record(tmp_path, size_bytes, applied):
    history, data = MysqlHistory(1, 10), random.Random(1).randbytes(size_bytes)
    state = history.snapshots[0].state
    framer = items.Framer(state.end, state.last_record, 1)
    wal = framer.commit(0) + framer.record(items.bytes_item(7, 0, data))
    *_, record = ENGINE.log.decoder(state.end).feed(wal)
    page, key = bytearray(items.PAGE_BYTES), PageKey(items.fork_of(7, items.NO_SPACE), 4)
    with (tmp_path / "segment").open("w+b", buffering=0) as segment:
        segment.seek(state.end - history.start)
        segment.write(wal)
        run = ENGINE.redo.batch(lambda _: SegmentFiles(history.start, segment.fileno()))
        assert run(page, key, [record.start], record.end)[0] == applied
    assert page == (data[4 * len(page) : 5 * len(page)] if applied else bytes(len(page)))
