"""Goal: the C scanner finds the same block references as the full decoder.

Method: real WAL with nearly every kind of record is read both ways, in chunks of many sizes; then
WAL with damage in a record that the scanner would handle.
"""

from __future__ import annotations

import random
import struct

import pytest

from boreal.engines.interface import NO_BLOCK, SCANNED_PAGE, EntryKind, ScanBatch
from boreal.engines.postgres.native.scanner import scanner
from boreal.engines.postgres.pages.visibility import HEAP_BLOCKS_PER_PAGE, VALID_BITS
from boreal.engines.postgres.wal import (
    HeapInfo,
    Rmgr,
    VisibilityCleared,
    WalDecoder,
    WalRecord,
    effects,
)
from boreal.engines.postgres.wal.block_refs import (
    SCANNED_REFERENCE,
    BlockRefDecoder,
)
from boreal.engines.postgres.wal.effects import RelationCreated
from boreal.engines.postgres.wal.rmgr import XACT_HAS_INFO, Heap2Info
from boreal.errors import CorruptWal
from boreal.types import Lsn
from tests.support.exercised import ExercisedLog, exercised_log
from tests.support.wal_builder import WalBuilder, body

Name = tuple[int, ...]
ORIGIN, TOPLEVEL_XID = b"\xfd\1\0", b"\xfc\7\0\0\0"


class Collected:
    """What records do to pages, whether they are plain or were taken apart."""

    def __init__(self) -> None:
        self.references: list[tuple[int, Name, int]] = []
        """Start, page, whether it is built anew."""
        self.clears: list[tuple[int, Name, int, int]] = []
        """Start, the map's page, heap block, bits."""
        self.firsts: dict[Name, int] = {}
        """The end of each page's first record."""
        self.sizes: dict[Name, list[tuple[int, int]]] = {}
        """How each fork grew: end of the record, blocks."""

    def __call__(self, found: ScanBatch) -> None:
        pages = list(SCANNED_PAGE.iter_unpack(found.pages))
        assert len({page[:5] for page in pages}) == len(pages)
        for page in pages:
            self.firsts.setdefault(page[:5], page[6])
        for page in SCANNED_PAGE.iter_unpack(found.extensions):
            self._reach(page[:5], page[6])
        for entry, place, cleared in SCANNED_REFERENCE.iter_unpack(found.references):
            name = pages[place][:5]
            if entry & 7 == EntryKind.MAP_CLEAR:
                heap_block = name[4] * HEAP_BLOCKS_PER_PAGE + cleared // 4
                self.clears.append((entry & ~7, name, heap_block, cleared % 4))
            else:
                self.references.append((entry & ~7, name, entry & 7 == EntryKind.BASE))

    def parsed(self, record: WalRecord) -> None:
        for effect in dict.fromkeys(effects(record)):
            if isinstance(effect, VisibilityCleared):
                name = (*effect.page.relation, effect.page.block)
                self.firsts.setdefault(name, record.end)
                self.clears.append((record.start, name, effect.heap_block, effect.bits))
            elif isinstance(effect, RelationCreated):
                self._reach((*effect.relation, NO_BLOCK), record.end)
        for block in record.blocks:
            name = (*block.page.relation, block.page.block)
            self.firsts.setdefault(name, record.end)
            self._reach(name, record.end)
            self.references.append((record.start, name, block.will_init or block.apply_image))

    def _reach(self, name: Name, end: int) -> None:
        sizes = self.sizes.setdefault(name[:4], [(0, -1)])
        if (blocks := (name[4] + 1) % 2**32) > sizes[-1][1]:
            sizes.append((end, blocks))


@pytest.fixture(scope="module")
def log() -> ExercisedLog:
    return exercised_log()


def _read(data: bytes, start: Lsn, *, chunk: int) -> tuple[Collected, list[WalRecord]]:
    collected = Collected()
    decoder = BlockRefDecoder(start, collected, scanner())
    parsed: list[WalRecord] = []
    for at in range(0, len(data), chunk):
        for record in decoder.feed(data[at : at + chunk]):
            assert decoder.position <= record.start
            parsed.append(record)
            collected.parsed(record)
    return collected, parsed


@pytest.mark.parametrize("chunk", [1000, pytest.param(32_768, marks=pytest.mark.long), 1 << 30])
def test_both_ways_agree(log: ExercisedLog, chunk: int) -> None:
    collected, parsed = _read(log.data[: log.end - log.start], log.start, chunk=chunk)
    expected = Collected()
    for record in log.records:
        expected.parsed(record)
    assert vars(collected) == vars(expected)
    starts = {record.start for record in parsed}
    plain = [record for record in log.records if record.start not in starts]
    assert len(plain) > 5_000
    methods = {Rmgr.BTREE, Rmgr.HASH, Rmgr.GIN, Rmgr.GIST, Rmgr.SPGIST, Rmgr.BRIN, Rmgr.GENERIC}
    assert methods <= {record.rmgr for record in plain}
    assert any(block.apply_image for record in plain for block in record.blocks)
    assert {type(x) for each in plain for x in effects(each)} == {
        VisibilityCleared,
        RelationCreated,
    }
    assert sum(start not in starts for start, *_ in collected.clears) > 10
    assert sum(built for start, _, built in collected.references if start not in starts) > 10
    assert sum(name[3] != 0 for start, name, _ in collected.references if start not in starts) > 10


def test_its_position_is_the_last_records_end(log: ExercisedLog) -> None:
    ends = [record.end for record in log.records]
    chance = random.Random(1)
    decoder = BlockRefDecoder(log.start, Collected(), scanner())
    at, number = 0, 0
    while at < 2_000_000:
        step = chance.randrange(1, 20_000)
        for _ in decoder.feed(log.data[at : at + step]):
            pass
        at += step
        while number < len(ends) and ends[number] <= log.start + at:
            number += 1
        assert decoder.position in {ends[number - 1], ends[number - 2]}


def _insert(block: int, flags: int = 0) -> tuple[bytes, bytes]:
    """Main data and block headers of a heap insertion without data."""
    return struct.pack("<HB", 1, flags), struct.pack("<BBHIIII", 0, 0, 0, 1663, 5, 9, block)


def _small_log() -> WalBuilder:
    wal = WalBuilder()
    for number in range(300):
        wal.add(Rmgr.HEAP, HeapInfo.INSERT, body(*_insert(number % 7)))
    return wal


def test_a_flipped_bit_anywhere_is_found_where_the_decoder_finds_it() -> None:
    wal = _small_log()
    chance = random.Random(2)
    for _ in range(200):
        damaged = bytearray(wal.data)
        damaged[chance.randrange(len(damaged))] ^= 1 << chance.randrange(8)
        outcomes = []
        for decoder in (WalDecoder(wal.start), BlockRefDecoder(wal.start, Collected(), scanner())):
            lsn = -1
            try:
                for _record in decoder.feed(bytes(damaged)):
                    pass
            except CorruptWal as error:
                lsn = error.details["lsn"]
            outcomes.append((lsn, decoder.position))
        assert outcomes[0] == outcomes[1]


def test_it_does_not_get_past_an_error() -> None:
    wal = _small_log()
    wal.data[4000] ^= 1
    collected = Collected()
    decoder = BlockRefDecoder(wal.start, collected, scanner())
    for _ in range(2):
        with pytest.raises(CorruptWal):
            list(decoder.feed(bytes(wal.data)))
    assert decoder.position <= wal.start + 4000


@pytest.mark.parametrize("flags", [0, 1, 2, 3])
def test_an_insertion_clears_by_its_first_flag_only(flags: int) -> None:
    wal = WalBuilder()
    wal.add(Rmgr.XLOG, 0x20, body(bytes(8)))  # the first record is always parsed
    start, _ = wal.add(Rmgr.HEAP, HeapInfo.INSERT, body(*_insert(4, flags)))
    collected, parsed = _read(bytes(wal.data), wal.start, chunk=8192)
    assert len(parsed) == 1
    cleared = [(int(start), (1663, 5, 9, 2, 0), 4, VALID_BITS)]
    assert collected.clears == (cleared if flags & 1 else [])


@pytest.mark.parametrize("parts", [b"", ORIGIN, TOPLEVEL_XID, ORIGIN + TOPLEVEL_XID])
def test_what_logical_wal_adds_is_scanned(parts: bytes) -> None:
    """DDL, savepoints, subscriptions and REPLICA IDENTITY FULL write these for every row."""
    wal, (data, headers) = WalBuilder(), _insert(4)
    wal.add(Rmgr.XLOG, 0x20, body(bytes(8)))
    wal.add(Rmgr.HEAP2, Heap2Info.NEW_CID, body(bytes(34), parts))
    wal.add(Rmgr.HEAP, HeapInfo.INSERT, body(data, headers + parts))
    wal.add(Rmgr.HEAP, HeapInfo.DELETE, body(bytes(400), headers + parts))
    wal.add(Rmgr.XACT, XACT_HAS_INFO, body(bytes(20), parts))
    collected, parsed = _read(bytes(wal.data), wal.start, chunk=8192)
    assert (len(parsed), len(collected.references)) == (1, 2)
