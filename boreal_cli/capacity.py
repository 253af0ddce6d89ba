"""`boreal capacity`: shows a cluster's capacity range and its instances' capacity."""

from __future__ import annotations

from boreal.client.capacity import range_of
from boreal.client.control import Place, connect, of_control_plane
from boreal.model.capacity import ACU_MIB, Kind
from boreal.model.identifiers import identifier_of
from boreal.operations.status import Json
from boreal.rpc.generated.catalog_pb2 import InstanceSpec
from boreal.system.advice import advice
from boreal_cli.table import Column, Line, line, table

_COLUMNS = (Column("instance"), Column("kind"), Column("ACUs", right=True))


async def report(place: Place) -> Json:
    """A cluster's capacity range and its instances' capacity, as JSON. A paused one stays
    paused.
    """
    async with connect(place) as control:
        spec = (await of_control_plane(control.catalog.get(place.name), place)).spec
        reported = (await of_control_plane(control.cluster_status(), place)).instances
    present = {each.status.instance: each.status.capacity_acu for each in reported if each.alive}
    bounds = range_of(spec)
    return {
        "min_acu": bounds.min_acu if bounds else None,
        "max_acu": bounds.max_acu if bounds else None,
        "pause_after_s": None if spec.integrations else spec.pause_after_s or None,
        "instances": [_instance(each, present.get(each.name, 0)) for each in spec.instances],
    }


def _instance(spec: InstanceSpec, present_acu: float) -> Json:
    acu = present_acu if spec.serverless else spec.size.memory_mib / ACU_MIB
    return {
        "name": spec.name,
        "identifier": identifier_of(spec),
        "serverless": spec.serverless,
        "capacity_acu": acu or None,
    }


def to_lines(found: Json, width: int) -> list[Line]:
    """Format the result of `report` for the terminal."""
    text = advice("no capacity range; `boreal capacity MIN:MAX` sets one")
    if found["max_acu"]:
        text = f"{found['min_acu']:g} to {found['max_acu']:g} ACUs"
        if found["pause_after_s"]:
            text += f"; pauses after {found['pause_after_s']} s without a connection"
    rows = []
    for each in found["instances"]:
        kind = Kind.SERVERLESS if each["serverless"] else Kind.PROVISIONED
        unknown = "-" if each["serverless"] else "unlimited"
        acu = each["capacity_acu"]
        rows.append((each["identifier"], kind.value, f"{acu:g}" if acu else unknown))
    return [line(text), line(), *table(_COLUMNS, rows, width)]
