"""The output of `boreal settings`."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from boreal.rpc.generated import control_pb2
from boreal_cli.table import Cell, Column, Line, table

_COLUMNS = (Column("setting"), Column("value", wraps=True), Column("state", wraps=True))


def to_lines(settings: Sequence[control_pb2.ChosenSetting], width: int) -> list[Line]:
    """A table of the settings for the terminal."""
    rows = [(Cell(each.name, "bold"), each.value, _state(each)) for each in settings]
    return table(_COLUMNS, rows, width)


def _state(setting: control_pb2.ChosenSetting) -> Cell:
    if setting.problem:
        return Cell(f"not in force: {setting.problem}", "red")
    own = ", ".join(setting.overridden_on)
    exception = f"; overridden by the parameter group of {own}" if own else ""
    if not setting.awaiting_restart:
        return Cell(f"in force{exception}")
    return Cell(f"after a restart of {', '.join(setting.awaiting_restart)}{exception}", "yellow")


def to_json(settings: Sequence[control_pb2.ChosenSetting]) -> Sequence[Mapping[str, object]]:
    """The settings that were set on a cluster, as JSON."""
    return [
        {"name": each.name, "value": each.value, "awaiting_restart": list(each.awaiting_restart)}
        | ({"problem": each.problem} if each.problem else {})
        | ({"overridden_on": list(each.overridden_on)} if each.overridden_on else {})
        for each in settings
    ]
