"""Turns the writes to a volume's binlogs into the events that a replica lacks. Pure.

A binlog is a magic number, a format description, the GTIDs of all earlier binlogs, and then
transactions. Each of those begins with a GTID event, which states the length of all of it, whether
it is DDL, one half of an XA transaction, or compressed.

A transaction that is whole in durable WAL is committed: its redo precedes it, and crash recovery
settles by the binlog. One that is not whole is held back, because recovery would truncate it.
"""

from __future__ import annotations

import struct
import zlib
from collections.abc import Iterable, Iterator
from enum import IntEnum
from typing import IO, Final

from boreal.engines.mysql import items
from boreal.engines.mysql.binlog import FILE_NAME
from boreal.engines.mysql.items import Kind
from boreal.engines.mysql.volume_state import VolumeFile, VolumeState
from boreal.errors import BelowLogStart, CorruptData
from compute_node.engines.mysql.replication.gtids import GtidSet

MAGIC: Final = b"\xfebin"
EVENT_HEADER: Final = struct.Struct("<IBIIIH")
"""A binlog event's header: time, type, server id, length, end offset in its file, flags."""
SOURCE_ID: Final = 1
"""The server id of every writer."""
CHUNK_BYTES: Final = 1024 * 1024

_CHECKSUM: Final = struct.Struct("<I")
_FLAGS_AT: Final = EVENT_HEADER.size - 2
_IN_USE, _ARTIFICIAL = 0x01, 0x20
_GTID: Final = struct.Struct("<x16sq17x6xB")
"""The start of a GTID event's body: server UUID, number, and the commit time's last byte.

That byte's top bit says that a second timestamp follows.
"""
_TIME_BYTES: Final = 7
_INTEGER_BYTES: Final = {252: 2, 253: 3, 254: 8}
"""The width of a length-encoded integer, by its first byte. A lower first byte is the value."""


class _Type(IntEnum):
    STOP = 3
    ROTATE = 4
    FORMAT_DESCRIPTION = 15
    GTID = 33
    PREVIOUS_GTIDS = 35


def binlogs_of(state: VolumeState) -> list[VolumeFile]:
    """The volume's binlog files, oldest first."""
    found = ((FILE_NAME.fullmatch(file.name), file) for file in state.files.values())
    by_sequence = {int(match[1]): file for match, file in found if match}
    return [by_sequence[sequence] for sequence in sorted(by_sequence)]


def previous_gtids(head: bytes) -> GtidSet | None:
    """The GTIDs of all earlier binlogs, read from a binlog's first bytes; None if not in `head`."""
    at, kind, length = len(MAGIC), 0, 0
    for _ in (_Type.FORMAT_DESCRIPTION, _Type.PREVIOUS_GTIDS):
        at += length
        if len(head) < at + EVENT_HEADER.size:
            return None
        _, kind, _, length, _, _ = EVENT_HEADER.unpack_from(head, at)
    if kind != _Type.PREVIOUS_GTIDS or len(head) < at + length:
        return None
    return GtidSet.decode(head[at + EVENT_HEADER.size : at + length - _CHECKSUM.size])


class BinlogDump:
    """Produces the binlog events for one replica's connection, in pieces of at most CHUNK_BYTES.

    Invariant: once a call's pieces are taken, `gtids` has every transaction that is whole in the
    binlogs so far, and the replica had each of them or finds it in the pieces.
    Raises CorruptData for anything else than binlogs of a Boreal writer, and BelowLogStart if the
    replica lacks a transaction from before the first binlog.
    """

    def __init__(self, gtids: GtidSet, spool: IO[bytes]) -> None:
        """Start after the replica's `gtids`. The empty file `spool` buffers a transaction."""
        self.gtids = gtids
        self._spool = spool
        self._number: int | None = None
        self._name = ""
        self._description = b""
        """The current binlog's format description event, until it is sent."""
        self._base = self._start = self._end = 0
        """The binlog offsets of the buffer file's first byte, its first unprocessed byte, and its
        end.
        """

    def follow(self, changes: Iterable[tuple[int, bytes]]) -> Iterator[bytes]:
        """Process WAL items, each a kind and a body, and yield the events that they complete."""
        for kind, body in changes:
            number = int.from_bytes(body[:4], "little")
            if kind == Kind.NAME and FILE_NAME.fullmatch(name := body[4:].decode(errors="replace")):
                self.begin(number, name)
            elif kind == Kind.BYTES and number == self._number:
                _, offset = items.BYTES.unpack_from(body)
                yield from self.write(offset, body[items.BYTES.size :])
            elif kind == Kind.SIZE and number == self._number:
                self._truncate(items.SIZE.unpack(body)[2])

    def begin(self, number: int, name: str) -> None:
        """Go on to the next binlog. An unfinished transaction of the former one never commits."""
        self._number, self._name, self._description = number, name, b""
        self._base = self._start = self._end = 0

    def write(self, offset: int, data: bytes) -> Iterator[bytes]:
        """Process a write to the current binlog, and yield the events that it completes."""
        if (offset, len(data)) == (len(MAGIC) + _FLAGS_AT, 1) and offset < self._end:
            return  # the in-use flag is cleared
        if offset != self._end:
            raise self._corrupt(f"ends at {self._end}, but is written at {offset}")
        self._spool.seek(self._end - self._base)
        self._spool.write(data)
        self._end += len(data)
        if self._start == 0 and self._end >= len(MAGIC):
            if self._read(0, len(MAGIC)) != MAGIC:
                raise self._corrupt("is no binlog")
            self._start = len(MAGIC)
        while event := self._next_event():
            if event[4] != _Type.GTID:
                yield from self._between_transactions(event)
                self._start += len(event)
                continue
            server, number, end = self._transaction(event)
            if end > self._end:
                break
            if not self.gtids.has(server, number, number + 1):
                for at in range(self._start, end, CHUNK_BYTES):
                    yield self._read(at, min(at + CHUNK_BYTES, end))
                self.gtids.add(server, number, number + 1)
            self._start = end
        self._compact()

    def _truncate(self, size_bytes: int) -> None:
        if not self._start <= size_bytes <= self._end:
            raise self._corrupt(f"is cut to {size_bytes} bytes, but was whole up to {self._start}")
        self._end = size_bytes

    def _next_event(self) -> bytes:
        """The next unprocessed event, with its checksum verified; empty while it is incomplete."""
        start = self._start
        if self._end < start + EVENT_HEADER.size:
            return b""
        header = self._read(start, start + EVENT_HEADER.size)
        _, kind, _, length, _, flags = EVENT_HEADER.unpack(header)
        if not EVENT_HEADER.size + _CHECKSUM.size <= length <= CHUNK_BYTES:
            raise self._corrupt(f"has an event of {length} bytes at {start}")
        if self._end < start + length:
            return b""
        if kind == _Type.FORMAT_DESCRIPTION:  # its checksum is that of a closed file
            header = header[:_FLAGS_AT] + (flags & ~_IN_USE).to_bytes(2, "little")
        event = header + self._read(start + EVENT_HEADER.size, start + length)
        if event != _with_checksum(event[: -_CHECKSUM.size]):
            raise self._corrupt(f"has an event with a wrong checksum at {start}")
        return event

    def _between_transactions(self, event: bytes) -> Iterator[bytes]:
        kind = event[4]
        if kind == _Type.FORMAT_DESCRIPTION and self._start == len(MAGIC):
            self._description = event
        elif kind == _Type.PREVIOUS_GTIDS and self._description:
            previous = GtidSet.decode(event[EVENT_HEADER.size : -_CHECKSUM.size])
            if not self.gtids.covers(previous):
                raise BelowLogStart(
                    f"the replica lacks transactions from before {self._name}: it has "
                    f"{self.gtids!s:.500}, and needs {previous!s:.500}"
                )
            yield _rotate_to(self._name) + self._description
            self._description = b""
        elif kind not in {_Type.ROTATE, _Type.STOP} or self._start == len(MAGIC):
            raise self._corrupt(f"has an event of type {kind} at {self._start}")

    def _transaction(self, event: bytes) -> tuple[bytes, int, int]:
        """Parse a GTID event into its transaction's server UUID, number and end offset in the
        binlog.
        """
        body = event[EVENT_HEADER.size : -_CHECKSUM.size]
        try:
            server, number, time_top = _GTID.unpack_from(body)
            at = _GTID.size + _TIME_BYTES * (time_top >> 7)
            length, width = body[at], _INTEGER_BYTES.get(body[at], 0)
        except struct.error, IndexError:
            raise self._corrupt(f"has a short GTID event at {self._start}") from None
        if width:
            length = int.from_bytes(body[at + 1 : at + 1 + width], "little")
        if length <= len(event) or self._description or self._start == len(MAGIC):
            raise self._corrupt(f"has a misplaced or empty transaction at {self._start}")
        return server, number, self._start + length

    def _compact(self) -> None:
        """Drop the processed binlog bytes from the buffer file.

        The rest is short, because it is from the last write.
        """
        if self._start - self._base >= CHUNK_BYTES:
            rest = self._read(self._start, self._end)
            self._spool.seek(0)
            self._spool.write(rest)
            self._spool.truncate()
            self._base = self._start

    def _read(self, start: int, end: int) -> bytes:
        self._spool.seek(start - self._base)
        return self._spool.read(end - start)

    def _corrupt(self, what: str) -> CorruptData:
        return CorruptData(f"the volume's {self._name} {what}")


def _with_checksum(event: bytes) -> bytes:
    return event + _CHECKSUM.pack(zlib.crc32(event))


def _rotate_to(name: str) -> bytes:
    """The event by which a source names the binlog that it is about to send."""
    body = len(MAGIC).to_bytes(8, "little") + name.encode()
    length = EVENT_HEADER.size + len(body) + _CHECKSUM.size
    header = EVENT_HEADER.pack(0, _Type.ROTATE, SOURCE_ID, length, 0, _ARTIFICIAL)
    return _with_checksum(header + body)
