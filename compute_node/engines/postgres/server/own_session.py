"""The sessions that Boreal opens for itself, all of them here: nothing a user can set reaches them.

The owner of a database may give every session in it other settings (`ALTER DATABASE … SET`), and
close it. What the startup packet says comes before any of that. So each setting is pinned there
that could end such a session, have it refuse its work or change what its statements mean; the
others only make it slower. A walsender for `replication_client` is in no database, but what users
chose for the whole cluster reaches it, too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from pathlib import Path
from types import MappingProxyType
from urllib.parse import quote, urlencode

import psycopg
from psycopg import pq

from boreal.observability import logs
from compute_node.config import ADMIN
from compute_node.engines.postgres.names import DATABASE

Connection = psycopg.AsyncConnection[tuple[object, ...]]

RESERVED = 10
"""Connections kept free for these sessions, however many clients there are."""
_TEMPLATE = "template1"
"""It is ours: no user can close, rename or drop it."""

PINNED: Mapping[str, str] = MappingProxyType(
    {
        # Who it is, and what runs before its first statement.
        "role": "none",
        "local_preload_libraries": "",
        "session_preload_libraries": "",
        # What ends or refuses its work. A standby knows no serializable transactions.
        "default_transaction_isolation": "read committed",
        "default_transaction_read_only": "off",
        "default_transaction_deferrable": "off",
        "statement_timeout": "0",
        "lock_timeout": "0",
        "idle_session_timeout": "0",
        "idle_in_transaction_session_timeout": "0",
        "exit_on_error": "off",
        "temp_file_limit": "-1",
        "synchronous_commit": "on",
        # What its statements mean, and what it is answered.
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
    """As the startup packet wants them: arguments of a command line, spaces escaped."""
    escaped = {name: value.replace(" ", r"\ ") for name, value in settings.items()}
    return " ".join(f"-c {name}={value}" for name, value in escaped.items())


OPTIONS = _options(PINNED)

_log = logs.Log()


async def open_session(
    *, host: Path | str, port: int, application: str, database: str = DATABASE
) -> Connection:
    """Open a superuser's session in autocommit mode, over the unix socket in `host`.

    In `DATABASE`, however closed that is: a writer opens it again, and where nothing can be written
    another one serves as well. OperationalError if PostgreSQL takes no connection.
    """
    try:
        return await _connect(host, port, application, database)
    except psycopg.OperationalError:
        if database != DATABASE:
            raise
        connection = await _connect(host, port, application, _TEMPLATE)
    if await _reopen(connection):
        # Not to stay: nobody could copy the template, as CREATE DATABASE does.
        await connection.close()
        connection = await _connect(host, port, application, database)
    return connection


async def open_raw_session(
    *, host: Path | str, port: int, application: str, database: bytes
) -> Connection:
    """Open a superuser's session in autocommit mode that converts no text: it returns bytes.

    A database's name is in the encoding of the database it was created from, which need not be
    UTF-8. psycopg takes only UTF-8 for it, so libpq is called directly. OperationalError.
    """
    parameters = {
        "host": str(host),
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
    return connection


async def _reopen(connection: Connection) -> bool:
    """Let sessions into `DATABASE` again; whether that could be done."""
    row = await (await connection.execute("select pg_is_in_recovery()")).fetchone()
    if row != (False,):
        return False
    await connection.execute(f"alter database {DATABASE} allow_connections true".encode())
    _log.warning("opened a database again that Boreal works in", database=DATABASE)
    return True


async def _connect(host: Path | str, port: int, application: str, database: str) -> Connection:
    return await psycopg.AsyncConnection.connect(
        host=str(host),
        port=port,
        user=ADMIN,
        dbname=database,
        autocommit=True,
        application_name=application,
        client_encoding="UTF8",
        options=OPTIONS,
    )
