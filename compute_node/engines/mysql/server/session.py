"""The agent's SQL sessions on its `mysqld`, as the admin over the Unix socket."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Any

import aiomysql
import pymysql
from pymysql.constants.CR import CR_SERVER_LOST

from boreal.engines.mysql.compared_server import QuietCursor
from boreal.system.socket_paths import ShortPaths
from compute_node.config import ADMIN

Row = tuple[Any, ...]
Arguments = Sequence[object] | Mapping[str, object] | None

_SESSION_SETTINGS = (
    "SET SESSION sql_mode = 'STRICT_ALL_TABLES', wait_timeout = 31536000, max_execution_time = 0, "
    "sql_select_limit = 18446744073709551615, sql_safe_updates = OFF, time_zone = '+00:00', "
    "autocommit = ON, transaction_read_only = OFF, sql_require_primary_key = OFF, "
    "sql_big_selects = ON, "
    "sql_log_off = ON, min_examined_row_limit = 18446744073709551615"
)
"""The statement that resets the session variables whose global values users can change.

The agent's SQL must not depend on those values. The last two keep its statements out of the general
and the slow query log. The driver's own option does not switch autocommit on if its global value is
off.
"""


class Session:
    """A session in autocommit mode. It connects on first use, and again after a failure."""

    def __init__(self, socket: Path) -> None:
        self._socket = socket
        self._connection: aiomysql.Connection | None = None
        self._lock = asyncio.Lock()
        self.connections = 0
        """The number of connection attempts so far. Read only."""

    async def execute(self, sql: str, arguments: Arguments = None) -> list[Row]:
        """Run one statement and return its rows. Raises pymysql.Error."""
        async with self._lock:
            connection = self._connection = self._connection or await self._connect()
            try:
                async with connection.cursor() as cursor:
                    await cursor.execute(sql, arguments)
                    return list(await cursor.fetchall())
            except BaseException as error:
                # aiomysql fails in this way if another task closes it between two reads.
                if isinstance(error, AttributeError) and self._connection is not connection:
                    raise pymysql.OperationalError(CR_SERVER_LOST, "session closed") from error
                # After a cancellation, the answer would be taken for that of the next statement.
                if connection.closed or not isinstance(error, pymysql.DatabaseError):
                    self.close()
                raise

    async def _connect(self) -> aiomysql.Connection:
        self.connections += 1
        with ShortPaths() as short:
            return await aiomysql.connect(
                unix_socket=str(short.of(self._socket)),
                user=ADMIN,
                autocommit=True,
                charset="utf8mb4",
                init_command=_SESSION_SETTINGS,
                cursorclass=QuietCursor,
            )

    def close(self) -> None:
        """Close the connection. The next statement opens a new one."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None
