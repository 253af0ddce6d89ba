"""Goal: the C scanner never misreads WAL, and is memory-safe.

Method: random records with valid CRCs and links, most of them nearly plain, must give each page the
same records with and without the scanner. Then garbage, also under AddressSanitizer.
"""

from __future__ import annotations

import ctypes
import random
import struct

import pytest

from boreal.engines.interface import SCANNED_PAGE
from boreal.engines.postgres.native.scanner import NativeScanner, scanner
from boreal.engines.postgres.wal import Rmgr, XlogInfo
from boreal.engines.postgres.wal.block_refs import (
    SCANNED_REFERENCE,
    BlockRefDecoder,
    Scanner,
)
from boreal.engines.postgres.wal.rmgr import SmgrInfo
from boreal.errors import CorruptWal, IngestStopped
from boreal.types import Lsn
from tests.integration.wal.test_block_refs import ORIGIN, TOPLEVEL_XID, Collected
from tests.support.sanitized import run_sanitized
from tests.support.wal_builder import WalBuilder, body

RMGRS = (Rmgr.HEAP, Rmgr.HEAP, Rmgr.HEAP2, Rmgr.BTREE, Rmgr.GIN, Rmgr.GIST, Rmgr.CLOG, Rmgr.XACT)
_BLOCKLESS = (Rmgr.CLOG, Rmgr.XACT)


def payload(chance: random.Random, rmgr: Rmgr) -> bytes:
    """Blocks with any flags and data, where the manager has blocks; rarely cut short."""
    headers, data = b"", b""
    for number in range(0 if rmgr in _BLOCKLESS else chance.choice((0, 1, 1, 1, 2, 2, 3))):
        flags = chance.choice((0, 0, 0, 0x20, 0x20, 0x40, 0x60, 0x80, 0xA0, 1, 2))
        if number == 0:
            flags &= 0x7F
        piece = chance.randbytes(chance.randrange(60)) if flags & 0x20 else b""
        headers += struct.pack("<BBH", number, flags, len(piece))
        if not flags & 0x80:
            headers += struct.pack("<III", 1663, 5, chance.randrange(9, 12))
        headers += struct.pack("<I", chance.randrange(20))
        data += piece
    headers += chance.choice((b"", b"", ORIGIN, TOPLEVEL_XID, ORIGIN + TOPLEVEL_XID))
    main = chance.randbytes(chance.choice((14, 20, 40, 40, 300, 9000, 20_000)))
    whole = body(b"" if rmgr is Rmgr.GENERIC else main, headers, data)
    return whole if chance.random() < 0.998 else whole[: chance.randrange(len(whole) + 1)]


def image_payload(chance: random.Random) -> bytes:
    """One full-page image; rarely of another fork, or with an impossible hole or other flags."""
    length, hole_at, info = chance.choice(((8192, 0, 2), (300, 40, 3), (300, 300, 3)))
    if chance.random() < 0.1:
        hole_at, info = chance.choice((0, 40, 301)), chance.choice((0, 1, 2, 3, 6))
    flags = 0x10 | chance.choice((0, 0, 0, 1, 2))
    head = struct.pack("<BBHHHB", 0, flags, 0, length, hole_at, info)
    return head + struct.pack("<IIII", 1663, 5, 9, chance.randrange(40)) + bytes(length)


def random_log(chance: random.Random) -> WalBuilder:
    wal = WalBuilder()
    for _ in range(chance.randrange(20, 600)):
        if chance.random() < 0.03:
            wal.add(Rmgr.XLOG, XlogInfo.FPI, image_payload(chance))
        if chance.random() < 0.05:
            fork = 1663, 5, chance.randrange(9, 15), chance.choice((0, 0, 2, 3))
            wal.add(Rmgr.SMGR, SmgrInfo.CREATE, body(struct.pack("<4I", *fork)))
        rmgr = chance.choice((*RMGRS, Rmgr.SEQ, Rmgr.HASH, Rmgr.GENERIC))
        wal.add(rmgr, chance.randrange(0, 256, 16), payload(chance, rmgr))
    return wal


def read(data: bytes, start: Lsn, by: Scanner | None, chunk: int) -> tuple[object, ...]:
    """What was noted and what is handed out, brought together; where it ended, and why."""
    collected = Collected()
    decoder = BlockRefDecoder(start, collected, by)
    why = ""
    try:
        for at in range(0, len(data), chunk):
            for record in decoder.feed(data[at : at + chunk]):
                collected.parsed(record)
    except (CorruptWal, IngestStopped) as error:
        why = error.message
    return vars(collected), decoder.position, why


@pytest.mark.parametrize("seed", range(40))
def test_with_the_scanner_and_without_it_is_the_same(seed: int) -> None:
    chance = random.Random(seed)
    wal = random_log(chance)
    data, chunk = bytes(wal.data), chance.choice((700, 8192, 100_000))
    assert read(data, wal.start, scanner(), chunk) == read(data, wal.start, None, chunk)


def scan_garbage(library: ctypes.CDLL, seed: int, rounds: int) -> None:
    """Logs with damage, and kinds of records that are not what they are taken for."""
    chance = random.Random(seed)
    by = NativeScanner(library)
    kinds = bytes(chance.randrange(20) for _ in range(4096))
    for _ in range(rounds):
        wal = random_log(chance)
        data = wal.data[: chance.randrange(len(wal.data))]
        for _ in range(chance.randrange(4)):
            data[chance.randrange(len(data))] = chance.randrange(256)
        found = by.scan(kinds, bytes(data), 40, Lsn(wal.start + 40), Lsn(0), 1)
        assert 40 <= found.offset <= len(data)
        places = {place for _, place, _ in SCANNED_REFERENCE.iter_unpack(found.references)}
        assert places == set(range(len(found.pages) // SCANNED_PAGE.size))


@pytest.mark.parametrize("rounds", [30, pytest.param(500, marks=pytest.mark.long)])
def test_garbage_is_survived_under_address_sanitizer(rounds: int) -> None:
    run_sanitized(
        "boreal_native",
        "from tests.integration.wal.test_block_refs_at_random import scan_garbage\n"
        f"scan_garbage(library, 2, {rounds})",
    )
