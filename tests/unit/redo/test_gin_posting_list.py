"""Goal: posting lists get more rows exactly as PostgreSQL's do, and damaged ones are refused.

Method: lists whose bytes follow from ginpostinglist.c's comment; then lists at random, built in one
go and row by row. (That PostgreSQL has the same bytes is test_oracle.py's.)
"""

from __future__ import annotations

import random
import struct

import pytest

from boreal.engines.postgres.redo.gin_posting_list import add_rows, segment_end
from boreal.engines.postgres.redo.items import RedoMismatch


def _tids(*rows: tuple[int, int]) -> bytes:
    """ItemPointers."""
    return b"".join(struct.pack("<HHH", block >> 16, block & 0xFFFF, item) for block, item in rows)


def _segment(first: tuple[int, int], distances: bytes) -> bytes:
    padding = bytes(len(distances) % 2)
    return _tids(first) + struct.pack("<H", len(distances)) + distances + padding


def test_a_row_in_front_between_and_behind() -> None:
    segment = _segment((5, 9), b"\x05")  # (5, 9) and (5, 14)
    assert add_rows(segment, _tids((5, 1))) == _segment((5, 1), b"\x08\x05")
    assert add_rows(segment, _tids((5, 10))) == _segment((5, 9), b"\x01\x04")
    # 2037 more: 2048 from block to block, less the 11 items between 14 and 3
    assert add_rows(segment, _tids((6, 3))) == _segment((5, 9), b"\x05\xf5\x0f")


def test_the_longest_distance() -> None:
    last = (0xFFFFFFFE, 291)
    segment = add_rows(_segment((0, 1), b""), _tids(last))
    assert segment == _segment((0, 1), b"\xa2\xe2\xff\xff\xff\xff\x01")
    assert add_rows(segment, _tids((0, 2), (0, 3))) == _segment(
        (0, 1), b"\x01\x01\xa0\xe2\xff\xff\xff\xff\x01"
    )


@pytest.mark.parametrize("seed", range(20))
def test_rows_may_come_in_any_order(seed: int) -> None:
    choose = random.Random(seed)
    blocks = choose.choice((3, 500, 1 << 32))
    rows = sorted({(choose.randrange(blocks), choose.randint(1, 291)) for _ in range(90)})
    first, *rest = rows
    whole = add_rows(_segment(first, b""), _tids(*rest))
    choose.shuffle(rows)
    grown = _segment(rows[0], b"")
    for row in rows[1:]:
        grown = add_rows(grown, _tids(row))
    assert grown == whole
    assert segment_end(whole + b"more", 0) == len(whole)


def test_a_row_that_is_there_already_is_refused() -> None:
    for row in ((5, 9), (5, 14)):
        with pytest.raises(RedoMismatch):
            add_rows(_segment((5, 9), b"\x05"), _tids(row))


def test_damaged_lists_are_refused() -> None:
    with pytest.raises(RedoMismatch):
        add_rows(_segment((5, 9), b"\x05\x85"), _tids((6, 1)))
    segment = _segment((5, 9), b"\x05\x06\x07")
    for length in range(len(segment)):
        with pytest.raises(RedoMismatch):
            segment_end(segment[:length], 0)
