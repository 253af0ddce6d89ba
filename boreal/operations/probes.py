"""Checks by SQL that a server answers, as the master user."""

from __future__ import annotations

import asyncio
import importlib
from urllib.parse import urlsplit

from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.engines import MYSQL
from boreal.system.environment import own_conninfo

_CONNECT_S = 5.0
_NOT_WRITER = "the server that answers is a reader"
_PINNED = (
    "-c default_transaction_isolation=read\\ committed -c local_preload_libraries= "
    "-c search_path=pg_catalog -c statement_timeout=0 -c idle_session_timeout=0"
)
"""The probe's connection options. They override role-level settings that a reader would refuse, or
that would end the session.
"""
_SHUT_OUT = (
    *("password authentication failed", "is not permitted to log in", "too many connections for"),
    *("is not currently accepting connections", "permission denied for database"),
)
"""Errors that show that PostgreSQL serves, although the master user may not log in."""
_MYSQL_NOT_SERVED = frozenset({0, 1053, *range(2000, 3000)})
"""The error codes that mean that MySQL does not serve: the endpoints' refusal and the client's own
errors.
"""


def load_driver(engine: str) -> None:
    """Import the engine's driver now, which saves the first probe a tenth of a second."""
    importlib.import_module("pymysql" if engine == MYSQL else "psycopg")


async def sql_problem(engine: str, dsn: str, *, as_writer: bool) -> str:
    """Why the server at `dsn` answers no query, as a writer if `as_writer`. Empty if it does, or is
    up but refuses the master user.
    """
    if engine == MYSQL:
        # A writer has super_read_only too, during an import.
        query = "select not @@innodb_read_only" if as_writer else "select true"
        return await asyncio.to_thread(_problem_in_mysql, dsn, query)
    query = "select not pg_is_in_recovery()" if as_writer else "select true"
    return await _problem_in_postgres(dsn, query)


async def _problem_in_postgres(dsn: str, query: str) -> str:
    import psycopg  # takes a tenth of a second, and is only needed once all else is well

    within_s = stretched_s(_CONNECT_S)
    try:
        async with (
            asyncio.timeout(within_s),
            await psycopg.AsyncConnection.connect(
                own_conninfo(dsn, options=_PINNED), autocommit=True
            ) as connection,
        ):
            cursor = await connection.execute(query.encode())
            return "" if await cursor.fetchone() == (True,) else _NOT_WRITER
    except psycopg.OperationalError as error:
        return "" if any(words in str(error) for words in _SHUT_OUT) else str(error)
    except TimeoutError:
        return f"no answer in {within_s:.0f} s"


def _problem_in_mysql(dsn: str, query: str) -> str:
    import pymysql

    url, within_s = urlsplit(dsn), stretched_s(_CONNECT_S)
    try:
        with (
            pymysql.connect(
                host=url.hostname,
                port=url.port or 0,
                user=url.username,
                password=url.password or "",
                connect_timeout=within_s,
                read_timeout=within_s,
            ) as connection,
            connection.cursor() as cursor,
        ):
            cursor.execute(query)
            return "" if cursor.fetchone() == (1,) else _NOT_WRITER
    except pymysql.MySQLError as error:
        code = error.args[0] if error.args else None
        return "" if isinstance(code, int) and code not in _MYSQL_NOT_SERVED else repr(error)
