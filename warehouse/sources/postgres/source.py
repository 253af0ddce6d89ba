"""The replication slot of one database, and the connections that use it."""

from __future__ import annotations

import asyncio
import re
import time
from collections.abc import AsyncGenerator, AsyncIterator, Sequence
from contextlib import asynccontextmanager, closing
from dataclasses import replace
from typing import Final

from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.engines.postgres.relations import ENABLE_LOGICAL
from boreal.engines.quoting import literal
from boreal.errors import BadUsage, EngineError, NotNow, Unreachable
from boreal.types import Lsn, format_lsn, parse_lsn
from warehouse.errors import DatabaseMissing, PositionLost, SourceInactive
from warehouse.interfaces import Connect, Includes
from warehouse.model import Event, Position, Table, TableId
from warehouse.sources.postgres.connection import TIMEOUT_S, Connection
from warehouse.sources.postgres.decoder import Decoder
from warehouse.sources.postgres.description import table_of
from warehouse.sources.postgres.snapshot import (
    EMPTY_COMMIT,
    PostgresSnapshot,
    describe,
    take_snapshot,
)

_PLUGIN: Final = "boreal/zero_etl"
"""The path of the output plugin, relative to PGDATA, where the agent links it."""
_ALWAYS_OPEN: Final = "postgres"
_STATUS_INTERVAL_S: Final = 0.5
_GATHER_S, _GATHER_BYTES = 0.025, 64 << 10
"""How long to pause after a read of replication messages, so that more accumulate, and the read
size below which to pause.

Waking for each commit would cost more than decoding it.
"""
_READ_BYTES: Final = 512 << 10
_KEEP_OPEN_S: Final = 1.0
"""How long the connection that has copied a table stays open for copying the next one."""
_FIRST_WAIT_S, _LONGEST_WAIT_S = 10, 1200
_LOCK_NOT_AVAILABLE, _NO_FREE_SLOT = "55P03", "53400"


class PostgresSource:
    """The `Source` for one PostgreSQL database. A position's `history` is the cluster's volume, and
    its `offset` is an LSN.
    """

    def __init__(self, connect: Connect, name: str, database: str, includes: Includes) -> None:
        """Make a source that uses the replication slot `name`.

        Raises BadUsage if that is not valid.
        """
        if not re.fullmatch(r"[a-z0-9_]{1,63}", name):
            raise BadUsage(f"{name!r} cannot be the name of a replication slot")
        self._connect = connect
        self._slot = name
        self._database = database
        self._includes = includes
        self._confirmed = 0
        self._status_due_s = 0.0
        self._decoder: Decoder | None = None
        """The decoder of the replication connection; None unless `events` is running."""
        self._creation_wait_s = _FIRST_WAIT_S
        self._spare: tuple[Connection, asyncio.TimerHandle] | None = None

    async def create(self) -> tuple[Position, Sequence[Table]]:
        """Create the replication slot anew, and return its position and the included tables.

        The list may be a little newer than the position. The events then catch up with it.
        """
        with closing(await self._open(replication=True)) as connection:
            if await connection.query("select where current_setting('wal_level') <> 'logical'"):
                raise SourceInactive(f"the source has no logical replication. {ENABLE_LOGICAL}")
            await self._drop_slot(connection)
            self._confirmed = 0
            offset = await self._create_slot(connection)
            tables = [
                table_of(description)
                for description in await describe(connection)
                if self._includes(description["schema"], description["name"])
            ]
            return Position(history=connection.volume, offset=offset), tables

    async def events(
        self, after: Position, known: Sequence[Table]
    ) -> AsyncGenerator[Sequence[Event]]:
        """Yield the slot's events after a position.

        Only durable WAL is decoded, so no failover takes back a commit.
        """
        with closing(await self._open(replication=True)) as connection:
            await self._start(connection, after)
            decoder = self._decoder = Decoder(after.offset, known, self._includes)
            try:
                while True:
                    yield await self._next_events(connection, decoder)
            finally:
                self._decoder = None
                self._close_spare()

    def confirm(self, offset: int) -> None:
        """Let the slot advance to `offset`, which is sent with the next status message."""
        self._confirmed = max(self._confirmed, offset)

    @asynccontextmanager
    async def snapshot(self, table: TableId) -> AsyncIterator[PostgresSnapshot | None]:
        """Take a snapshot of a table; None if it is gone.

        Raises NotNow if DDL blocks the copy. A copy that blocks DDL is aborted.
        """
        connection = self._take_spare() or await self._open_for_copy()
        try:
            snapshot = await take_snapshot(connection, table)
            known = self._decoder.tables.get(table) if self._decoder else None
            if snapshot and known and _outline(snapshot.table) == _outline(known):
                snapshot.table = known
            yield snapshot
        except BaseException:
            connection.close()
            raise
        if self._decoder and not self._spare and (snapshot is None or snapshot.is_finished):
            timer = asyncio.get_running_loop().call_later(_KEEP_OPEN_S, self._close_spare)
            self._spare = connection, timer
        else:
            connection.close()

    async def drop(self) -> None:
        """Drop the replication slot.

        It connects to another database, in case the source's is gone.
        """
        self._close_spare()
        with closing(await Connection.open(await self._connect(), _ALWAYS_OPEN)) as connection:
            await self._drop_slot(connection)

    async def _next_events(self, connection: Connection, decoder: Decoder) -> list[Event]:
        silent_s = 0.0
        while True:
            if time.monotonic() >= self._status_due_s:
                connection.send(decoder.status(self._confirmed))
                self._status_due_s = time.monotonic() + _STATUS_INTERVAL_S
            if size := await _read(connection, decoder):
                silent_s = 0.0
                await asyncio.sleep(_GATHER_S if size < _GATHER_BYTES else 0)
                await _read(connection, decoder)
                if events := decoder.take():
                    return events
            elif not await connection.poll(_STATUS_INTERVAL_S):
                silent_s += _STATUS_INTERVAL_S
                if silent_s > TIMEOUT_S and silent_s > stretched_s(TIMEOUT_S):
                    raise Unreachable(f"the source has not answered for {silent_s:.0f} s")

    # --- connections ---

    async def _open(self, *, replication: bool) -> Connection:
        access = await self._connect()
        try:
            return await Connection.open(access, self._database, replication=replication)
        except Unreachable as error:
            # libpq gives no SQLSTATE for a failed login, but such a message names the database.
            if self._database not in error.message:
                raise
            with closing(await Connection.open(access, _ALWAYS_OPEN)) as connection:
                name = literal(self._database)
                if await connection.query(f"select from pg_database where datname = {name}"):
                    raise
            raise DatabaseMissing(f'the source has no database "{self._database}"') from error

    async def _open_for_copy(self) -> Connection:
        try:
            return await self._open(replication=False)
        except Unreachable as error:
            if not re.search("too many|slots are reserved", error.message):
                raise
        return await self._open(replication=True)  # connection limits do not apply to it

    def _take_spare(self) -> Connection | None:
        if self._spare is None:
            return None
        (connection, timer), self._spare = self._spare, None
        timer.cancel()
        return connection

    def _close_spare(self) -> None:
        if connection := self._take_spare():
            connection.close()

    # --- the slot ---

    @property
    def _from_slot(self) -> str:
        return f"from pg_replication_slots where slot_name = '{self._slot}'"

    async def _release_slot(self, connection: Connection) -> None:
        """Terminate the walsender of a former connection, which may still hold the slot."""
        await connection.query(f"select pg_terminate_backend(active_pid, 10000) {self._from_slot}")

    async def _drop_slot(self, connection: Connection) -> None:
        await self._release_slot(connection)
        await connection.query(f"select pg_drop_replication_slot(slot_name) {self._from_slot}")

    async def _create_slot(self, connection: Connection) -> int:
        """Create the replication slot, and return the LSN from which it is consistent.

        That waits for open transactions: briefly at the first attempt, so that the user learns why.
        """
        wait_s = self._creation_wait_s
        await connection.query(f"set lock_timeout = '{wait_s}s'")
        command = f'CREATE_REPLICATION_SLOT "{self._slot}" LOGICAL "{_PLUGIN}"'
        try:
            ((_, consistent, *_),) = await connection.query(
                f"{command} (SNAPSHOT 'nothing')",
                2 * wait_s + TIMEOUT_S,
            )
        except EngineError as error:
            if error.sqlstate == _LOCK_NOT_AVAILABLE:
                self._creation_wait_s = min(2 * wait_s, _LONGEST_WAIT_S)
                raise NotNow(
                    f"a transaction has been open at the source for over {wait_s} s, and "
                    "replication starts when it ends. See pg_stat_activity and pg_prepared_xacts"
                ) from error
            if error.sqlstate == _NO_FREE_SLOT:
                raise NotNow(
                    "the source has no free replication slot. Drop one that is unused "
                    "(pg_replication_slots), or raise max_replication_slots"
                ) from error
            raise
        self._creation_wait_s = _FIRST_WAIT_S
        return parse_lsn(str(consistent))

    async def _start(self, connection: Connection, after: Position) -> None:
        if connection.volume != after.history:
            raise PositionLost("the source has another history now, as it has after a backtrack")
        await self._release_slot(connection)
        start = format_lsn(Lsn(after.offset))
        slots = await connection.query(
            f"select wal_status = 'lost', database = current_database() and plugin = '{_PLUGIN}'"
            f" and '{start}' between confirmed_flush_lsn and pg_current_wal_insert_lsn()"
            f" {self._from_slot}"
        )
        if not slots:
            raise PositionLost(f"the replication slot {self._slot} is gone")
        if slots[0][0] == "t":
            raise PositionLost(f"the replication slot {self._slot} fell too far behind")
        if slots[0][1] != "t":  # PostgreSQL would silently skip to the slot's position
            raise PositionLost(f"the replication slot {self._slot} was moved or replaced")
        await connection.query(EMPTY_COMMIT)  # at its first commit the plugin describes all tables
        await connection.query(f'START_REPLICATION SLOT "{self._slot}" LOGICAL {start}')


def _outline(table: Table) -> Table:
    """Return a table without its `version` and its columns' type names, for comparing definitions.

    Only the stream of changes can tell what a new version means, and the type names may be
    outdated.
    """
    columns = tuple(replace(column, source_type="") for column in table.columns)
    return replace(table, columns=columns, version="")


async def _read(connection: Connection, decoder: Decoder) -> int:
    """Pass the replication messages that have arrived to `decoder`, up to a limit. Returns their
    size in bytes.
    """
    size = 0
    while size < _READ_BYTES:
        message = connection.receive()
        if message is None:
            await connection.results()
            raise Unreachable("the source ended the stream, as it does when it shuts down")
        if not message:
            break
        decoder.feed(message)
        size += len(message)
    return size
