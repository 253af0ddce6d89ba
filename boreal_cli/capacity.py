"""`boreal capacity`: shows and changes a cluster's capacity range and its instances' capacity."""

from __future__ import annotations

from collections.abc import Callable

from boreal.capacity import CapacityRange
from boreal.client.capacity import change_range
from boreal.client.control import Place, connect, of_control_plane
from boreal.rpc.generated.catalog_pb2 import ClusterSpec


async def set_capacity(place: Place, wanted: CapacityRange | None) -> None:
    """Change or remove the cluster's range. BadUsage."""
    await _update(place, lambda spec: change_range(spec, wanted))


async def _update(place: Place, change: Callable[[ClusterSpec], None]) -> None:
    async with connect(place) as control:
        entry = await of_control_plane(control.catalog.update(place.name, change), place)
        await control.catalog.wait(entry.spec, lambda _: True, "the new capacity to apply")
