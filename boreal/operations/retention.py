"""The retention period that a new cluster gets."""

from __future__ import annotations

import asyncio

from boreal.client.control import Place, connect, of_control_plane
from boreal.local.cluster import ClusterConfig
from boreal.local.command_lines import control_plane_runs
from boreal.names import DEFAULT_RETENTION_DAYS, FIRST


def default_retention(place: Place, asked: int | None) -> int:
    """A new cluster's backup retention in days: `asked`, else the fleet's default, which is 0 in a
    fleet without backups.
    """
    return asyncio.run(_fleet_default(place)) if asked is None else asked


async def _fleet_default(place: Place) -> int:
    if isinstance(place, ClusterConfig) and not control_plane_runs(place):
        return place.fleet.retention_days  # the caller says that the fleet is down
    async with connect(place) as control:
        first = await of_control_plane(control.catalog.find(FIRST), place)
        if first and first.spec.fleet.HasField("default_retention_days"):
            return first.spec.fleet.default_retention_days
        if isinstance(place, ClusterConfig):  # a stored fleet may have it only in cluster.json
            return place.fleet.retention_days
        listing = await of_control_plane(control.backups.listing(cached=True), place)
    return DEFAULT_RETENTION_DAYS if listing.url and not listing.in_data_dir else 0
