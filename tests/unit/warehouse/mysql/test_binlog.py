"""The decoder never misreads: what it cannot decode is copied again, or loses the position.

The events are built here, also those that no session of Boreal can cause, and then mutated.
tests/e2e/zero_etl/test_mysql_source.py compares the values with a real server's.
"""

from __future__ import annotations

import random
import struct
import zlib
from collections import deque
from contextlib import suppress
from itertools import pairwise

import pytest

from warehouse.errors import PositionLost
from warehouse.model import Change, Column, Commit, Defined, Kind, Table, Truncated
from warehouse.sources.mysql.binlog import Decoder
from warehouse.sources.mysql.catalog import Name
from warehouse.sources.mysql.charsets import Charsets
from warehouse.sources.mysql.positions import binlog_of, offset_of
from warehouse.sources.mysql.tables import Tables
from warehouse.sources.mysql.wire import Packets, values_of

CHARSETS = Charsets(by_collation={255: "utf8mb4", 13: "sjis"}, single_byte={})
NAME = Name("d", "t")
TABLE = Table(
    id=NAME.id,
    schema="d",
    name="t",
    columns=(
        Column(id=1, name="k", kind=Kind.INTEGER),
        Column(id=2, name="v", kind=Kind.TEXT),
        Column(id=3, name="j", kind=Kind.JSON),
        Column(id=4, name="t", kind=Kind.INTERVAL),
        Column(id=5, name="n", kind=Kind.DECIMAL, precision=4, scale=2),
    ),
    key=(0,),
)
START = offset_of("binlog.000007", 0)
COPIED_AGAIN = [Defined(table=TABLE, keeps_rows=False)]


def counted(data):
    return bytes([len(data)]) + data


def table_map(names=b"\1k\1v\1j\1t\1n"):
    columns = counted(bytes([3, 15, 245, 19, 246])) + counted(bytes([9, 0, 4, 2, 4, 2])) + b"\0"
    fields = b"\1\1\0" + b"\2\3\xfc\xff\0" + b"\4" + counted(names) + b"\x08\1\0"
    return 19, bytes(8) + b"\1d\0\1t\0" + columns + fields


def insert(kind=30, present=0b11111, text=b"a"):
    document = b"\2\2\0\x0c\0\5\7\0\x0c\x0a\0\1x"
    row = struct.pack("<xi", -1) + counted(text) + struct.pack("<I", len(document)) + document
    return kind, bytes(8) + bytes([2, 0, 5, present]) + row + b"\x7f\xff\xff\xce" + b"\x81\x32"


def query(sql, collation=255):
    variables = b"\1" + bytes(8) + b"\6\3std" + struct.pack("<BHxxxx", 4, collation)
    return 2, struct.pack("<8xB2xH", 1, len(variables)) + variables + b"d\0" + sql


def dump(*events):
    """The packets of a binlog with one transaction."""
    length = 23 + 52 + sum(23 + len(body) for _, body in events)
    gtid = bytes(42) + (5_000_000).to_bytes(7, "little") + struct.pack("<BH", 252, length)
    at, packets = 4, []
    for kind, body in [(4, struct.pack("<Q", 4) + b"binlog.000007"), (33, gtid), *events]:
        at += 23 + len(body) if packets else 0
        event = struct.pack("<4xB4xII2x", kind, 23 + len(body), at) + body
        packets.append(b"\0" + event + struct.pack("<I", zlib.crc32(event)))
    return packets


def decoded(packets, folding=None):
    """The events before the commit."""
    decoder = Decoder(START, Tables([TABLE], lambda *_: True, CHARSETS, folding), CHARSETS)
    events = decoder.decode(deque(packets), 0)
    if decoder.awaits_definitions:
        events += decoder.redefine({NAME: TABLE}, START)
    assert events.pop() == Commit(offset=START + 4 + sum(len(p) - 1 for p in packets[1:]), unix_s=5)
    return events


@pytest.mark.parametrize(
    ("statement", "events"),
    [
        (b"TRUNCATE D.T", [Truncated(NAME.id)]),
        (b"ALTER TABLE D.T DROP v", COPIED_AGAIN),
        (b"DROP DATABASE D", COPIED_AGAIN),
    ],
)
def test_names_in_statements_ignore_case_only_if_the_source_does(statement, events):
    assert decoded(dump(query(statement))) == []
    assert decoded(dump(query(statement)), str.maketrans("DT", "dt")) == events


def test_a_row_is_decoded():
    assert decoded(dump(query(b"BEGIN"), table_map(), insert(), (16, bytes(8)))) == [
        Change(NAME.id, None, ["-1", "a", '[7, "x"]', "-00:00:00.50", "1.50"])
    ]


@pytest.mark.parametrize(
    "events",
    [
        pytest.param([table_map(), insert(present=0b1111)], id="a minimal row image"),
        pytest.param([table_map(), insert(kind=39)], id="a partial JSON update"),
        pytest.param([table_map(), insert(text=b"\xff")], id="invalid text"),
        pytest.param([table_map(b"\1k\1w\1j\1t\1n"), insert()], id="another definition"),
        pytest.param([(40, b"zstd")], id="a compressed transaction"),
        pytest.param([query(b"delete from t")], id="a statement in place of rows"),
        pytest.param([query(b"drop table \x95\x5c", 13)], id="an unsupported character set"),
        pytest.param([query(b"XA COMMIT X'78',X'',1")], id="an unknown XA transaction"),
        pytest.param([table_map(), query(b"ROLLBACK TO `s`")], id="a logged rollback"),
    ],
)
def test_what_cannot_be_decoded_is_copied_again(events):
    assert decoded(dump(*events)) == COPIED_AGAIN


def test_a_damaged_or_missing_event_loses_the_position():
    rotate, gtid, described, rows = dump(table_map(), insert())
    for packets in ([rotate, gtid, rows], [rotate, gtid, described, rows[:-5] + b"!" + rows[-4:]]):
        with pytest.raises(PositionLost, match="binlog number 7 "):
            decoded(packets)


@pytest.mark.parametrize("rounds", [1000, pytest.param(20_000, marks=pytest.mark.long)])
def test_mutated_events_raise_nothing_else(rounds):
    pick = random.Random(43)
    for _ in range(rounds):
        events = [query(b"BEGIN"), table_map(), insert(pick.choice([30, 31, 32]))]
        index = pick.randrange(3)
        kind, body = events[index][0], bytearray(events[index][1])
        for _ in range(pick.randint(1, 3)):
            at = pick.randrange(len(body))
            body[at : at + pick.choice([1, 1, 1, 0, 2])] = [pick.randrange(pick.choice([20, 256]))]
        events[index] = kind, bytes(body)
        with suppress(PositionLost):
            decoded(dump(*events))


def test_offsets_are_ordered_across_binlogs():
    early, late = offset_of("binlog.999999", 5 * 2**30), offset_of("binlog.1000000", 4)
    assert early < late
    assert [binlog_of(each, "binlog") for each in (early, late)] == [
        "binlog.999999",
        "binlog.1000000",
    ]


def test_messages_are_found_however_they_arrive():
    longest = b"\xff\xff\xff\0" + bytes(2**24 - 1)
    sent = b"\1\0\0\0a" + longest + b"\0\0\0\1" + longest + b"\1\0\0\1b"
    packets, cuts = Packets(), [0, 2, 6, 99, 2**24 + 9, len(sent) - 1, len(sent)]
    found = [each for a, b in pairwise(cuts) for each in packets.feed(sent[a:b])]
    assert found == [b"a", longest[4:], longest[4:] + b"b"]


def test_the_values_of_rows():
    long = b"x" * 251
    assert values_of([b"\1a\xfb", b"\0\xfc\xfb\0" + long]) == [b"a", None, b"", long]
