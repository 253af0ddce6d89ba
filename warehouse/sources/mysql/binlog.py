"""Turns the events of a binlog dump into transactions. It does no I/O.

A transaction begins with a GTID event, which states the length of all of it. The dump starts at the
beginning of a binlog, so that XA transactions which were prepared there are known.
"""

from __future__ import annotations

import struct
import zlib
from collections import deque
from collections.abc import Mapping
from dataclasses import dataclass, field
from typing import Final

from warehouse.errors import PositionLost
from warehouse.model import Commit, Event, Table
from warehouse.sources.mysql.catalog import Name
from warehouse.sources.mysql.charsets import BINARY, UTF8, Charsets
from warehouse.sources.mysql.positions import number_of, offset_of, start_of
from warehouse.sources.mysql.statements import Action, Effect, effect_of
from warehouse.sources.mysql.table_map import (
    DELETE_ROWS,
    MALFORMED,
    TABLE_NUMBER_BYTES,
    UPDATE_ROWS,
    WRITE_ROWS,
)
from warehouse.sources.mysql.tables import Tables
from warehouse.sources.mysql.wire import Reader

PREPARED_BYTES: Final = 8 * 1024 * 1024
"""The limit on the row events kept for all prepared XA transactions.

The tables of transactions beyond it are copied again.
"""

_HEADER: Final = struct.Struct("<x4xB4xII2x")
"""A binlog event's header, after the packet's OK byte: its type, length and end in its file."""
_CHECKSUM_BYTES: Final = 4
_QUERY, _STOP, _ROTATE, _FORMAT_DESCRIPTION, _XID, _TABLE_MAP, _HEARTBEAT = 2, 3, 4, 15, 16, 19, 27
_ROWS_QUERY, _GTID, _PREVIOUS_GTIDS, _XA_PREPARE, _PARTIAL_UPDATE_ROWS = 29, 33, 35, 38, 39
_ROWS: Final = frozenset({WRITE_ROWS, UPDATE_ROWS, DELETE_ROWS, _PARTIAL_UPDATE_ROWS})
_COMMIT_TIME_AT: Final = 42
_ORIGINAL_TIME_FOLLOWS: Final = 1 << 55
_QUERY_HEADER: Final = struct.Struct("<8xB2xH")
"""A query event's header: the lengths of the default schema's name and of the session variables."""
_SQL_MODE, _CHARSET, _CATALOG = 1, 4, 6
_VARIABLE_BYTES: Final = {0: 4, _SQL_MODE: 8, 3: 4, _CHARSET: 6}
"""The sizes of a query event's status variables up to the character set, by their codes.

The catalog variable is not listed, because it has a length prefix.
"""


@dataclass(slots=True, kw_only=True)
class _Prepared:
    """An XA transaction that is prepared but not committed. Its rows take effect at its commit."""

    rows: list[tuple[bytes, int, bytes]] = field(default_factory=list)
    """The table map, type and body of each row event."""
    size_bytes: int = 0
    lost: set[Name] = field(default_factory=set)
    """The tables whose changes are missing from `rows`."""
    is_unknown: bool = False
    """Whether the transaction may have changed any table in ways that `rows` does not show."""


@dataclass(slots=True, kw_only=True)
class _Transaction:
    commit: Commit
    is_new: bool
    """Whether the transaction lies after the position at which the stream resumes."""
    maps: dict[bytes, bytes] = field(default_factory=dict)
    """The latest table map event for each table number."""
    tables: set[Name] = field(default_factory=set)
    xid: bytes | None = None


class Decoder:
    """Decodes one binlog dump into events. Raises PositionLost if no Boreal writer wrote it."""

    def __init__(self, after: int, tables: Tables, charsets: Charsets) -> None:
        self._after = after
        self._tables = tables
        self._charsets = charsets
        self._offset = start_of(after)
        self._transaction: _Transaction | None = None
        self._prepared: dict[bytes, _Prepared] = {}
        self._prepared_bytes = 0
        self._waiting: Commit | None = None
        self._events: list[Event] = []

    @property
    def awaits_definitions(self) -> bool:
        """Whether decoding is paused until `redefine` supplies new table definitions."""
        return self._waiting is not None

    def decode(self, messages: deque[bytes], now_unix_s: float) -> list[Event]:
        """Consume the dump's packets and return their events.

        It stops early if it needs definitions.
        """
        self._events = []
        try:
            while messages and self._waiting is None:
                self._take(messages.popleft(), now_unix_s)
        except MALFORMED as error:
            where = f"binlog number {number_of(self._offset)}"
            raise PositionLost(f"the source's {where} cannot be read: {error!r}") from None
        return self._events

    def redefine(self, found: Mapping[Name, Table], offset: int) -> list[Event]:
        """Supply table definitions that were read again from `information_schema` at `offset`, so
        that decoding can resume.

        Returns the resulting events, and the commit that was waiting for them.
        """
        events = self._tables.redefine(found, offset)
        if self._waiting:
            events.append(self._waiting)
            self._tables.passed(self._waiting.offset)
            self._waiting = None
        return events

    def _take(self, message: bytes, now_unix_s: float) -> None:
        kind, length, end = _HEADER.unpack_from(message)
        checksum = int.from_bytes(message[-_CHECKSUM_BYTES:], "little")
        if zlib.crc32(memoryview(message)[1:-_CHECKSUM_BYTES]) != checksum:
            raise ValueError("an event has a wrong checksum")
        body, transaction = message[_HEADER.size : -_CHECKSUM_BYTES], self._transaction
        if kind == _HEARTBEAT:
            if transaction is None:
                self._commit(Commit(offset=self._offset, unix_s=now_unix_s))
            return
        if kind == _ROTATE and transaction is None:
            self._offset = offset_of(body[8:].decode(), int.from_bytes(body[:8], "little"))
            return
        start, self._offset = self._offset, self._offset + length
        if self._offset & 0xFFFF_FFFF != end:
            raise ValueError("an event is missing")
        if transaction is not None:
            self._within(transaction, kind, body)
            if self._offset >= transaction.commit.offset:
                self._transaction = None
                self._commit(transaction.commit)
        elif kind == _GTID:
            self._begin(start, body)
        elif kind not in {_FORMAT_DESCRIPTION, _PREVIOUS_GTIDS, _STOP}:
            raise ValueError(f"an event of type {kind} is outside a transaction")

    def _begin(self, start: int, body: bytes) -> None:
        reader = Reader(body, _COMMIT_TIME_AT)
        unix_us = reader.integer(7)
        if unix_us & _ORIGINAL_TIME_FOLLOWS:
            reader.take(7)
        commit = Commit(
            offset=start + reader.length(), unix_s=(unix_us & ~_ORIGINAL_TIME_FOLLOWS) / 1e6
        )
        self._transaction = _Transaction(commit=commit, is_new=commit.offset > self._after)

    def _commit(self, commit: Commit) -> None:
        if commit.offset < self._after:
            return
        if self._tables.stale:
            self._waiting = commit
        else:
            self._events.append(commit)

    def _within(self, transaction: _Transaction, kind: int, body: bytes) -> None:
        if kind == _QUERY:
            self._query(transaction, body)
        elif not transaction.is_new and transaction.xid is None:
            return
        elif kind == _TABLE_MAP:
            transaction.maps[body[:TABLE_NUMBER_BYTES]] = body
            if name := self._tables.included(body):
                transaction.tables.add(name)
        elif kind in _ROWS:
            self._rows(transaction, transaction.maps[body[:TABLE_NUMBER_BYTES]], kind, body)
        elif kind == _XA_PREPARE and transaction.xid is not None:
            xid, transaction.xid = transaction.xid, None
            if body[0]:  # XA COMMIT ... ONE PHASE
                self._end_prepared(transaction, xid, commits=True)
        elif kind not in {_XID, _ROWS_QUERY}:  # such as a compressed transaction
            self._statement(transaction, Effect(Action.UNKNOWN))

    def _rows(self, transaction: _Transaction, table_map: bytes, kind: int, body: bytes) -> None:
        if transaction.xid is None:
            self._events += self._tables.rows(table_map, kind, body, transaction.commit.offset)
        elif name := self._tables.included(table_map):
            prepared = self._prepared[transaction.xid]
            size_bytes = len(table_map) + len(body)
            if self._prepared_bytes + size_bytes > PREPARED_BYTES:
                prepared.lost.add(name)
            else:
                prepared.rows.append((table_map, kind, body))
                prepared.size_bytes += size_bytes
                self._prepared_bytes += size_bytes

    def _query(self, transaction: _Transaction, body: bytes) -> None:
        schema_bytes, variables_bytes = _QUERY_HEADER.unpack_from(body)
        schema_at = _QUERY_HEADER.size + variables_bytes
        sql = body[schema_at + schema_bytes + 1 :]
        # The server itself writes the statements of transaction control, in these forms.
        if sql == b"BEGIN":
            return
        if sql.startswith(b"XA "):
            _, verb, xid = sql.split(b" ", 2)
            if verb == b"START":
                transaction.xid, self._prepared[xid] = xid, _Prepared()
            elif verb != b"END":
                self._end_prepared(transaction, xid, commits=verb == b"COMMIT")
        elif sql.startswith(b"ROLLBACK"):
            # A transaction that made or dropped a temporary table keeps the events that it undoes.
            self._statement(transaction, Effect(Action.CHANGE, list(transaction.tables)))
        else:
            schema = body[schema_at : schema_at + schema_bytes].decode()
            variables = body[_QUERY_HEADER.size : schema_at]
            self._statement(transaction, self._effect(sql, schema, variables))

    def _effect(self, sql: bytes, schema: str, variables: bytes) -> Effect:
        reader, found = Reader(variables), dict[int, bytes]()
        while _CHARSET not in found:
            code = reader.integer(1)
            found[code] = (
                reader.string() if code == _CATALOG else reader.take(_VARIABLE_BYTES[code])
            )
        charset = self._charsets.by_collation[int.from_bytes(found[_CHARSET][:2], "little")]
        if charset in UTF8 or charset == BINARY or sql.isascii():
            text = sql.decode(errors="replace")  # a binary string may have any bytes
        else:
            decode = self._charsets.decoder(charset)
            try:
                text = decode(sql) if decode else ""
            except UnicodeDecodeError:
                text = ""
        return effect_of(text, schema, int.from_bytes(found[_SQL_MODE], "little"))

    def _statement(self, transaction: _Transaction, effect: Effect) -> None:
        if transaction.xid is not None:
            prepared = self._prepared[transaction.xid]
            prepared.lost.update(effect.names)
            prepared.is_unknown |= effect.action is Action.UNKNOWN
        elif transaction.is_new:
            self._events += self._tables.statement(effect, transaction.commit.offset)

    def _end_prepared(self, transaction: _Transaction, xid: bytes, *, commits: bool) -> None:
        prepared = self._prepared.pop(xid, _Prepared(is_unknown=True))
        self._prepared_bytes -= prepared.size_bytes
        if commits and transaction.is_new:
            action = Action.UNKNOWN if prepared.is_unknown else Action.CHANGE
            self._statement(transaction, Effect(action, list(prepared.lost)))
            for row_event in prepared.rows:
                self._rows(transaction, *row_event)
