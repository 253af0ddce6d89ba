"""The search path for users' functions in checks, indexes, generated columns and domains.

An import's sessions have an empty path, as pg_dump's statements require. A function that names
another without its schema gets its database's path, as it does in the subscription's worker.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from contextlib import aclosing, contextmanager

from psycopg.pq import TransactionStatus

from boreal.engines.majors import Major
from boreal.engines.postgres.database_settings import DATABASE_SETTING
from boreal.engines.postgres.search_path import failures
from boreal.engines.quoting import literal
from data_import.postgres.server import Server, Session, run, value
from data_import.source import Finding, refused

DEFAULT_PATH = '"$user", public'
_CURRENT = "select pg_catalog.current_setting('search_path')"


def database_path(session: Session) -> str:
    """Return the search path of the session's database, without "$user", which differs by
    server.
    """
    path: str = value(session, DATABASE_SETTING) or DEFAULT_PATH
    return "pg_catalog, " + path.replace('"$user"', "pg_catalog")


def is_path_empty(session: Session) -> bool:
    """Whether the session's search path is empty, as pg_dump's output sets it."""
    return bool(value(session, f"{_CURRENT} in ('', '\"\"')"))


@contextmanager
def searching(session: Session, path: str | bytes) -> Iterator[None]:
    """Set the search path within the block, if it is empty. A `path` in bytes is SET's argument."""
    if not is_path_empty(session):
        yield
        return
    if isinstance(path, bytes):
        session.execute(b"set search_path to " + path)
    else:
        run(session, f"select set_config('search_path', {literal(path)}, false)")
    try:
        yield
    finally:
        # A failed transaction's rollback restores the setting.
        if session.info.transaction_status in {TransactionStatus.IDLE, TransactionStatus.INTRANS}:
            run(session, "select pg_catalog.set_config('search_path', '', false)")


def check_functions(server: Server, source: Session, major: Major) -> list[Finding]:
    """Return a refusal for each function that would fail during the copy into that major
    version.
    """

    async def probe(path: str, condition: str) -> list[str]:
        async with aclosing(server.compared()) as session:
            return await failures(session, server.database, literal(path), condition)

    # NOT VALID checks take effect after the last row has arrived.
    found = asyncio.run(probe(database_path(source), "kind <> 'not valid'"))
    if not found and major.restricts_maintenance_path:
        found = asyncio.run(probe("", "kind = 'index'"))
    return [refused(f"in database {server.database}, the copy would stop at {x}") for x in found]
