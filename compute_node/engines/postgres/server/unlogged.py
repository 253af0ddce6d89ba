"""Converts the relations that PostgreSQL does not log, so that they keep their rows from now on.

Boreal's extension logs every unlogged relation that is created under it (`extension/unlogged.c`).
Others come from a physical import, or from a volume of release 1.2 or earlier. They are recognized
by their init forks, and a new writer converts them before it admits clients.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import AsyncIterator, Iterable
from contextlib import asynccontextmanager
from pathlib import Path

import psycopg
from psycopg import sql

from boreal.observability import logs
from compute_node.engines.postgres.server.admin_session import AdminSessions, Connection, rows
from compute_node.engines.postgres.server.catalog import LOCK_TIMEOUT
from compute_node.engines.postgres.server.pgdata import AGENT_DIRECTORY

STAGE = f"{AGENT_DIRECTORY}/unlogged"
"""The directory in PGDATA for unlogged relations' saved files (`bundles.unlogged_appendix`)."""
PLACE_COMMAND = (
    f"test ! -d {STAGE} || (cd {STAGE} && for each in *; do "
    'mv -f "$each"/* ../../base/"$each"/ || exit 1; done) || exit 255'
)
"""The shell command that moves staged unlogged relations into place. PostgreSQL runs it in PGDATA.

If a move fails, the exit code above 125 is fatal to PostgreSQL: tables without their indexes would
be worse than empty ones.
"""

_DATABASE = """select convert_to(datname, 'SQL_ASCII'), datallowconn from pg_database
    where oid = %s and datconnlimit <> -2"""
_ALLOW = sql.SQL("alter database {} allow_connections {}")

_log = logs.Log()


def init_forks(pgdata: Path) -> dict[int, list[int]]:
    """Return the file numbers of the relations that have an init fork, by their database's OID."""
    found = defaultdict(list)
    for path in pgdata.glob("base/*/[0-9]*_init"):
        found[int(path.parent.name)].append(int(path.name.removesuffix("_init")))
    return found


async def convert(server: AdminSessions, pgdata: Path) -> None:
    """Give a WAL-logged file to each relation that has an init fork, on a new writer.

    A failure, such as a prepared transaction's lock, is logged. The next writer tries again.
    """
    for database, files in (await asyncio.to_thread(init_forks, pgdata)).items():
        try:
            for name, is_open in await rows(await server.session(), _DATABASE, database):
                async with _connect(server, name.decode(), is_open=is_open) as connection:
                    await _convert_files(connection, files)
        except (psycopg.DatabaseError, UnicodeError) as error:
            _log_failure(database=database, why=str(error))


async def _convert_files(connection: Connection, files: Iterable[int]) -> None:
    """Convert each relation in a transaction of its own, which bounds the number of locks."""
    for file in files:
        try:
            await connection.execute(f"{LOCK_TIMEOUT}; set boreal.log_relation = '{file}'".encode())
        except psycopg.errors.LockNotAvailable as error:
            _log_failure(database=connection.info.dbname, file=file, why=str(error))


@asynccontextmanager
async def _connect(server: AdminSessions, name: str, *, is_open: bool) -> AsyncIterator[Connection]:
    """Connect to a database. One that allows no connections is opened for that time."""
    session = await server.session()
    if not is_open:
        await session.execute(_ALLOW.format(sql.Identifier(name), sql.SQL("true")))
    try:
        async with server.connect(name) as connection:
            yield connection
    finally:
        if not is_open:
            await session.execute(_ALLOW.format(sql.Identifier(name), sql.SQL("false")))


def _log_failure(**details: object) -> None:
    _log.error("unlogged tables are not logged yet, and a restart will empty them", **details)
