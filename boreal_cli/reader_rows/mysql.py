"""A MySQL instance's side of the comparison."""

from __future__ import annotations

import ssl
from collections.abc import Sequence
from contextlib import suppress
from typing import Any, Final, Self

import aiomysql
import pymysql
from pymysql.constants import ER

from boreal.engines.mysql.table_checksum import COLUMNS, row_hash
from boreal.engines.mysql.tokens import TableName
from boreal.errors import BorealError, Failed, NotNow, Refused, Unreachable
from boreal.names import MASTER_USER
from boreal_cli.login import Login
from boreal_cli.reader_rows.instance import BUCKETS, DEFINITION, Checksums, Table

_SETTINGS: Final = """SET sql_mode = '', autocommit = ON, transaction_isolation = 'REPEATABLE-READ',
    max_execution_time = 0, wait_timeout = 86400, lock_wait_timeout = 1"""
_TABLES: Final = """SELECT table_schema, table_name FROM information_schema.tables
    WHERE table_type = 'BASE TABLE'
        AND table_schema NOT IN ('mysql', 'sys', 'performance_schema')"""
_SNAPSHOT: Final = "START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY"
_ERRORS: Final[dict[int, type[BorealError]]] = {
    **dict.fromkeys((ER.LOCK_WAIT_TIMEOUT, ER.LOCK_DEADLOCK, ER.TABLE_DEF_CHANGED), NotNow),
    **dict.fromkeys((ER.BAD_DB_ERROR, ER.NO_SUCH_TABLE, ER.BAD_FIELD_ERROR), NotNow),
    **dict.fromkeys((ER.TABLEACCESS_DENIED_ERROR, ER.COLUMNACCESS_DENIED_ERROR), Refused),
    ER.QUERY_INTERRUPTED: NotNow,
}


class MysqlInstance:
    """See `Instance`."""

    def __init__(self, login: Login, tls: ssl.SSLContext | None) -> None:
        self._login, self._tls = login, tls
        self._connection: aiomysql.Connection | None = None

    async def tables(self) -> set[Table]:
        """Those in `mysql` differ by design: statistics, GTIDs and the replication password."""
        return set(await self._rows(_TABLES))

    async def position(self) -> str:
        """A GTID set."""
        return str((await self._rows("SELECT @@global.gtid_executed"))[0][0])

    async def has_replayed(self, position: str) -> bool:
        """It waits for up to a second."""
        return not (await self._rows("SELECT wait_for_executed_gtid_set(%s, 1)", [position]))[0][0]

    async def checksums(self, table: Table) -> Checksums:
        """Of the stored columns. It ends the transaction of `align`."""
        try:
            if not (columns := await self._rows(COLUMNS, table)):
                return {}
            hashed, name = row_hash(columns), TableName(*table).quoted
            sums = f"SELECT {hashed} % {BUCKETS}, SUM({hashed}) FROM {name} GROUP BY 1"  # noqa: S608
            found = {bucket: int(total) for bucket, total in await self._rows(sums)}
            return {DEFINITION: hash(tuple(columns)), **found}
        finally:
            if self._connection is not None and not self._connection.closed:
                await self._rows("ROLLBACK")

    async def align(self, reader: Self, table: Table) -> bool:
        """Begin both snapshots under a read lock: a row can return to an earlier value."""
        locker = MysqlInstance(self._login, self._tls)
        try:
            with suppress(BorealError):  # the comparison goes on without
                await locker._rows("SET wait_timeout = 3")  # in case this process is suspended
                await locker._rows(f"LOCK TABLES {TableName(*table).quoted} READ")
                if await reader.has_replayed(await self.position()):
                    await self._rows(_SNAPSHOT)
                    await reader._rows(_SNAPSHOT)
                    await locker._rows("UNLOCK TABLES")
                    return True
            return False
        finally:
            await locker.close()

    async def close(self) -> None:
        """See `Instance`."""
        if self._connection is not None:
            with suppress(OSError, pymysql.Error):  # it is closed already
                await self._connection.ensure_closed()
            self._connection.close()

    async def _rows(self, sql: str, arguments: Sequence[str] | None = None) -> list[Any]:
        try:
            self._connection = self._connection or await aiomysql.connect(
                host=self._login.host,
                port=self._login.port,
                user=MASTER_USER,
                # As the driver encodes it.
                password=self._login.password.encode().decode("latin1"),
                ssl=self._tls,
                charset="utf8mb4",
                autocommit=True,
                init_command=_SETTINGS,
            )
            async with self._connection.cursor() as cursor:
                await cursor.execute(sql, arguments)
                return list(await cursor.fetchall())
        except (OSError, pymysql.Error) as error:
            if self._connection is None or self._connection.closed or isinstance(error, OSError):
                raise Unreachable(f"the master user has no session: {error}") from None
            raise _ERRORS.get(error.args[0], Failed)(str(error.args[-1])) from None
