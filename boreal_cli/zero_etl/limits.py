"""`boreal warehouse limits`: shows and changes the limits of a local fleet's warehouse."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from pathlib import Path

from boreal.errors import BadUsage
from boreal.local import cluster, running_release
from boreal.local.command_lines import control_plane_runs
from boreal.names import WAREHOUSE
from boreal.operations.lifecycle import restart
from boreal_cli.summary import Terminal
from boreal_cli.table import Column, room, show, table
from warehouse.query.limits import OPTIONS, Limits

_COLUMNS = (Column("limit"), Column("value", right=True), Column("", spare=1))
_MAX_DIGITS = 9


def run(fleet: Path, assignments: Sequence[str]) -> None:
    """Store changes to the warehouse's limits, restart it if necessary, and print all limits."""
    changes = dict(map(_parse, assignments))
    with cluster.editing(fleet) as before:
        merged = {**before.fleet.warehouse_limits, **changes}
        chosen = {name: value for name, value in merged.items() if value is not None}
        config = before.with_fleet(warehouse_limits=chosen)
        if config != before:
            running_release.check(fleet)
            config.save()
    if config != before and config.fleet.warehouses and control_plane_runs(config):
        restart(config, WAREHOUSE, Terminal())
    show(table(_COLUMNS, _rows(chosen), room()))


def _parse(assignment: str) -> tuple[str, int | None]:
    """Parse NAME=VALUE into a limit's name and its value; None for `default`. Raises BadUsage."""
    given, _, value = assignment.partition("=")
    if (name := given.replace("-", "_")) not in OPTIONS:
        raise BadUsage(f"there is no limit {given[:80]!r}; there are: {', '.join(OPTIONS)}")
    if value == "default":
        return name, None
    least, _ = OPTIONS[name]
    if not (value.isdecimal() and len(value) <= _MAX_DIGITS and int(value) >= least):
        raise BadUsage(
            f"give {name}=NUMBER, from {least} to {'9' * _MAX_DIGITS}, or {name}=default"
        )
    return name, int(value)


def _rows(chosen: Mapping[str, int]) -> list[tuple[str, str, str]]:
    values = asdict(Limits()) | dict(chosen)
    return [(name, str(values[name]), text) for name, (_, text) in OPTIONS.items()]
