"""The `Source` of a MySQL cluster: all its databases, from the writer's binlog."""

from __future__ import annotations

import asyncio
import struct
import time
import uuid
from collections import deque
from collections.abc import AsyncGenerator, AsyncIterator, Collection, Sequence
from contextlib import asynccontextmanager
from typing import Final

from pymysql.constants import COMMAND

from boreal.engines.mysql.binlog_holds import HOLDS
from boreal.errors import NotNow, Unreachable
from warehouse.errors import PositionLost
from warehouse.interfaces import Connect, Includes, Snapshot
from warehouse.model import Event, Position, Table, TableId
from warehouse.sources.mysql import catalog, wire
from warehouse.sources.mysql.binlog import Decoder
from warehouse.sources.mysql.catalog import Name
from warehouse.sources.mysql.charsets import Charsets, read_charsets
from warehouse.sources.mysql.positions import binlog_of, committed_position
from warehouse.sources.mysql.session import Session, SqlFailed, connected
from warehouse.sources.mysql.snapshot import open_snapshot
from warehouse.sources.mysql.tables import Tables

_BATCH_BYTES: Final = 256 * 1024
_HEARTBEAT_NS: Final = 500_000_000
_DUMP_SILENCE_S: Final = 10
"""The read timeout of the binlog dump.

A writer without heartbeats for this long is frozen, and probably replaced.
"""
_PAUSE_S: Final = 300
"""How long the server keeps a dump that is not read. Until then it cannot purge its binlog."""
_DUMP: Final = struct.Struct("<IHI")
"""The binlog dump request: the position in the first binlog, flags, and the replica's server id."""
_FIRST_EVENT_AT: Final = 4
_SERVER_ID: Final = 0xB0EA1
"""The server id of the dump request.

Any value works but 0, for which a dump stops at the binlog's end. The server tells replicas apart
by UUID.
"""


class MysqlSource:
    """The `Source` for all databases of a MySQL cluster, which reads the writer's binlog."""

    def __init__(self, connect: Connect, name: str, includes: Includes) -> None:
        """Make the source of the stream `name`: unique, stable, and at most 255 ASCII
        characters.
        """
        self._connect = connect
        self._name = name
        self._includes = includes
        self._confirmed = 0
        self._charsets: Charsets | None = None

    async def create(self) -> tuple[Position, Sequence[Table]]:
        """Start retaining the binlog, and return the current position and the included tables.

        Raises NotNow while the cluster's `binlog_row_metadata` is not FULL.
        """
        async with connected(self._connect) as session:
            if await session.rows("SELECT 1 WHERE @@binlog_row_metadata <> 'FULL'"):
                raise NotNow("an integration needs the source's binlog_row_metadata to be FULL")
            position = await committed_position(session)
            self._confirmed = 0
            await session.rows(f"DELETE FROM {HOLDS} WHERE server_uuid <> @@server_uuid")  # noqa: S608
            await self._hold(session, binlog_of(position.offset, session.binlog_base_name))
            names = await catalog.list_tables(session, self._includes)
            tables = await self._read_tables(session, names)
            return position, [tables[name] for name in sorted(tables)]

    async def events(
        self, after: Position, known: Sequence[Table]
    ) -> AsyncGenerator[Sequence[Event]]:
        """Yield the events after a position, from a binlog dump.

        A second session reads the catalog, and updates which binlog is retained.
        """
        async with connected(self._connect) as session, connected(self._connect) as dump:
            await _request_dump(dump, self._name, after)
            charsets = await self._charsets_of(session)
            tables = Tables(
                known, self._includes, charsets, await catalog.read_case_folding(session)
            )
            decoder = Decoder(after.offset, tables, charsets)
            if events := tables.reconcile(await catalog.list_tables(session, self._includes)):
                yield events
            held, messages = "", deque[bytes]()
            while True:
                held = await self._move_hold(session, held, max(after.offset, self._confirmed))
                if not messages:
                    messages += await dump.receive(_BATCH_BYTES, _DUMP_SILENCE_S)
                if messages and wire.is_end(messages[-1]):
                    raise Unreachable("the source has ended the binlog dump")
                events = await asyncio.to_thread(decoder.decode, messages, time.time())
                if decoder.awaits_definitions:
                    position = await committed_position(session)
                    found = await self._read_tables(session, tables.stale)
                    events += decoder.redefine(found, position.offset)
                if events:
                    yield events

    def confirm(self, offset: int) -> None:
        """Allow the binlogs before `offset` to be purged.

        The source is told only at a new binlog file.
        """
        self._confirmed = offset

    @asynccontextmanager
    async def snapshot(self, table: TableId) -> AsyncIterator[Snapshot | None]:
        """Take a snapshot of a table.

        This and its `rows` raise NotNow if users' DDL needs the table.
        """
        async with connected(self._connect) as session:
            charsets = await self._charsets_of(session)
            async with open_snapshot(session, self._connect, Name.of(table), charsets) as snapshot:
                yield snapshot

    async def drop(self) -> None:
        """Stop retaining the binlog for this stream."""
        async with connected(self._connect) as session:
            await session.rows(f"DELETE FROM {HOLDS} WHERE name = %s", (self._name,))  # noqa: S608

    async def _hold(self, session: Session, binlog: str) -> None:
        await session.rows(
            f"REPLACE INTO {HOLDS} VALUES (%s, @@server_uuid, %s)",  # noqa: S608
            (self._name, binlog),
        )

    async def _move_hold(self, session: Session, held: str, offset: int) -> str:
        """Retain the binlog from the file with `offset` on, and return the oldest retained file.

        If a user's lock prevents the change, that is still `held`, the file retained so far.
        """
        binlog = binlog_of(offset, session.binlog_base_name)
        if binlog != held:
            try:
                await self._hold(session, binlog)
            except SqlFailed as error:
                if error.is_lock_timeout:  # as under FLUSH TABLES WITH READ LOCK
                    return held
                raise
        return binlog

    async def _charsets_of(self, session: Session) -> Charsets:
        self._charsets = self._charsets or await read_charsets(session)
        return self._charsets

    async def _read_tables(self, session: Session, names: Collection[Name]) -> dict[Name, Table]:
        found = await catalog.read_definitions(session, names, await self._charsets_of(session))
        return {name: definition.table for name, definition in found.items()}


async def _request_dump(dump: Session, name: str, after: Position) -> None:
    if dump.history != after.history:
        raise PositionLost("the source is on another volume, as after a backtrack")
    binlog = binlog_of(after.offset, dump.binlog_base_name)
    if binlog not in {row[0] for row in await dump.rows("SHOW BINARY LOGS")}:
        raise PositionLost(f"the source has purged {binlog}: the integration was too far behind")
    # A dump with the same UUID is ended by this one, so a lost connection leaves none behind.
    await dump.rows(
        """SET @source_binlog_checksum = 'CRC32', @source_heartbeat_period = %s,
        @replica_uuid = %s, net_write_timeout = %s""",
        (_HEARTBEAT_NS, str(uuid.uuid5(uuid.NAMESPACE_OID, name)), _PAUSE_S),
    )
    request = _DUMP.pack(_FIRST_EVENT_AT, 0, _SERVER_ID) + binlog.encode()
    await dump.send(COMMAND.COM_BINLOG_DUMP, request)
