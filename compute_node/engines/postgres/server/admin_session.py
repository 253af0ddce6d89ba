"""Boreal's own superuser sessions, isolated from anything that a user can set.

A database's owner can change the settings of all its sessions (`ALTER DATABASE … SET`) and disallow
connections. Options in the startup packet take precedence, so every setting that could end such a
session, block its work or change the meaning of its statements is pinned there. The others can only
slow it down. The walsender of `replication_client` has no database, but cluster-wide settings reach
it too.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from types import MappingProxyType
from typing import Any, Protocol
from urllib.parse import quote, urlencode

import psycopg
from psycopg import pq

from boreal.engines import locales
from boreal.errors import ProcessFailed
from boreal.observability import logs
from boreal.system.socket_paths import ShortPaths
from compute_node.config import ADMIN
from compute_node.engines.postgres.names import DATABASE

Connection = psycopg.AsyncConnection[tuple[object, ...]]

RESERVED = 10
"""The value of `superuser_reserved_connections`: the slots kept free for the agent's sessions."""
_TEMPLATE = "template1"
"""The fallback database, which not even its owner can close, rename or drop (`aurora_access.c`)."""

PINNED: Mapping[str, str] = MappingProxyType(
    {
        # The session's identity, and code that runs before its first statement.
        "role": "none",
        "local_preload_libraries": "",
        "session_preload_libraries": "",
        # An extension that users may preload and configure.
        "pgaudit.log": "none",
        # Settings that end or block its work. A standby rejects serializable transactions.
        "default_transaction_isolation": "read committed",
        "default_transaction_read_only": "off",
        "default_transaction_deferrable": "off",
        "statement_timeout": "0",
        "lock_timeout": "0",
        "idle_session_timeout": "0",
        "idle_in_transaction_session_timeout": "0",
        "wal_sender_timeout": "0",
        "debug_parallel_query": "off",
        "exit_on_error": "off",
        "temp_file_limit": "-1",
        "synchronous_commit": "on",
        # The meaning of its statements and the format of results.
        "search_path": "pg_catalog, pg_temp",
        "session_replication_role": "origin",
        "row_security": "off",
        "standard_conforming_strings": "on",
        "transform_null_equals": "off",
        "array_nulls": "on",
        "quote_all_identifiers": "off",
        "check_function_bodies": "on",
        "default_tablespace": "",
        "temp_tablespaces": "",
        "default_table_access_method": "heap",
        "createrole_self_grant": "",
        "password_encryption": "scram-sha-256",
        "client_min_messages": "notice",
        "DateStyle": "ISO, MDY",
        "IntervalStyle": "postgres",
        "TimeZone": "UTC",
        "bytea_output": "hex",
        "extra_float_digits": "1",
    }
)


def _options(settings: Mapping[str, str]) -> str:
    """Format settings as the startup packet's `options`, with spaces escaped."""
    escaped = {name: value.replace(" ", r"\ ") for name, value in settings.items()}
    return " ".join(f"-c {name}={value}" for name, value in escaped.items())


OPTIONS = _options(PINNED)
_FOR_SUPERUSERS = (
    "session_preload_libraries",
    "pgaudit.log",
    "temp_file_limit",
    "session_replication_role",
)
LESSER_OPTIONS = _options({name: PINNED[name] for name in PINNED if name not in _FOR_SUPERUSERS})
"""The startup options of the agent's sessions, without those that only a superuser may set."""

_log = logs.Log()


class AdminSessions(Protocol):
    """A source of the agent's superuser sessions, such as `server.Postgres`."""

    async def session(self) -> Connection:
        """The shared, long-lived session."""

    def connect(self, database: str) -> AbstractAsyncContextManager[Connection]:
        """A new session in `database`."""


async def open_session(
    *, host: Path | str, port: int, application: str, database: str = DATABASE, user: str = ADMIN
) -> Connection:
    """Open a superuser session in autocommit mode, over the Unix socket in `host`.

    If `DATABASE` disallows connections, a writer allows them again and a reader uses template1.
    Raises OperationalError if PostgreSQL accepts no connection.
    """
    try:
        return await _connect(host, port, application, database, user)
    except psycopg.OperationalError as error:
        if database != DATABASE:
            raise
        if lacking := re.search(r'initialized with LC_\w+ ("[^"]*")', str(error)):
            raise ProcessFailed(
                f"the cluster needs the locale {lacking[1]}, which is missing. {locales.REMEDY}"
            ) from error
        connection = await _connect(host, port, application, _TEMPLATE, user)
    if await _reopen(connection):
        # A session in the template would block CREATE DATABASE.
        await connection.close()
        connection = await _connect(host, port, application, database, user)
    return connection


async def open_raw_session(
    *, host: Path | str, port: int, application: str, database: bytes
) -> Connection:
    """Open a superuser session in autocommit mode that returns text as bytes.

    A database's name is in the encoding of the database it was created from. psycopg accepts only
    UTF-8 names, so this calls libpq directly. Raises OperationalError.
    """
    with ShortPaths() as short:
        parameters = {
            "host": str(short.of_directory(Path(host))),
            "port": port,
            "user": ADMIN,
            "dbname": database,
            "application_name": application,
            "client_encoding": "SQL_ASCII",
            "options": OPTIONS,
        }
        uri = f"postgresql://?{urlencode(parameters, quote_via=quote)}"
        raw = await asyncio.to_thread(pq.PGconn.connect, uri.encode())
        if raw.status != pq.ConnStatus.OK:
            message = raw.error_message.decode(errors="backslashreplace")
            raw.finish()
            raise psycopg.OperationalError(message)
        raw.nonblocking = 1
        connection: Connection = psycopg.AsyncConnection(raw)
        await connection.set_autocommit(True)
        return short.keep_for(connection)


async def rows(connection: Connection, query: str, *values: object) -> list[tuple[Any, ...]]:
    """Run a query, and return all its rows."""
    return await (await connection.execute(query.encode(), values or None)).fetchall()


async def _reopen(connection: Connection) -> bool:
    """Allow connections to `DATABASE` again. Return False on a standby, where that is
    impossible.
    """
    row = await (await connection.execute("select pg_is_in_recovery()")).fetchone()
    if row != (False,):
        return False
    await connection.execute(f"alter database {DATABASE} allow_connections true".encode())
    _log.warning("allowed connections again to a database that Boreal needs", database=DATABASE)
    return True


async def _connect(
    host: Path | str, port: int, application: str, database: str, user: str
) -> Connection:
    with ShortPaths() as short:
        connection = await psycopg.AsyncConnection.connect(
            host=str(short.of_directory(Path(host))),
            port=port,
            user=user,
            dbname=database,
            autocommit=True,
            application_name=application,
            client_encoding="UTF8",
            options=OPTIONS,
        )
        return short.keep_for(connection)  # a cancel request goes to the same path
