"""The copy of one database as of one snapshot: schema, rows, sequences and large objects."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial

from boreal.engines.postgres.database_settings import DATABASE_SETTING
from boreal.errors import EngineError
from boreal.operations.printable import printable
from boreal.operations.reporter import Reporter
from data_import.postgres import schema, tables
from data_import.postgres.capabilities import Capabilities
from data_import.postgres.checks import check_extension_tables, relations
from data_import.postgres.copies import Copies
from data_import.postgres.databases import configure_database, create_database, read_database
from data_import.postgres.search_path import DEFAULT_PATH, database_path, searching
from data_import.postgres.server import Server, Session, column, explained, run, value
from data_import.progress import progress
from data_import.source import Job

LARGE_OBJECTS = "select count(*) from pg_largeobject_metadata"
BEGIN_SNAPSHOT = "begin isolation level repeatable read read only"


def major_version(session: Session) -> int:
    """Return the server's major version, such as 16."""
    return session.info.server_version // 10_000


@contextmanager
def phase(reporter: Reporter, text: str) -> Iterator[None]:
    """Report how long the block took, if it succeeds."""
    began = time.monotonic()
    yield
    reporter.phase(printable(text), time.monotonic() - began)


def copy_database(server: Server, source: Session, job: Job, capabilities: Capabilities) -> None:
    """Copy a database as the open transaction of `source` sees it, and end that transaction.

    The roles must exist already.
    """
    database, found = read_database(source), tables.read_tables(source)
    # TRUNCATE and table rewrites would hide rows from the snapshot.
    tables.lock_tables(source, found, "access share")
    views = column(source, relations("relkind = 'm' and relispopulated"))
    views_path = value(source, DATABASE_SETTING) or DEFAULT_PATH
    snapshot = f"--snapshot={value(source, 'select pg_export_snapshot()')}"
    dump = partial(schema.dump, server, major_version(source), snapshot)
    with Server.of(job.target).session() as target:
        create_database(target, database, capabilities)
    with Server.of(job.target, database.name).session() as target, ExitStack() as dumps:
        path, copies = database_path(source), Copies(source, target)
        restore = schema.Restore(target, job.reporter, path)
        with phase(job.reporter, f"{database.name}: schema"):
            owners = schema.extension_owners(source)
            restore.run(dumps.enter_context(dump("--section=pre-data")), owners)
            check_extension_tables(source, target)
            indexes = dumps.enter_context(dump("--section=post-data"))
        with phase(job.reporter, f"{database.name}: rows of {len(found)} tables"):
            _copy_tables(copies, found)
            tables.set_sequences(target, tables.read_sequences(source))
            if value(source, LARGE_OBJECTS):
                with dump("--section=data", "--exclude-table-data=*.*") as large_objects:
                    restore.run(large_objects)
        with phase(job.reporter, f"{database.name}: checksums of {len(found)} tables are equal"):
            for table in found:
                copies.check_copy(table)
        run(source, "commit")  # the rest takes long, and must not hold up the source's vacuum
        with phase(job.reporter, f"{database.name}: indexes, constraints, privileges"):
            restore.run(each for each in indexes if not each.startswith(b"REFRESH MATERIALIZED"))
            with searching(target, path):
                run(target, "analyze")
            restore.finish()
            configure_database(target, database, job.reporter)
            with searching(target, views_path):
                refresh_views(target, views, job.reporter)


def _copy_tables(copies: Copies, found: Sequence[tables.Table]) -> None:
    """Copy the tables' rows, with a progress bar that approximates their size on the source's
    disk.
    """
    with progress("copying rows", sum(table.size_bytes for table in found)) as show:
        before_bytes = 0

        def advance(table: tables.Table, sent_bytes: int) -> None:
            show(before_bytes + min(sent_bytes, table.size_bytes))

        for table in found:
            copies.copy(table, partial(advance, table))
            before_bytes += table.size_bytes


def refresh_views(target: Session, views: Sequence[str], reporter: Reporter) -> None:
    """Populate materialized views. One that reads another fails until that one is populated."""
    run(target, "set row_security = on")  # their queries run as their owners
    waiting = list(views)
    while waiting:
        errors = {}
        for view in waiting:
            try:
                with explained(f"{view} is not populated"):
                    run(target, f"refresh materialized view {view}")
            except EngineError as error:
                errors[view] = error.message
        if len(errors) == len(waiting):
            for message in errors.values():
                reporter.notice(message)
            return
        waiting = list(errors)
