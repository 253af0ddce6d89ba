"""The relation forks that `boreal verify` compares, from PostgreSQL's catalogs.

The work grows with the database, so this must not run on the agent's event loop.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractAsyncContextManager
from pathlib import Path
from typing import cast

import psycopg

from boreal.engines.postgres.pages import PageKind
from boreal.types import PAGE_BYTES, RELATION_SEGMENT_BLOCKS, Fork, RelationFork
from compute_node.engines.postgres.names import DATABASE
from compute_node.engines.postgres.server import pgdata
from compute_node.engines.postgres.server.server import Connection
from compute_node.verify.targets import Target

Connect = Callable[[bytes], AbstractAsyncContextManager[Connection]]
"""A function that opens a superuser connection to a database.

The connection returns text as bytes, because catalog names can be in any encoding.
"""

# -2 is DATCONNLIMIT_INVALID_DB (pg_database.h): DROP DATABASE was interrupted.
_DATABASES = """
select oid::int8, datname::text from pg_database
 where datallowconn and datconnlimit <> -2 order by datname
"""
_RELATIONS = """
select quote_ident(n.nspname) || '.' || quote_ident(c.relname), pg_relation_filenode(c.oid)::int8,
       c.relisshared, coalesce(h.prosrc, ''), c.relkind::text
  from pg_class c join pg_namespace n on n.oid = c.relnamespace
       left join pg_am a on a.oid = c.relam left join pg_proc h on h.oid = a.amhandler
 where pg_relation_filenode(c.oid) is not null and c.relpersistence <> 't'
 order by 1
"""

_KINDS = {
    "heap_tableam_handler": PageKind.HEAP,
    "bthandler": PageKind.BTREE,
    "hashhandler": PageKind.HASH,
    "ginhandler": PageKind.GIN,
    "gisthandler": PageKind.GIST,
    "spghandler": PageKind.SPGIST,
    "brinhandler": PageKind.BRIN,
}
"""The page kind of each access method, by the name of its handler function.

The method's own name is not used, because a user can register a built-in one under any name.
"""


async def catalog_targets(connect: Connect, path: Path) -> tuple[list[Target], dict[str, str]]:
    """Every WAL-logged fork that the catalogs name, with its local size.

    Also returns the error for each database that could not be queried. A database that was dropped
    meanwhile is skipped.
    """
    found: list[Target] = []
    silent: dict[str, str] = {}
    for oid, name in (await _databases(connect)).items():
        try:
            found += await _of_database(connect, path, oid, name)
        except psycopg.Error as error:
            if oid in await _databases(connect):
                silent[_text(name)] = str(error).strip()
    # A shared relation is in every database's catalogs.
    return list({target.fork: target for target in reversed(found)}.values())[::-1], silent


async def _databases(connect: Connect) -> dict[int, bytes]:
    """The databases that allow connections. Forks of the others are compared as orphans."""
    async with connect(DATABASE.encode()) as connection:
        rows = await (await connection.execute(_DATABASES)).fetchall()
    return {int(str(oid)): cast("bytes", name) for oid, name in rows}


def _text(value: object) -> str:
    """Convert a query result to printable text, with an escape for each byte that is not UTF-8."""
    return value.decode(errors="backslashreplace") if isinstance(value, bytes) else str(value)


async def _of_database(connect: Connect, path: Path, oid: int, database: bytes) -> list[Target]:
    async with connect(database) as connection:  # briefly: the session blocks DROP DATABASE
        rows = await (await connection.execute(_RELATIONS)).fetchall()
    found = []
    for row in rows:
        name, number, is_shared, handler, relkind = row
        tablespace = pgdata.GLOBAL_TABLESPACE if is_shared else pgdata.DEFAULT_TABLESPACE
        for kept in (Fork.MAIN, Fork.VM):
            fork = RelationFork(tablespace, 0 if is_shared else oid, int(str(number)), kept)
            blocks = local_blocks(path, fork)
            if blocks is not None:
                kind = _kind(kept, _text(handler), _text(relkind))
                found.append(
                    Target(
                        database=_text(database),
                        name=_text(name),
                        fork=fork,
                        kind=kind,
                        blocks=blocks,
                    )
                )
    return found


def _kind(fork: Fork, handler: str, relkind: str) -> PageKind:
    if fork is Fork.VM:
        return PageKind.VISIBILITY_MAP
    if relkind == "S":
        return PageKind.SEQUENCE
    return _KINDS.get(handler, PageKind.GENERIC)


def local_blocks(path: Path, fork: RelationFork) -> int | None:
    """The length of a fork's files in blocks; None if there is no such file."""
    blocks = None
    segment = 0
    while (size_bytes := _size_bytes(path / pgdata.relation_path(fork, segment))) is not None:
        blocks = segment * RELATION_SEGMENT_BLOCKS + size_bytes // PAGE_BYTES
        segment += 1
    return blocks


def _size_bytes(file: Path) -> int | None:
    try:
        return file.stat().st_size
    except FileNotFoundError:
        return None
