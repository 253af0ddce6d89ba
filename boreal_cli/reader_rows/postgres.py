"""A PostgreSQL instance's side of the comparison."""

from __future__ import annotations

from typing import Any, Final, Self

import psycopg

from boreal.engines import POSTGRES
from boreal.engines.majors import NO_TRANSACTION_TIMEOUT
from boreal.engines.postgres.table_checksum import SETTINGS
from boreal.errors import BorealError, Failed, NotNow, Refused, Unreachable
from boreal.names import DATABASES
from boreal_cli.reader_rows.instance import BUCKETS, DEFINITION, Checksums, Table

_SETTINGS: Final = {
    **SETTINGS,
    "default_transaction_isolation": "read committed",
    "statement_timeout": "0",
    "idle_session_timeout": "0",
    "lock_timeout": "1s",
}
_OPTIONS: Final = " ".join(f"-c{n}={value}".replace(" ", "\\ ") for n, value in _SETTINGS.items())
_DATABASES: Final = """select datname from pg_database
    where datallowconn and not datistemplate and datconnlimit <> -2"""
_TABLES: Final = """select oid::regclass::text from pg_class
    where relkind in ('r', 'm') and relpersistence = 'p' and relispopulated and oid >= 16384"""
_VERSION: Final = "select xmin::text::bigint from pg_class where oid = to_regclass(E'{}')"
_SUMS: Final = f"""select hash & {BUCKETS - 1}, sum(hash) from (
    select hashtextextended(row(t.xmin, t.*)::text collate "C", {{version}}) as hash
    from only {{name}} t offset 0) hashes group by 1"""  # noqa: S608
_ERRORS: Final[dict[str | None, type[BorealError]]] = {
    # A conflict with recovery, a deadlock, a lock timeout; a table, schema or database is gone.
    **dict.fromkeys(("40001", "40P01", "55P03", "42P01", "3F000", "57P04"), NotNow),
    "42501": Refused,
}


class PostgresInstance:
    """See `Instance`. A table is a database and a quoted name, whose bytes need not be UTF-8."""

    def __init__(self, dsn: str) -> None:
        self._dsn = dsn
        self._database = DATABASES[POSTGRES]
        self._connection: psycopg.AsyncConnection[Any] | None = None

    async def tables(self) -> set[Table]:
        """A database that cannot be listed has one table, for which `checksums` says why."""
        tables: set[Table] = set()
        for (raw,) in await self._rows(_DATABASES):
            database = raw.decode(errors="replace")
            try:
                listed = await self._rows(_TABLES, database)
            except Refused:
                listed = [(b"*",)]
            tables |= {(database, name.decode(errors="surrogateescape")) for (name,) in listed}
        return tables

    async def position(self) -> str:
        """An LSN. The message has the WAL of asynchronous commits sent too."""
        ((lsn,),) = await self._rows("select pg_logical_emit_message(true, 'boreal', '') - '0/0'")
        return str(lsn)

    async def has_replayed(self, position: str) -> bool:
        """See `Instance`."""
        ((lsn,),) = await self._rows("select pg_last_wal_replay_lsn() - '0/0'")
        return bool(lsn >= int(position))

    async def checksums(self, table: Table) -> Checksums:
        """A row's hash includes its version and the table's, so no hash ever returns."""
        database, name = table
        literal = name.replace("\\", "\\\\").replace("'", "''")
        for (version,) in await self._rows(_VERSION.format(literal), database):
            sums = await self._rows(_SUMS.format(version=version, name=name), database)
            return {DEFINITION: version} | {bucket: int(total) for bucket, total in sums}
        return {}

    async def align(self, reader: Self, table: Table) -> bool:  # noqa: ARG002
        """A version that one side has in three rounds existed throughout the second."""
        return True

    async def close(self) -> None:
        """See `Instance`."""
        if self._connection is not None:
            await self._connection.close()

    async def _rows(self, sql: str, database: str | None = None) -> list[Any]:
        connection = await self._session(database or self._database)
        try:
            return await (await connection.execute(sql.encode(errors="surrogateescape"))).fetchall()
        except psycopg.Error as error:
            otherwise = Unreachable if connection.closed else Failed
            raise _ERRORS.get(error.sqlstate, otherwise)(str(error).partition("\n")[0]) from None

    async def _session(self, database: str) -> psycopg.AsyncConnection[Any]:
        if self._connection is None or self._connection.closed or database != self._database:
            try:
                connection = await psycopg.AsyncConnection.connect(
                    self._dsn,
                    dbname=database,
                    application_name="boreal_verify",
                    client_encoding="SQL_ASCII",
                    options=_OPTIONS,
                    autocommit=True,
                    prepare_threshold=None,
                )
                await connection.execute(NO_TRANSACTION_TIMEOUT)
            except psycopg.Error as error:
                kind = Unreachable if self._connection is None else Refused
                reason = str(error).partition("\n")[0]
                raise kind(f"the master user has no session: {reason}") from None
            await self.close()
            self._connection, self._database = connection, database
        return self._connection
