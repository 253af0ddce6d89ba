"""Reads and changes whether a running cluster, or a fleet's new ones, refuse what Aurora does."""

from __future__ import annotations

from boreal.client.control import Place, connect, of_control_plane
from boreal.engines import former_defaults
from boreal.model import like_aurora
from boreal.names import FIRST
from boreal.operations.reporter import Reporter
from boreal.rpc.generated.catalog_pb2 import ClusterSpec


async def of_cluster(place: Place) -> bool:
    """Whether the cluster has the setting boreal.like_aurora on."""
    async with connect(place) as control:
        return (await of_control_plane(control.catalog.get(place.name), place)).state.like_aurora


async def set_for_cluster(place: Place, reporter: Reporter, *, asked: bool) -> None:
    """Change the cluster's setting, unless it has that value. Raises BadUsage in a secondary."""
    async with connect(place) as control:
        entry = await of_control_plane(control.catalog.get(place.name), place)
        if entry.state.like_aurora == asked:
            return
        listed = await control.change_settings(like_aurora.as_settings(asked=asked), ())
    settings = {each.name: each.value for each in listed}
    if asked and (kept := former_defaults.among(entry.spec.engine, settings)):
        reporter.notice(
            f"the cluster still has settings that are not Aurora's defaults: "
            f"{', '.join(sorted(kept))}. `boreal settings --reset NAME` removes one"
        )


async def set_for_new_clusters(place: Place, *, asked: bool) -> None:
    """Change the fleet's default, which a new, empty cluster gets."""

    def change(spec: ClusterSpec) -> None:
        spec.fleet.no_like_aurora = not asked

    async with connect(place) as control:
        await of_control_plane(control.catalog.update(FIRST, change), place)
