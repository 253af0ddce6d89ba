"""A PostgreSQL server's side of the comparison of tables (`boreal.comparison`)."""

from __future__ import annotations

import re
from collections.abc import AsyncIterator, Callable, Collection
from contextlib import AbstractAsyncContextManager, AsyncExitStack, aclosing, asynccontextmanager
from typing import Any, Final

import psycopg
from psycopg.pq import TransactionStatus

from boreal.comparison.server import BUCKETS, Checksums, Column, Definition, Definitions, Table
from boreal.engines import POSTGRES
from boreal.engines.majors import NO_TRANSACTION_TIMEOUT
from boreal.engines.postgres.relations import IS_DECODED, NOT_RDSADMIN
from boreal.engines.postgres.table_checksum import PLATFORM, SETTINGS, row_hash
from boreal.engines.postgres.wal_positions import REPLAY_LSN
from boreal.engines.quoting import identifier, literal
from boreal.errors import BorealError, EngineError, NotNow, Refused, Unreachable
from boreal.names import DATABASES

# ruff: noqa: S608 - the queries are composed of constants and quoted names

Connect = Callable[[str], AbstractAsyncContextManager[psycopg.AsyncConnection[Any]]]
"""A function that opens an autocommit session in the named database."""

UNDEFINED_NAME: Final = frozenset({"42883", "42704", "42P01"})
"""The SQLSTATEs for a function, operator, type or table that is not on the search path."""
NO_INDEXES: Final = "set enable_indexscan = off; set enable_bitmapscan = off"
"""SQL that turns index scans off. A session whose planner is kept from calling users' functions
needs it, as it may misjudge a partial index's predicate.
"""
_SETTINGS: Final = {
    **SETTINGS,
    "default_transaction_isolation": "read committed",
    "default_transaction_read_only": "off",
    "synchronous_commit": "on",
    "constraint_exclusion": "off",
    "jit": "off",
    "statement_timeout": "0",
    "idle_in_transaction_session_timeout": "0",
    "lock_timeout": "1200ms",  # autovacuum gives way after a second
}
_SET_UP: Final = "; ".join(
    (
        "begin isolation level read committed",  # a standby refuses a serializable default
        *(f"set {name} = '{value}'" for name, value in _SETTINGS.items()),
        "select set_config(name, '0', false) from pg_settings where name = 'idle_session_timeout'",
        NO_TRANSACTION_TIMEOUT,
        "commit",
    )
)
_DATABASES: Final = f"""select datname from pg_database
  where datallowconn and datconnlimit <> -2 and {NOT_RDSADMIN}"""
_TABLES: Final = """select oid::regclass::text, 8192::bigint * (relpages + coalesce((
    select relpages from pg_class where oid = c.reltoastrelid), 0)) from pg_class c
  where relkind in ('r', 'm') and {} and relispopulated and oid >= 16384
  union all select 'pg_largeobject', pg_relation_size('pg_largeobject')
  where pg_relation_size('pg_largeobject') > 0 and has_table_privilege('pg_largeobject', 'select')
"""
_RELATION: Final = f"""select oid, relkind = 'p', xmin::text, (select p::text from ({PLATFORM}) p),
    (select max(extcondition[array_position(extconfig, c.oid)]) from pg_extension),
    (select reset_val from pg_settings where name = 'TimeZone')
  from pg_class c where oid = to_regclass({{}})
  and relkind in ('r', 'p', 'm') and relpersistence in ({{}}) and relispopulated"""
_COLUMNS: Final = """select attname, format_type(atttypid, atttypmod), atttypid < 10000,
    attgenerated::text
  from pg_attribute where attrelid = {} and attnum > 0 and not attisdropped order by attnum"""
_ALL_SCHEMAS: Final = """select set_config('search_path', string_agg(quote_ident(nspname), ','
  order by oid), true) from pg_namespace where nspname !~ '^pg_'"""
_RUN_AS: Final = """create function pg_temp.boreal_scan(query text)
    returns table (bucket bigint, total numeric) language plpgsql security definer
    as 'begin return query execute query; end';
  alter function pg_temp.boreal_scan(text) owner to {}; set local transaction_read_only = on"""
_ERRORS: Final[dict[str, type[BorealError]]] = {
    # A conflict with recovery, a deadlock, a lock timeout; something was dropped.
    **dict.fromkeys(("40001", "40P01", "55P03", "42703", "42P01", "3F000", "57P04"), NotNow),
    # A missing privilege; a materialized view cannot be locked.
    **dict.fromkeys(("42501", "42809"), Refused),
}


def connector(conninfo: str, **options: Any) -> Connect:
    """Make a function that connects to a named database with the given libpq parameters.

    With `client_encoding` SQL_ASCII, any name can be read.
    """

    @asynccontextmanager
    async def connect(database: str) -> AsyncIterator[psycopg.AsyncConnection[Any]]:
        connection = await psycopg.AsyncConnection.connect(
            conninfo, dbname=database, autocommit=True, prepare_threshold=None, **options
        )
        try:
            yield connection
        finally:
            await connection.close()

    return connect


class PostgresServer:
    """A session on a PostgreSQL server that computes tables' checksums for a comparison with a
    replica.

    It implements `boreal.comparison.server.Server`.
    """

    def __init__(
        self,
        connect: Connect,
        *,
        database: str = DATABASES[POSTGRES],
        row_versions: bool = False,
        skips_functions: bool = False,
        unlogged: bool = False,
    ) -> None:
        """Store how to connect. The first session is opened in `database` when it is needed.

        `row_versions` is for a primary and its standby. A row's hash then includes its xmin and
        chooses its bucket, so that rows which change all the time need no lock.

        `skips_functions` says that `connect` logs in as the role of a blue/green comparison, for
        which Boreal's extension keeps the planner from calling users' functions.

        Without `unlogged`, an unlogged table is taken to be missing. With it, `tables` still lists
        one only if the server replicates it.
        """
        self._connect = connect
        self._database = database
        self._row_versions = row_versions
        self._skips_functions = skips_functions
        self._persistences = "'p', 'u'" if unlogged else "'p'"
        self._list_tables = _TABLES.format(IS_DECODED if unlogged else "relpersistence = 'p'")
        self._connection: psycopg.AsyncConnection[Any] | None = None
        self._opened = AsyncExitStack()

    async def tables(self) -> dict[Table, int]:
        """List the tables of all databases, with their estimated sizes in bytes.

        A database that cannot be listed gets the one table `*`, for which `describe` says why.
        """
        found: dict[Table, int] = {}
        # A session in a template would make CREATE DATABASE wait.
        listed = f"{_DATABASES} and not datistemplate" if self._row_versions else _DATABASES
        for (database,) in await self.rows(listed):
            try:
                sizes = await self.rows(self._list_tables, database)
            except Refused:
                sizes = [("*", 0)]
            found |= {Table(database, name): size_bytes for name, size_bytes in sizes}
        return found

    async def describe(self, table: Table) -> Definition | None:
        """Read a table's columns and what else its comparison needs; None if the table does not
        exist.

        A partitioned table includes its partitions' rows; a parent table has only its own.
        """
        query = _RELATION.format(literal(table.name), self._persistences)
        found = await self.rows(query, table.database)
        if not found:
            return None
        ((oid, is_partitioned, version, platform, condition, time_zone),) = found
        listed = await self.rows(_COLUMNS.format(oid))
        columns = {
            name: Column(type=kind, has_builtin_type=is_builtin, is_generated=bool(generated))
            for name, kind, is_builtin, generated in listed
            if generated != "v"
        }
        relation = table.name if is_partitioned else f"only {table.name}"
        if self._row_versions:  # a rewrite of the table gives it another version, and new xmins
            return Definition(columns={**columns, "xmin": Column(type=version)}, relation=relation)
        return Definition(
            columns=columns,
            time_zone=time_zone,
            relation=relation,
            condition=condition or "",
            platform=platform,
            virtual=tuple(name for name, *_ in listed if name not in columns),
        )

    def checksum_query(
        self, definitions: Definitions, own: Definition, buckets: Collection[int] = ()
    ) -> str:
        """Build the query that sums a table's row hashes for each hash bucket, or only for
        `buckets`.

        Where a column's type differs between the servers, the source's values are read as the
        replica's type.
        """
        portable = definitions.source.platform != definitions.replica.platform
        values = [_value(name, definitions, own) for name in definitions.columns]
        rows = own.relation
        if condition := definitions.source.condition:
            rows = f"(select * from {rows} {condition}) t"
        hashes = f"(select {row_hash(values, portable=portable)} as hash from {rows} offset 0) h"
        bucket = f"(hash & {BUCKETS - 1}::bigint)"
        chosen = f"where {bucket} = any (array{sorted(buckets)}::bigint[])" if buckets else ""
        return f"select {bucket}, sum(hash) from {hashes} {chosen} group by 1"

    async def checksums(self, table: Table, query: str) -> Checksums:
        """Run a checksum query, and return the sum of the rows' hashes for each bucket.

        If a name is undefined, it retries with every schema on the search path: the planner inlines
        the SQL functions of indexes, which may need that.
        """
        first = NO_INDEXES if self._skips_functions else ""
        try:
            return await self.scan(table.database, query, first=first)
        except EngineError as error:
            if error.sqlstate not in UNDEFINED_NAME:
                raise
        return await self.scan(table.database, query, first=f"{first}; {_ALL_SCHEMAS}")

    async def scan(
        self, database: str, query: str, *, role: str = "", first: str = ""
    ) -> Checksums:
        """Run the statements `first` and then a checksum query, roll both back, and return the
        checksums.

        With a `role`, the query runs in a SECURITY DEFINER function. Unlike SET ROLE, that cannot
        be undone by the functions that it calls.
        """
        if role:
            first = f"{_RUN_AS.format(role)}; {first}"
            query = f"select * from pg_temp.boreal_scan({literal(query)})"
        async with self._transaction(database, first):
            return {bucket: int(total) for bucket, total in await self.rows(query)}

    async def position(self) -> str:
        """The server's present WAL position, as the LSN of a logical message that it commits.

        That commit also makes the server send the WAL of earlier asynchronous commits to its
        replicas.
        """
        ((lsn,),) = await self.rows("select pg_logical_emit_message(true, 'boreal', '')::text")
        return str(lsn)

    async def has_replayed(self, position: str) -> bool:
        """Whether this standby has replayed the WAL up to the LSN `position`."""
        return bool(await self.rows(f"select where {REPLAY_LSN} >= '{position}'"))

    @asynccontextmanager
    async def writes_blocked(self, table: Table) -> AsyncIterator[None]:
        """Block writes to a table until the context exits, with a SHARE lock, which lets queries go
        on.
        """
        if self._row_versions:
            raise Refused("versions of rows are compared without a lock")
        timeout = "set idle_in_transaction_session_timeout = '3s'"
        async with aclosing(PostgresServer(self._connect, database=table.database)) as locker:
            await locker.rows(f"{timeout}; begin; lock only {table.name} in share mode")
            yield
            await locker.rows("rollback")  # it fails if the lock was lost

    def snapshot(self, table: Table) -> AbstractAsyncContextManager[None]:
        """Return a context that holds a repeatable-read snapshot of the table.

        The table is locked against TRUNCATE and rewrites, which would hide its rows.
        """
        lock = f"lock {table.name} in access share mode"
        isolation = "set transaction isolation level repeatable read"
        return self._transaction(table.database, f"{isolation}; {lock}; select")

    async def aclose(self) -> None:
        """Close the session. A cancelled query needs no kill, since the driver has ended it."""
        await self._opened.aclose()

    async def rows(self, sql: str, database: str | None = None) -> list[Any]:
        """Run statements in `database`, or in the one used last. Returns the first one's rows."""
        connection = await self._session(database or self._database)
        try:
            cursor = await connection.execute(sql.encode(errors="surrogateescape"), prepare=False)
            found = [] if cursor.description is None else await cursor.fetchall()
        except psycopg.Error as error:
            reason, sqlstate = str(error).partition("\n")[0], error.sqlstate or ""
            kind = _ERRORS.get(sqlstate, Unreachable if connection.closed else None)
            if kind and not (sqlstate in UNDEFINED_NAME and _is_from_users_function(error)):
                raise kind(reason) from None
            raise EngineError(reason, sqlstate=sqlstate) from None
        return [tuple(map(_decoded, row)) for row in found]

    @asynccontextmanager
    async def _transaction(self, database: str, first: str) -> AsyncIterator[None]:
        """Run `first` and the context's body in a transaction or subtransaction that is then rolled
        back.
        """
        info = (await self._session(database)).info
        is_nested = info.transaction_status is TransactionStatus.INTRANS
        try:
            await self.rows(f"{'savepoint scan' if is_nested else 'begin'}; {first}")
            yield
        finally:
            if info.transaction_status in {TransactionStatus.INTRANS, TransactionStatus.INERROR}:
                await self.rows("rollback to scan" if is_nested else "rollback")

    async def _session(self, database: str) -> psycopg.AsyncConnection[Any]:
        if self._connection is None or self._connection.closed or database != self._database:
            async with AsyncExitStack() as opened:
                try:
                    connection = await opened.enter_async_context(self._connect(database))
                    await connection.execute(_SET_UP.encode())
                except (psycopg.Error, UnicodeError) as error:
                    is_up = self._connection is not None and not self._connection.closed
                    reason = str(error).partition("\n")[0]
                    raise (Refused if is_up else Unreachable)(f"no session: {reason}") from None
                await self.aclose()
                self._opened = opened.pop_all()
            self._connection, self._database = connection, database
        return self._connection


def _is_from_users_function(error: psycopg.Error) -> bool:
    """Whether the error arose in a function that the query calls, and not in the query itself."""
    innermost = (error.diag.context or "").partition("\n")[0]
    return bool(innermost) and "boreal_scan" not in innermost


def _value(column: str, definitions: Definitions, own: Definition) -> str:
    """An SQL expression for a column's value in a form that is comparable between source and
    replica.

    Where the types differ it converts by way of text, as logical replication does.
    """
    source, replica = definitions.source.columns[column], definitions.replica.columns[column]
    name = identifier(column)  # the majors have different keywords
    if {source.type, replica.type} == {"real", "double precision"}:
        return f"{name}::real"  # ALTER TABLE widens a value to other digits than replication
    if own.columns[column].type == replica.type or not replica.has_builtin_type:
        return name
    if re.fullmatch(
        r"timestamp\S* without .*,timestamp\S* with .*", f"{source.type},{replica.type}"
    ):
        return f"({name} at time zone {literal(own.time_zone)}::text)::{replica.type}"
    text = f"case pg_catalog.num_nulls({name}) when 0 then pg_catalog.concat({name}) end"
    return f"({text})::{replica.type}"


def _decoded(value: object) -> object:
    return value.decode(errors="surrogateescape") if isinstance(value, bytes) else value
