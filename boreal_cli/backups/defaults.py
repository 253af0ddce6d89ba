"""The retention period that a new cluster gets."""

from __future__ import annotations

import asyncio

from boreal.client.control import Place, connect, of_control_plane
from boreal.errors import UnknownCall
from boreal.local.cluster import ClusterConfig
from boreal.names import DEFAULT_RETENTION_DAYS


def default_retention(place: Place, asked: int | None) -> int:
    """The days that were asked for, else the fleet's default: 0 unless it is backed up."""
    if asked is not None:
        return asked
    if isinstance(place, ClusterConfig):
        return place.fleet.retention_days
    return DEFAULT_RETENTION_DAYS if asyncio.run(_has_archive_url(place)) else 0


async def _has_archive_url(place: Place) -> bool:
    async with connect(place) as control:
        try:
            listing = await of_control_plane(control.backups.listing(cached=True), place)
        except UnknownCall:  # a control plane from before backups
            return False
    return bool(listing.url) and not listing.in_data_dir
