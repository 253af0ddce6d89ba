"""The checks of the running writer before a major upgrade."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Final

from boreal.engines.postgres import stemming
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.engines.versions import POSTGIS, release_of, version_of
from boreal.errors import BadUsage
from compute_node.engines.postgres.major_upgrade import obstacles
from compute_node.engines.postgres.server.admin_session import AdminSessions, Connection, rows
from compute_node.engines.postgres.server.catalog import open_databases
from compute_node.engines.postgres.server.conversion_sql import FIRST_USER_OID

# ruff: noqa: S608 - the queries are composed of constants

_EXTENSIONS: Final = "select extname::text, extversion from pg_extension"
_USER_FILES: Final = f"""
    select (select oid from pg_database where datname = current_database()), relfilenode
    from pg_class where relkind in ('r', 'i', 'm', 't') and relpersistence <> 't'
    and (oid >= {FIRST_USER_OID}
      or relname in ('pg_largeobject', 'pg_largeobject_loid_pn_index'))"""
_DEFAULT_VERSION: Final = re.compile(r"^default_version\s*=\s*'([^']*)'", re.MULTILINE)
_SHARED_NAMES: Final = """select 'database', namesend(datname) from pg_database
    union all select 'replication origin', textsend(roname) from pg_replication_origin"""
"""The query for the raw names of databases and replication origins, which must be valid UTF-8.

Each is in the encoding of the database that it was created from, and `preserved` needs UTF-8.
"""
SHOWN: Final = 5
"""The most objects of one kind that a refusal names."""

UserFiles = frozenset[tuple[int, int]]
"""The database and the file number of each relation whose pages pg_upgrade does not read."""


async def check(
    server: AdminSessions, former: PostgresBinaries, target: PostgresBinaries
) -> UserFiles:
    """Check that the databases can be upgraded, and return the files of users' relations.

    Raises BadUsage, with every reason, if the upgrade would fail or lose something.
    """
    session = await server.session()
    for kind, raw in await rows(session, _SHARED_NAMES):
        if raw.decode(errors="ignore").encode() != raw:
            raise BadUsage(f"give the {kind} {raw.decode(errors='backslashreplace')} an ASCII name")
    reasons = await _remedies(session, obstacles.IN_CLUSTER)
    files = set[tuple[int, int]]()
    for database in await open_databases(session):
        async with server.connect(database) as connection:
            files.update(await rows(connection, _USER_FILES))
            found = await _remedies(connection, obstacles.in_database(former.major, target.major))
            reasons += (f"in database {database}, {each}" for each in found)
            for name, version in await rows(connection, _EXTENSIONS):
                if problem := _extension_problem(target, str(name), str(version)):
                    reasons.append(f"in database {database}, {problem}")
    if reasons:
        raise BadUsage("; ".join(reasons))
    return frozenset(files)


async def warning(server: AdminSessions, former: PostgresBinaries, target: PostgresBinaries) -> str:
    """What the user has to do after the upgrade; empty if nothing."""
    if not stemming.has_changed(former.major.number, target.major.number):
        return ""
    found = list[str]()
    for database in await open_databases(await server.session()):
        async with server.connect(database) as connection:
            remedies = await _remedies(connection, stemming.REMEDIES, shown=None)
            found += (f"in database {database}, {each}" for each in remedies)
    return f"{stemming.CAUSE}. After the upgrade, {'; '.join(found)}" if found else ""


def _extension_problem(target: PostgresBinaries, name: str, installed: str) -> str:
    """Return why an installed extension prevents the upgrade, or "" if it does not.

    pg_upgrade keeps an extension's version, so the new library must have all its functions.
    """
    build = version_of(target.version)
    if name not in target.extensions:
        remedy = f"upgrade to {build}{POSTGIS}" if name.startswith("postgis") else "drop it"
        return f"the extension {name} is missing from {build}: {remedy}"
    control = next(target.home.glob(f"share/**/extension/{name}.control"), None)
    found = _DEFAULT_VERSION.search(control.read_text(errors="replace")) if control else None
    if found and release_of(found[1]) < release_of(installed):
        return f"the extension {name} is at {installed}, and {build} has only {found[1]}"
    return ""


async def _remedies(
    connection: Connection, queries: Mapping[str, str], shown: int | None = SHOWN
) -> list[str]:
    return [
        f"{remedy}: {', '.join(names[:shown])}"
        for query, remedy in queries.items()
        if (names := [str(name) for (name,) in await rows(connection, query)])
    ]
