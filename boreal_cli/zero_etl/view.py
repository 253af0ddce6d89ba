"""Integrations as lines for the terminal, and as JSON. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import asdict
from typing import Any, Final

from boreal.client.integrations import FAILED, SYNCED, Database, Integration, Table
from boreal.operations.printable import on_one_line
from boreal_cli.table import Cell, Column, Line, line, table

_COLUMNS: Final = (
    Column("integration"),
    Column("status"),
    Column("cluster", spare=1),
    Column("target", spare=3),
    Column("database", spare=2),
    Column("lag", right=True),
    *(Column(heading, right=True) for heading in ("synced", "copying", "failed")),
)
_STATUS_STYLES: Final = {"active": "green", "needs_attention": "bold red", "failed": "bold red"}
_STATE_STYLES: Final = {SYNCED: "green", FAILED: "bold red"}


def to_json(integration: Integration) -> dict[str, Any]:
    """An integration in the stable JSON form for programs."""
    workgroup = None if integration.is_iceberg else integration.workgroup
    return asdict(integration) | {
        "workgroup": workgroup.name if workgroup else None,
        "lag_ms": integration.lag_ms,
        "unavailable": integration.unavailable or None,
    }


def status(integrations: Sequence[Integration], width: int, *, all_tables: bool) -> Iterator[Line]:
    """Format a table of the integrations, followed by the details of those that have any."""
    yield from table(_COLUMNS, map(_row, integrations), width)
    for each in integrations:
        if details := list(_details(each, all_tables=all_tables)):
            yield from (line(), line(Cell(each.name, "bold")), *details)
    for why in dict.fromkeys(each.unavailable for each in integrations if each.unavailable):
        yield from (line(), line(Cell(f"lag and tables are unknown: {on_one_line(why)}", "yellow")))


def tables(integration: Integration, *, with_synced: bool = False) -> Iterator[Line]:
    """A line for each table, with its state, and its reason or progress."""
    shown = [
        (table_name(integration, database, each), each)
        for database in integration.databases
        for each in database.tables
        if with_synced or each.state != SYNCED
    ]
    name_width = max((len(name) for name, _ in shown), default=0)
    for name, each in shown:
        state = Cell(each.state, _STATE_STYLES.get(each.state, "yellow"))
        yield line(f"  {name:<{name_width}}  ", state, f"  {_remark(each)}")


def table_name(integration: Integration, database: Database, replicated: Table) -> str:
    """A table's name as SCHEMA.TABLE, prefixed by its source database if the integration has
    several.
    """
    first = (database.source,) if len(integration.databases) > 1 else ()
    return on_one_line(".".join((*first, replicated.schema, replicated.name)))


def _row(integration: Integration) -> list[Cell | str]:
    states = [each.state for each in integration.tables]
    synced, failed = states.count(SYNCED), states.count(FAILED)
    counts: list[Cell | str] = [
        str(synced),
        str(len(states) - synced - failed),
        Cell(str(failed), "bold red" if failed else ""),
    ]
    workgroup = None if integration.is_iceberg else integration.workgroup
    return [
        integration.name,
        Cell(integration.status, _STATUS_STYLES.get(integration.status, "yellow")),
        integration.cluster,
        workgroup.name if workgroup else integration.target,
        on_one_line(", ".join(each.name for each in integration.databases if each.name)) or "-",
        "-" if integration.lag_ms is None else f"{integration.lag_ms / 1000:,.1f} s",
        *(["-"] * len(counts) if integration.unavailable else counts),
    ]


def _details(integration: Integration, *, all_tables: bool) -> Iterator[Line]:
    for error in integration.errors:
        yield line(Cell(f"  {on_one_line(error)}", "bold red"))
    if integration.data_filter:
        yield line(Cell("  filter: ", "dim"), on_one_line(integration.data_filter))
    yield from tables(integration, with_synced=all_tables)


def _remark(replicated: Table) -> str:
    if not (replicated.is_copying and replicated.copied_rows):
        return on_one_line(replicated.reason)
    expected = max(replicated.estimated_rows, replicated.copied_rows)
    return f"{replicated.copied_rows:,} of about {expected:,} rows"
