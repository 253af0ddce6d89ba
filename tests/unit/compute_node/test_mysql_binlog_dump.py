"""Goal: a secondary's reader gets each committed transaction once, in order, and no other.

Method: a model writer logs seeded binlogs, with crashes and rotations, into real WAL, which is read
in pieces cut anywhere. Damaged input must raise a typed error. Real binlogs and a real replica are
in tests/integration/compute_node/mysql_server/test_binlog_source.py.
"""

from __future__ import annotations

import asyncio
import io
import random
import struct
import tracemalloc
import zlib
from contextlib import closing, suppress
from tempfile import SpooledTemporaryFile

import aiomysql
import pymysql
import pytest

from boreal.engines.mysql import items
from boreal.engines.mysql.items import NO_SPACE, Framer, Kind
from boreal.engines.mysql.native.summary import Summarizer
from boreal.errors import BelowLogStart, CorruptData, MalformedRequest
from compute_node.engines.mysql.replication import binlog_dump, source_protocol
from compute_node.engines.mysql.replication.binlog_dump import (
    CHUNK_BYTES,
    EVENT_HEADER,
    MAGIC,
    BinlogDump,
    previous_gtids,
)
from compute_node.engines.mysql.replication.gtids import GtidSet
from compute_node.engines.mysql.replication.source_protocol import EventPackets, ReplicaConnection

SERVER = bytes(range(16))
SERVER_TEXT = "00010203-0405-0607-0809-0a0b0c0d0e0f"
START = 16 * 1024 * 1024
ROTATE, DESCRIPTION, ROWS, GTID, PREVIOUS = 4, 15, 30, 33, 35


def event(kind, body):
    data = EVENT_HEADER.pack(0, kind, 1, EVENT_HEADER.size + len(body) + 4, 0, 0) + body
    return data + struct.pack("<I", zlib.crc32(data))


def encoded(last):
    """The GTIDs 1 to `last`."""
    return struct.pack("<Q16sQQQ", 1, SERVER, 1, 1, last + 1) if last else bytes(8)


def header(last):
    description = bytearray(event(DESCRIPTION, bytes(99)))
    description[17] = 1  # in use, which the checksum ignores
    return MAGIC + description + event(PREVIOUS, encoded(last))


def gtid_event(number, rest_bytes, *, replicated=False):
    times = bytes(6) + (b"\x80" + bytes(7) if replicated else b"\0")
    fixed = struct.pack("<x16sq17x", SERVER, number) + times
    length = len(event(GTID, fixed + bytes(9))) + rest_bytes
    return event(GTID, fixed + struct.pack("<BQ", 254, length))


def transaction(number, *bodies, replicated=False):
    rest = b"".join(event(ROWS, body) for body in bodies)
    return gtid_event(number, len(rest), replicated=replicated) + rest


def events_of(stream):
    at = 0
    while at < len(stream):
        length = EVENT_HEADER.unpack_from(stream, at)[3]
        yield stream[at : at + length]
        at += length


def transactions_of(stream):
    return b"".join(each for each in events_of(stream) if each[4] not in {ROTATE, DESCRIPTION})


def cut(data, rng, longest):
    at = 0
    while at < len(data):
        length = rng.choice((1, 7, rng.randint(1, longest)))
        yield data[at : at + length]
        at += length


def new_dump(last=0):
    return BinlogDump(GtidSet.decode(encoded(last)), io.BytesIO())


class ModelWriter:
    def __init__(self, rng):
        self.rng, self.framer, self.wal = rng, Framer(START, 0, 1), bytearray()
        self.file = self.size = 0
        self.commits = []
        """Each transaction, with the end of the record that makes it whole."""
        self.open()

    def log(self, item):
        self.wal += self.framer.record(item)

    def append(self, data):
        for piece in cut(data, self.rng, 900):
            self.log(items.bytes_item(self.file, self.size, piece))
            self.size += len(piece)

    def open(self):
        while True:
            self.file, self.size = self.file + 2, 0
            self.log(items.name_item(self.file, f"binlog.{self.file:06}"))
            head = header(len(self.commits))
            if self.rng.random() < 0.8:
                return self.append(head)
            self.append(head[: self.rng.randrange(len(head))])  # it dies within the start

    def next_transaction(self):
        rng = self.rng
        bodies = (rng.randbytes(rng.choice((0, 30, 900))) for _ in range(rng.randint(1, 3)))
        return transaction(len(self.commits) + 1, *bodies, replicated=rng.random() < 0.3)

    def commit(self):
        self.append(whole := self.next_transaction())
        self.commits.append((self.framer.at, whole))

    def rotate(self):
        self.append(event(ROTATE, b"next"))
        self.log(items.bytes_item(self.file, 21, b"\0"))
        self.open()

    def crash(self):
        valid, whole = self.size, self.next_transaction()
        self.append(whole[: self.rng.randrange(len(whole))])
        self.log(items.size_item(self.file, NO_SPACE, valid))
        self.open()

    def write_another_file(self):
        names = ("binlog.index", "d/binlog.000001", "binlog.000001\n", "binlog." + "\u0661" * 6)
        self.log(items.name_item(self.file + 1, self.rng.choice(names)))
        self.log(items.bytes_item(self.file + 1, 0, header(0)))
        self.log(items.size_item(self.file + 1, NO_SPACE, 0))

    def run(self, steps):
        choices = (*[self.commit] * 5, self.rotate, self.crash, self.write_another_file)
        for _ in range(steps):
            self.rng.choice(choices)()
        return self


@pytest.mark.parametrize("seed", range(12))
def test_a_transaction_is_sent_once_a_wal_record_completes_it(seed, monkeypatch):
    monkeypatch.setattr(binlog_dump, "CHUNK_BYTES", 256)  # so that the spool is compacted
    rng = random.Random(seed)
    writer = ModelWriter(rng).run(25)
    had = rng.randint(0, len(writer.commits) // 2)
    dump, summarizer, sent = new_dump(had), Summarizer(START, 0, file_contents=True), b""
    for piece in cut(bytes(writer.wal), rng, 2000):
        sent += b"".join(dump.follow(summarizer.items(piece)))
        whole = [each for end, each in writer.commits if end <= summarizer.end]
        assert transactions_of(sent) == b"".join(whole[had:])
        last = max(had, len(whole))
        assert str(dump.gtids) == (f"{SERVER_TEXT}:1-{last}" if last else "")
    assert len(whole) == len(writer.commits) > 0
    assert [each[4] for each in events_of(sent)][:2] == [ROTATE, DESCRIPTION]
    assert all(
        zlib.crc32(each[:-4]) == int.from_bytes(each[-4:], "little") for each in events_of(sent)
    )


def test_damaged_binlogs_raise_typed_errors():
    rng, refused = random.Random(1), 0
    binlog = header(0) + transaction(1, b"a") + transaction(2, b"b", replicated=True)
    for _ in range(1000):
        parts = [bytearray(each) for each in events_of(binlog[4:])]
        part = rng.choice(parts)
        part[rng.randrange(len(part))] = rng.randrange(256)
        if rng.random() < 0.8:  # with a valid checksum, and perhaps shorter
            part[:] = event(part[4], bytes(part[19:-4][: rng.choice((999, rng.randrange(60)))]))
        if rng.random() < 0.2:
            rng.shuffle(parts)
        damaged, dump = MAGIC + b"".join(parts), new_dump()
        dump.begin(1, "binlog.000001")
        try:
            previous_gtids(damaged[: rng.randrange(len(damaged))])
            EventPackets().frame(b"".join(dump.write(0, damaged)))
        except CorruptData, BelowLogStart:
            refused += 1
    assert refused > 300


@pytest.mark.parametrize(
    ("item", "error"),
    [
        (items.bytes_item(1, 10_000, b"gap"), "is written at 10000"),
        (items.bytes_item(1, 200, b"overwritten"), "is written at 200"),
        (items.size_item(1, NO_SPACE, 200), "is cut to 200"),
        (items.name_item(2, "binlog.000002") + items.bytes_item(2, 0, b"text"), "is no binlog"),
    ],
)
def test_a_change_to_binlog_bytes_already_sent_raises_corrupt_data(item, error):
    dump = new_dump()
    dump.begin(1, "binlog.000001")
    list(dump.write(0, header(0) + transaction(1, b"row")))
    with pytest.raises(CorruptData, match=error):
        list(dump.follow(items.split(item)))


def test_a_dump_that_would_skip_missing_transactions_is_refused():
    assert str(previous_gtids(header(5))) == f"{SERVER_TEXT}:1-5"
    assert previous_gtids(header(5)[:-1]) is None
    dump = new_dump(4)
    dump.begin(1, "binlog.000001")
    with pytest.raises(BelowLogStart, match=r"before binlog\.000001"):
        next(dump.write(0, header(5) + transaction(6, b"row")))


def test_a_file_with_an_undecodable_name_is_not_taken_for_a_binlog():
    changes = [(Kind.NAME, b"\1\0\0\0binlog.\xff00001"), *items.split(items.bytes_item(1, 0, b"x"))]
    assert list(new_dump().follow(changes)) == []


def test_a_long_transaction_takes_little_memory(tmp_path):
    rows, count = event(ROWS, bytes(CHUNK_BYTES // 2)), 48
    head, packets, sent_bytes = header(0) + gtid_event(1, count * len(rows)), EventPackets(), 0
    with SpooledTemporaryFile(CHUNK_BYTES, dir=tmp_path) as spool:
        dump = BinlogDump(GtidSet(), spool)
        dump.begin(1, "binlog.000001")
        list(dump.write(0, head))
        tracemalloc.start()
        try:
            for n in range(count):
                assert not sent_bytes
                for piece in dump.write(len(head) + n * len(rows), rows):
                    sent_bytes += len(packets.frame(piece))
            _, peak_bytes = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
        assert spool.seek(0, io.SEEK_END) == 0
    assert sent_bytes > count * len(rows) > 3 * peak_bytes


@pytest.mark.parametrize("seed", range(5))
def test_events_are_split_into_packets(seed, monkeypatch):
    monkeypatch.setattr(source_protocol, "MAX_PACKET_BYTES", 50)
    rng = random.Random(seed)
    events = [event(ROWS, rng.randbytes(rng.choice((0, 25, 26, 27, 76, 200)))) for _ in range(150)]
    payloads = [b"\0" + each for each in events]
    parts = [each[at : at + 50] for each in payloads for at in range(0, len(each) + 1, 50)]
    expected = (struct.pack("<HxB", len(each), n % 256) + each for n, each in enumerate(parts, 1))
    wire = map(EventPackets().frame, cut(b"".join(events), rng, 300))
    assert b"".join(wire) == b"".join(expected)


def test_a_gtid_set_behaves_like_a_set_of_integers():
    rng = random.Random(1)
    for _ in range(100):
        gtids, numbers = GtidSet(), set()
        for _ in range(8):
            first = rng.randint(1, 30)
            end = first + rng.randint(1, 5)
            assert gtids.has(SERVER, first, end) == (numbers >= set(range(first, end)))
            gtids.add(SERVER, first, end)
            numbers |= set(range(first, end))
        assert {n for n in range(40) if gtids.has(SERVER, n, n + 1)} == numbers
        assert str(gtids).count(":") == sum(n - 1 not in numbers for n in numbers)


async def test_only_a_client_with_the_password_is_served():
    outcomes = asyncio.Queue()

    async def serve(reader, writer):
        connection = ReplicaConnection(reader, writer)
        with closing(writer):
            try:
                await connection.authenticate("secret")
                await connection.dump_request()
            except MalformedRequest as error:
                outcomes.put_nowait(error.message)

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        host, port = server.sockets[0].getsockname()
        for password, outcome in (("", "wrong"), ("other", "wrong"), ("secret", "unknown request")):
            with suppress(pymysql.OperationalError):
                await aiomysql.connect(host, port=port, password=password, init_command="DO 1")
            assert outcome in await outcomes.get()
        _, writer = await asyncio.open_connection(host, port)
        with closing(writer):
            writer.write(b"\xff\xff\xff\1")
            assert "16777215 bytes" in await outcomes.get()
