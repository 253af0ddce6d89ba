"""`boreal settings`, and the settings that `up` is given."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from boreal.client.control import Place, connect, of_control_plane
from boreal.engines import POSTGRES, lookup
from boreal.engines.postgres.binaries import find_binaries
from boreal.engines.postgres.settings import check
from boreal.local.cluster import ClusterConfig
from boreal.local.fleet import ENGINE
from boreal.rpc.generated import control_pb2
from boreal_cli.pausing import resumed
from boreal_cli.prepare import UpOptions, engine_of, former, major_of, postgres_for, postgres_of
from boreal_cli.table import Cell, Column, Line, table

_COLUMNS = (Column("setting"), Column("value", wraps=True), Column("state", wraps=True))


async def change(
    place: Place, chosen: Mapping[str, str], reset: Sequence[str] = ()
) -> Sequence[control_pb2.ChosenSetting]:
    """Have the control plane change some; return all there are then."""
    async with resumed(place), connect(place) as remote:
        return await of_control_plane(remote.change_settings(chosen, reset), place)


async def change_typed(
    place: Place, items: Sequence[str], reset: Sequence[str]
) -> Sequence[control_pb2.ChosenSetting]:
    """`change` for NAME=VALUE items, which are read by the rules of the cluster's engine."""
    if isinstance(place, ClusterConfig):
        engine = place.engine
    else:
        async with connect(place) as remote:
            engine = (await of_control_plane(remote.cluster_status(), place)).engine
    parse = lookup(engine).settings.parse
    names = parse(f"{name}=" for name in reset if name.strip())
    return await change(place, parse(items), list(names))


def validate_settings(options: UpOptions) -> None:
    """Raise BadUsage for invalid settings, before anything is started."""
    before = former(options.data_dir)
    engine = engine_of(options.engine, before)
    lookup(engine).settings.admit(options.settings)
    if engine == POSTGRES:
        engine_dir = options.data_dir / ENGINE
        engine_dir.mkdir(exist_ok=True)
        check(
            find_binaries(
                engine_dir, postgres_for(major_of(options, before), postgres_of(options, before))
            ),
            options.settings,
        )


def to_lines(settings: Sequence[control_pb2.ChosenSetting], width: int) -> list[Line]:
    """A table of them."""
    rows = [(Cell(each.name, "bold"), each.value, _state(each)) for each in settings]
    return table(_COLUMNS, rows, width)


def _state(setting: control_pb2.ChosenSetting) -> Cell:
    if setting.problem:
        return Cell(f"not in force: {setting.problem}", "red")
    if not setting.awaiting_restart:
        return Cell("in force")
    return Cell(f"after a restart of {', '.join(setting.awaiting_restart)}", "yellow")


def to_json(settings: Sequence[control_pb2.ChosenSetting]) -> Sequence[Mapping[str, object]]:
    """The settings that were chosen, for programs."""
    return [
        {"name": each.name, "value": each.value, "awaiting_restart": list(each.awaiting_restart)}
        | ({"problem": each.problem} if each.problem else {})
        for each in settings
    ]
