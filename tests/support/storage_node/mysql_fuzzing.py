"""Feeds damaged records with valid CRCs to the C code that reads a MySQL volume's WAL."""

from __future__ import annotations

import ctypes
import random
import tempfile
from contextlib import suppress

from boreal.engines.interface import EntryKind
from boreal.engines.mysql import items
from boreal.engines.mysql.engine import ENGINE
from boreal.engines.mysql.volume_state import Replayer
from boreal.engines.native_redo import SegmentFiles
from boreal.errors import BorealError
from boreal.system import libraries
from boreal.types import PageKey
from storage_node.index.layer import OpenLayer
from storage_node.index.page_table import LISTED
from tests.support.storage_node.mysql_history import MysqlHistory, auto_increment


def fuzz(library: ctypes.CDLL, seed: int, rounds: int) -> None:
    """Also checks that the scanner and the decoder agree, and so do both ways of applying redo."""
    load = libraries.load
    libraries.load = lambda name: library if name == "boreal_innodb" else load(name)
    history, chance = MysqlHistory(seed, 200), random.Random(seed)
    records = ENGINE.log.decoder(history.start).feed(bytes(history.wal))
    corpus = [r.raw[26 if r.raw[24] == 255 else 29 :] for r in records if r.raw[17] == 128]
    corpus += [items.redo_item(0, auto_increment(n, n % 2, 300 * n) * 3) for n in range(20)]
    state, valid = history.snapshots[0].state, 0
    with tempfile.TemporaryFile(buffering=0) as segment:
        for _ in range(rounds):
            framer = items.Framer(state.end, state.last_record, 1)
            wal = framer.commit(0) + framer.record(_damaged(chance.choice(corpus), chance))
            with suppress(BorealError):
                Replayer(state).feed(wal)
            scanned, decoded = _indexed(state.end, wal, scan=True), _indexed(state.end, wal)
            assert scanned == decoded
            if decoded:
                valid += 1
                segment.seek(state.end - history.start)
                segment.write(wal)
                _apply(list(ENGINE.log.decoder(state.end).feed(wal))[-1], history.start, segment)
    assert rounds // 10 < valid < rounds * 9 // 10


def _damaged(data, chance):
    data = bytearray(data)
    for _ in range(chance.randint(1, 3)):
        at = chance.randrange(min(len(data), chance.choice((30, 300, 100_000))))
        data[at] = chance.choice((0, 0xFF, data[at] ^ 1 << chance.randrange(8)))
    return bytes(data if chance.random() < 0.9 else data[: chance.randrange(len(data))])


def _indexed(start, wal, *, scan=False):
    layer = OpenLayer(start, lambda *_: 8, log_bytes=1 << 30, hot_at=1 << 20)
    decoder = ENGINE.log.index_decoder(start, layer.take) if scan else ENGINE.log.decoder(start)
    try:
        for record in decoder.feed(wal):
            ENGINE.redo.index(record, layer)
    except BorealError:
        return None
    sizes = {fork: changes[-1] for fork, changes in layer.metadata.sizes.items()}
    return list(LISTED.iter_unpack(layer.pages.listed())), layer.pages.entry_count, sizes


def _apply(record, start, segment):
    run = ENGINE.redo.batch(lambda _: SegmentFiles(start, segment.fileno()))
    for tablespace, relation, block, _ in record.blocks[:3]:
        key = PageKey(items.fork_of(0, 0)._replace(tablespace=tablespace, relation=relation), block)
        one, other = bytearray(items.PAGE_BYTES), bytearray(items.PAGE_BYTES)
        with suppress(BorealError):
            ENGINE.redo.apply(one, key, record, EntryKind.CHANGE)
        if run(other, key, [record.start], record.end)[0]:
            assert one == other
