"""Restores the serving writer's schema on a scratch server of the new version, as pg_upgrade will.

That finds whatever the new version rejects, such as a view on a catalog's removed column, before
the cluster stops. A schema that cannot be dumped without harm to clients, or restored in time, is
left to pg_upgrade, whose failure loses nothing.
"""

from __future__ import annotations

import asyncio
import re
from pathlib import Path
from typing import Final

import psycopg
from psycopg import sql

from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.observability import logs
from compute_node.config import ADMIN, ComputeConfig
from compute_node.engines.postgres.major_upgrade.checks import SHOWN
from compute_node.engines.postgres.major_upgrade.pg_upgrade import Workspace
from compute_node.engines.postgres.names import DATABASE
from compute_node.engines.postgres.server import aurora_functions
from compute_node.engines.postgres.server.admin_session import (
    AdminSessions,
    Connection,
    open_session,
    rows,
)
from compute_node.engines.postgres.server.catalog import open_databases

_TIMEOUT_S: Final = 60.0
"""The timeout for the trial restore. The control plane waits twice as long for the whole check."""
_PORT: Final = 1
"""The scratch server's port. It only names the Unix socket, whose path must stay short."""
_SCRIPT: Final = "schema.sql"
_ERROR: Final = re.compile(rf"^psql:{_SCRIPT}:(\d+): ERROR:  (.*)", re.MULTILINE)
_HANDLED: Final = "permission denied to change owner of event trigger"
"""An error of the trial restore that is ignored, because `preserved` avoids it in the upgrade."""
_CONCURRENT: Final = re.compile(r"query failed|connection to server|instead of one|no data")
"""Errors of pg_dump that a client's DDL can cause, and that a stopped cluster would not have."""
_DATABASE_HEADING: Final = re.compile(r'-- Database "(.*)" dump')
_OBJECT_HEADING: Final = re.compile(r"-- Name: (.*?); Type: ([A-Z ]+); Schema: (.*?); Owner: ")
_ATTACHMENTS: Final = ("ACL", "COMMENT")
"""The kinds of dump entries that also fail if the object they belong to was rejected."""
_TOO_MANY_LOCKS: Final = """
    select from pg_class where relkind in ('r', 'p') having 2 * count(*) >
      current_setting('max_locks_per_transaction')::int8
      * current_setting('max_connections')::int"""
"""The query that returns a row if pg_dump, which locks every table, would crowd the lock table."""
_ICU_ORDERS: Final = """
    with used (relation, collation_id) as (
      select indexrelid, unnest(indcollation) from pg_index
      union select partrelid, unnest(partcollation) from pg_partitioned_table where partstrat = 'r'
    ), icu (collation_id, locale, version) as (
      select oid, coalesce(to_jsonb(c) ->> 'colllocale', to_jsonb(c) ->> 'colliculocale'),
        pg_collation_actual_version(oid)
      from pg_collation c where collprovider = 'i' and oid in (select collation_id from used)
      union select '"default"'::regcollation::oid,
        coalesce(to_jsonb(d) ->> 'datlocale', to_jsonb(d) ->> 'daticulocale'),
        pg_database_collation_actual_version(oid)
      from pg_database d where datname = current_database() and datlocprovider = 'i')
    select locale, version, array_agg(relation::regclass::text)
    from used join icu using (collation_id) group by 1, 2"""
"""The query for the indexes and partitioned tables that each ICU locale sorts.

PostgreSQL 17 renamed the locale's column.
"""

_log = logs.Log()


async def try_restore(
    config: ComputeConfig, server: AdminSessions, target: PostgresBinaries
) -> list[str]:
    """Restore the server's schema on a scratch `target` server, and return what stops an upgrade.

    Raises ProcessFailed or psycopg.Error.
    """
    workspace, reasons, can_lock = Workspace(config), list[str](), True
    await workspace.remove()
    try:
        await workspace.start_empty_server(target, _PORT)
        for database in (DATABASE, "template1"):  # pg_upgrade would recreate them from template0
            async with await _connect(workspace, database) as scratch:
                for statement in aurora_functions.queries_sql():
                    await scratch.execute(statement.encode())
        async with await _connect(workspace, DATABASE) as scratch:
            for database in await open_databases(await server.session()):
                async with server.connect(database) as connection:
                    can_lock &= not await rows(connection, _TOO_MANY_LOCKS)
                    changes = await changed_sort_orders(connection, scratch)
                    reasons += (f"in database {database}, {each}" for each in changes)
        if not can_lock:
            _log.warning("the trial restore is skipped: the schema has too many tables to lock")
            return reasons
        async with asyncio.timeout(_TIMEOUT_S):
            reasons += await _restore(config, workspace, target)
    except TimeoutError:
        _log.warning("the trial restore did not end in time", seconds=_TIMEOUT_S)
    finally:
        await workspace.remove()
    return reasons


async def _connect(workspace: Workspace, database: str) -> Connection:
    return await open_session(
        host=workspace.root, port=_PORT, application="trial-restore", database=database
    )


async def changed_sort_orders(old: Connection, new: Connection) -> list[str]:
    """Return a refusal for each ICU locale that sorts stored data and has another version in
    `new`.
    """
    creation = sql.SQL("create collation public.probe (provider = icu, locale = {})")
    actual = "select pg_collation_actual_version('public.probe'::regcollation)"
    reasons = []
    for locale, version, relations in await rows(old, _ICU_ORDERS):
        try:
            async with new.transaction(force_rollback=True):
                await new.execute(creation.format(locale))
                ((new_version,),) = await rows(new, actual)
        except psycopg.NotSupportedError, psycopg.DataError:
            new_version = "none"
        if new_version != version:
            reasons.append(
                f"ICU's order for {locale} changes from version {version} to {new_version}, so "
                "choose a build with the same ICU, or rebuild these with a collation of libc: "
                + ", ".join(relations[:SHOWN])
            )
    return reasons


async def _restore(
    config: ComputeConfig, workspace: Workspace, target: PostgresBinaries
) -> list[str]:
    failed, said = await workspace.run(
        target,
        "pg_dumpall",
        *("--schema-only", "--binary-upgrade", "--quote-all-identifiers", "--no-role-passwords"),
        *(f"--port={config.postgres_port}", f"--username={ADMIN}"),
        *("--no-sync", f"--file={_SCRIPT}"),
        sockets=("--host=", config.run_dir),
        as_agent=True,
    )
    if failed and _CONCURRENT.search(said):
        _log.warning(
            "the trial restore is skipped: the schema cannot be read now", reason=said[-300:]
        )
        return []
    if failed:
        return [f"correct what keeps the schema from being dumped: {' '.join(said.split())[-500:]}"]
    target.account.own(workspace.root / _SCRIPT)
    failed, said = await workspace.run(
        target,
        "psql",
        *(f"--port={_PORT}", f"--username={ADMIN}"),
        *("--no-psqlrc", "--quiet", "--output=/dev/null", f"--file={_SCRIPT}", DATABASE),
        sockets=("--host=", workspace.root),
    )
    errors = {int(line): text for line, text in _ERROR.findall(said) if _HANDLED not in text}
    if failed and not errors:
        return [f"the schema could not be restored: {' '.join(said.split())[-500:]}"]
    return await asyncio.to_thread(_rejections, workspace.root / _SCRIPT, errors)


def _rejections(script: Path, errors: dict[int, str]) -> list[str]:
    """Describe the objects in the dump `script` that the new version rejected, by their first
    error.

    `errors` has the server's messages by line of `script`.
    """
    found: dict[str, str] = {}
    place = subject = kind = ""
    with script.open(encoding="utf-8", errors="replace", newline="\n") as lines:
        for number, line in enumerate(lines, 1):
            if heading := _DATABASE_HEADING.match(line):
                place = f"in database {heading[1]}, "
            elif heading := _OBJECT_HEADING.match(line):
                name, kind, schema = heading.groups()
                subject = f"the {kind.lower()} {f'{schema}.{name}'.removeprefix('-.')}"
            elif number in errors and not (found and kind in _ATTACHMENTS):
                remedy = f"change or drop {subject}" if subject else f"undo `{line.strip()[:200]}`"
                found.setdefault(place + remedy, errors[number][:200])
    return [f"{what}, which the new version rejects: {why}" for what, why in found.items()][:SHOWN]
