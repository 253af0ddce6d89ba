"""Sessions on the source's writer. No call waits without a limit."""

from __future__ import annotations

import asyncio
import ssl
import struct
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import Any, Final

import aiomysql
import pymysql
from pymysql.constants import CLIENT, ER

from boreal.engines.mysql.tokens import quote_name
from boreal.errors import Failed, NotNow, Unreachable
from warehouse.interfaces import Access, Connect
from warehouse.sources.mysql.wire import Packets

Row = tuple[Any, ...]

SILENCE_S: Final = 30
"""The network timeout: after this long without a byte, either side gives up on the other."""
_READ_BYTES: Final = 1024 * 1024
_GATHER_S: Final = 0.02
_CLIENT_ERRORS: Final = range(2000, 3000)
_ERROR_TEXT_AT: Final = 9

_SETTINGS: Final = f"""SET SESSION sql_mode = '', time_zone = '+00:00', max_execution_time = 0,
    sql_select_limit = 18446744073709551615, sql_big_selects = ON, sql_safe_updates = OFF,
    transaction_isolation = 'REPEATABLE-READ', transaction_read_only = OFF, autocommit = ON,
    show_gipk_in_create_table_and_information_schema = ON, information_schema_stats_expiry = 0,
    lock_wait_timeout = 1, wait_timeout = 31536000, net_write_timeout = {SILENCE_S},
    sql_log_bin = OFF, sql_log_off = ON, min_examined_row_limit = 18446744073709551615"""
"""The statement that overrides users' global settings for this session.

Its last three settings keep the session out of all logs.
"""


class SqlFailed(Failed):
    """The server ended a statement with an error. Mostly a lock or a shutdown is the cause."""

    retryable = True

    def __init__(self, number: int, text: str) -> None:
        super().__init__(f"the source answered: {text} (error {number})")
        self.number = number

    @property
    def is_lock_timeout(self) -> bool:
        """Whether the statement timed out while waiting for a user's lock."""
        return self.number == ER.LOCK_WAIT_TIMEOUT


class _Cursor(aiomysql.Cursor):  # type: ignore[misc]
    """Ignores the server's warnings, which aiomysql would fetch and print."""

    async def _show_warnings(self, _connection: object) -> None:
        return


class _Connection(aiomysql.Connection):  # type: ignore[misc]
    """A connection that can also read raw bytes, for binlog dumps and for large results.

    aiomysql has no binlog dump, and awaits each row of a result.
    """

    async def _request_authentication(self) -> None:
        if not self.server_capabilities & CLIENT.SSL:
            if self._tls.verify_mode != ssl.CERT_NONE:
                raise Unreachable("the source offers no TLS, so it cannot be verified")
            self.client_flag &= ~CLIENT.SSL
        await super()._request_authentication()

    @property
    def _tls(self) -> ssl.SSLContext:
        context: ssl.SSLContext = self._ssl_context
        return context

    async def open(self) -> None:
        await self._connect()

    async def send(self, command: int, body: bytes) -> None:
        await self._execute_command(command, body)

    async def receive(self, size_bytes: int) -> bytes:
        data: bytes = await self._reader.read(size_bytes) if self._reader else b""
        if not data:
            raise ConnectionResetError("it was closed")
        return data

    def abort(self) -> None:
        """Drop the connection at once. `close` would wait for the server's TLS shutdown."""
        if self._writer is not None:
            self._writer.transport.abort()
        self.close()


class Session:
    """A session in autocommit mode. Its methods raise SqlFailed and Unreachable."""

    def __init__(self, access: Access) -> None:
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.check_hostname = False
        if access.authority is None:
            tls.verify_mode = ssl.CERT_NONE
        else:
            tls.load_verify_locations(access.authority)
        self._connection = _Connection(
            host=access.host,
            port=access.port,
            user=access.user,
            password=access.password,
            ssl=tls,
            charset="utf8mb4",
            autocommit=None,
            cursorclass=_Cursor,
        )
        self._packets = Packets()
        self.history = ""
        """The server's UUID. All writers of a volume have the same, and no other server has it."""
        self.binlog_base_name = ""
        """The name of the server's binlogs before the dot, which never changes in a volume."""

    async def open(self) -> None:
        """Log in. Raises NotNow if the server is no longer the writer."""
        async with self._guarded():
            await self._connection.open()
        await self.rows(_SETTINGS)
        ((self.history, is_reader, self.binlog_base_name),) = await self.rows(
            "SELECT @@server_uuid, @@innodb_read_only, SUBSTRING_INDEX(@@log_bin_basename, '/', -1)"
        )
        if is_reader:
            raise NotNow("the source's writer has become a reader")

    async def rows(self, sql: str, arguments: Sequence[object] | None = None) -> list[Row]:
        """Run one statement, and return its rows."""
        async with self._guarded():
            cursor = await self._connection.cursor()
            await cursor.execute(sql, arguments)
            return list(await cursor.fetchall())

    async def send(self, command: int, body: bytes) -> None:
        """Send a command whose answer is for `receive`. Afterwards `rows` cannot be used."""
        async with self._guarded():
            await self._connection.send(command, body)

    async def receive(self, enough_bytes: int, silence_s: float = SILENCE_S) -> list[bytes]:
        """Receive the next messages of the server's answer to `send`, perhaps none.

        It reads for a moment, or until it has `enough_bytes`.
        """
        async with self._guarded(silence_s):
            pieces = [await self._connection.receive(_READ_BYTES)]
            size_bytes = len(pieces[0])
            # The next call reports a closed connection.
            with suppress(TimeoutError, ConnectionError):
                async with asyncio.timeout(_GATHER_S):
                    while size_bytes < enough_bytes:
                        pieces.append(await self._connection.receive(_READ_BYTES))
                        size_bytes += len(pieces[-1])
        messages = await asyncio.to_thread(self._packets.feed, b"".join(pieces))
        if messages and messages[-1].startswith(b"\xff"):
            (number,) = struct.unpack_from("<H", messages[-1], 1)
            raise SqlFailed(number, messages[-1][_ERROR_TEXT_AT:].decode(errors="replace"))
        return messages

    def close(self) -> None:
        """Disconnect at once, which ends the session's statement and transaction."""
        self._connection.abort()

    @asynccontextmanager
    async def _guarded(self, silence_s: float = SILENCE_S) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(silence_s):
                yield
        except TimeoutError:
            raise Unreachable(f"the source has not answered for {silence_s} s") from None
        except (pymysql.Error, OSError) as error:
            match error:
                case pymysql.Error(args=(int(number), str(text))) if number not in _CLIENT_ERRORS:
                    raise SqlFailed(number, text) from None
            reason = error.__cause__ or error
            raise Unreachable(f"the connection to the source failed: {reason}") from None


@asynccontextmanager
async def connected(connect: Connect) -> AsyncIterator[Session]:
    """A new session on the current writer."""
    session = Session(await connect())
    try:
        await session.open()
        yield session
    finally:
        session.close()


def quoted(*names: str) -> str:
    """Quote names with backticks, and join them with dots into an identifier."""
    return ".".join(map(quote_name, names))
