"""Carries out `boreal integration create`, `modify`, `refresh` and `drop`."""

from __future__ import annotations

import re
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Final

import click

from boreal.archive.iceberg_url import FORMS, check_iceberg_url, is_iceberg_url
from boreal.client.integrations import FAILED, SYNCED, Integration, Table
from boreal.client.warehouse import DEFAULT_WORKGROUP
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.engines.quoting import identifier
from boreal.errors import BadUsage, Failed, NotNow
from boreal.model.plurals import counted
from boreal.operations.interrupt import on_interrupt
from boreal.operations.printable import printable
from boreal_cli.backups.progress import progress_bar
from boreal_cli.common import agrees
from boreal_cli.summary import Terminal
from boreal_cli.table import show
from boreal_cli.zero_etl import view
from boreal_cli.zero_etl.session import Session

_FIRST_POLL_S: Final = 0.1
_LONGEST_POLL_S: Final = 1.0
_STUCK_S: Final = 20.0
"""How long an integration's error may last before it ends a wait. A failover or a restart of the
warehouse takes less.
"""
_WORKGROUP: Final = re.compile(r"[a-z0-9-]{3,63}")
_PLAIN_NAME: Final = re.compile(r"[a-z_][a-z0-9_]*")


@dataclass(frozen=True, slots=True, kw_only=True)
class Request:
    """The options of `boreal integration create`. An empty value means the option's default."""

    name: str
    cluster: str
    databases: tuple[str, ...]
    data_filter: str
    target: str
    allow_unencrypted: bool


def create(session: Session, request: Request, prepare: Callable[[], None], *, wait: bool) -> None:
    """Create an integration, follow its first copy, and print how to query it.

    `prepare` may restart the source, so it is called only once the target is there.
    """
    terminal = Terminal()
    answer = session.aws.call("rds", "describe_db_clusters", DBClusterIdentifier=request.cluster)
    (source,) = answer["DBClusters"]
    suffix = "-iceberg" if is_iceberg_url(request.target) else ""
    target = _target(session, request.target or DEFAULT_WORKGROUP)
    data_filter = request.data_filter or _filter_of(request.databases, source["Engine"])
    prepare()
    created = session.integrations.create(
        request.name or source["DBClusterIdentifier"] + suffix,
        source_arn=source["DBClusterArn"],
        target=target,
        data_filter=data_filter,
        allow_unencrypted=request.allow_unencrypted,
    )
    created_s = terminal.elapsed_s
    terminal.phase(f"created integration {created.name}", created_s)
    status = session.command("integration status", created.name)
    if not wait:
        click.echo(f"\nThe first copy has begun. Follow it with: {status}")
        return
    with on_interrupt(lambda: f"interrupted. The first copy goes on; see `{status}`"):
        copied = _await_copy(session, created, terminal)
    states = [each.state for each in copied.tables]
    synced = counted(states.count(SYNCED), "table")
    terminal.phase(f"copied {synced}", terminal.elapsed_s - created_s)
    if FAILED in states:
        click.echo(f"\n{counted(states.count(FAILED), 'table')} cannot be replicated:")
        show(view.tables(copied))
    elif not states:
        terminal.notice("no table matches yet; new ones are replicated when they are created")
    click.echo(f"\n{_next_step(session, copied)}\nIts state:  {status}")


def modify(session: Session, integration: Integration, data_filter: str) -> None:
    """Replace an integration's data filter."""
    session.integrations.set_filter(integration, data_filter)
    status = session.command("integration status", integration.name)
    click.echo(f"{integration.name} has the new filter. Follow it with: {status}")


def refresh(
    session: Session, integration: Integration, names: Sequence[str], *, everything: bool
) -> None:
    """Have an integration copy the tables `names` again.

    Without names it copies the tables that have failed, or with `everything` all tables.
    """
    (found,) = session.integrations.with_details([integration])
    if found.unavailable:
        raise NotNow(found.unavailable)
    status = session.command("integration status", found.name, "--tables")
    known = {name for each in found.tables for name in _spellings(each)}
    if missing := [name for name in names if name not in known]:
        raise BadUsage(f"{found.name} has no table {missing[0][:200]!r}; `{status}` lists them")

    def is_meant(table: Table) -> bool:
        return (
            not _spellings(table).isdisjoint(names)
            if names
            else everything or table.state == FAILED
        )

    count = 0
    for database in found.databases:
        if tables := list(filter(is_meant, database.tables)):
            session.integrations.refresh(found, database, tables)
            count += len(tables)
    if count:
        click.echo(f"copying {counted(count, 'table')} again. Follow it with: {status}")
    else:
        click.echo("no table has failed; --table or --all copies others again")


def drop(session: Session, integration: Integration, *, ask: bool, wait: bool) -> None:
    """Delete an integration, and wait until its source retains no log for it."""
    name = integration.name
    if ask and not agrees(f"End the replication of {integration.cluster} by {name}?"):
        raise BadUsage("nothing was deleted; answer y, or say --yes in a script")
    if integration.status != "deleting":
        session.integrations.delete(integration)
    timeout = LoadAwareTimeout(_STUCK_S)
    status = session.command("integration status")
    with on_interrupt(lambda: f"interrupted. The deletion goes on; see `{status}`"):
        while _current(session, integration):
            if not wait or timeout.is_over():
                click.echo(f"{name} is being deleted; `{status}` lists it until then")
                return
            time.sleep(2 * _FIRST_POLL_S)
    click.echo(f"dropped {name}. Its tables stay in the target, and no longer change")


def _target(session: Session, given: str) -> str:
    if is_iceberg_url(given):
        url = check_iceberg_url(given)
        if not session.warehouse.workgroups():
            session.warehouse.ensure_workgroup()  # its system views tell the tables' states
        return url
    if not _WORKGROUP.fullmatch(given):
        raise BadUsage(
            f"--target is a workgroup's name, 3 to 63 of a-z, 0-9 and -; or a URL, {FORMS}"
        )
    return session.warehouse.ensure_workgroup(given).namespace_arn


def _filter_of(databases: Sequence[str], engine: str) -> str:
    tables = "*" if "mysql" in engine else "*.*"
    return ", ".join(f"include: {_as_written(name)}.{tables}" for name in databases)


def _as_written(name: str) -> str:
    """Quote a name as an identifier for SQL and data filters, unless it needs no quotes."""
    return name if _PLAIN_NAME.fullmatch(name) else identifier(name)


def _spellings(table: Table) -> set[str]:
    return {table.name, f"{table.schema}.{table.name}"}


def _current(session: Session, integration: Integration) -> Integration | None:
    return next((each for each in session.integrations.listed() if each.id == integration.id), None)


def _await_copy(session: Session, created: Integration, terminal: Terminal) -> Integration:
    """Show progress until every table is synced or has failed. Raises Failed if an error lasts."""
    stuck, delay_s, told = LoadAwareTimeout(_STUCK_S), _FIRST_POLL_S, ""
    with progress_bar(in_bytes=False) as show_progress:
        while (listed := _current(session, created)) and listed.status != "deleting":
            (found,) = session.integrations.with_details([listed])
            copying = sum(each.is_copying for each in found.tables)
            if not (error := found.unavailable or "; ".join(found.errors)):
                if found.status == "active" and not copying:
                    return found
                stuck = LoadAwareTimeout(_STUCK_S)
            elif stuck.is_over():
                drop_it = session.command("integration drop", found.name)
                raise Failed(
                    f"{found.name} does not advance: {error}\nIt is retried, until `{drop_it}`"
                )
            elif error != told:
                terminal.notice(f"retrying: {printable(error)}")
                told = error
            if copying:
                show_progress(
                    f"copying the rows of {counted(copying, 'table')}",
                    sum(each.copied_rows for each in found.tables),
                    sum(max(each.estimated_rows, each.copied_rows) for each in found.tables),
                )
            time.sleep(delay_s)
            delay_s = min(1.5 * delay_s, _LONGEST_POLL_S)
    raise Failed(f"{created.name} was deleted before its first copy was complete")


def _next_step(session: Session, integration: Integration) -> str:
    if integration.is_iceberg or not integration.workgroup:
        return f"Its tables: {integration.target}"
    synced = ((d, t) for d in integration.databases for t in d.tables if t.state == SYNCED)
    database, table = next(synced, (None, None))
    options = ["--workgroup", integration.workgroup.name]
    if integration.workgroup.name == DEFAULT_WORKGROUP:
        options = []
    if database is None or table is None:
        options.append("select * from svv_integration_table_state")
    else:
        name = f"{_as_written(table.schema)}.{_as_written(table.name)}"
        options += ["--database", database.name, f"select count(*) from {name}"]  # noqa: S608
    return f"Query it:   {session.command('warehouse sql', *options)}"
