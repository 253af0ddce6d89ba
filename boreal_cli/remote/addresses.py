"""The SQL addresses of a remote cluster, from its catalog entry."""

from __future__ import annotations

from boreal.client.control import RemoteCluster, connect, of_control_plane
from boreal.errors import BadUsage
from boreal.model.identifiers import get_instance
from boreal.names import HOST, PUBLISHED_PORT
from boreal.operations.current import NOT_A_MEMBER
from boreal.operations.regions.membership import is_secondary
from boreal.rpc.generated.catalog_pb2 import CatalogEntry


async def entry_of(place: RemoteCluster) -> CatalogEntry:
    """The cluster's catalog entry. Raises BadUsage if there is none, or it is a snapshot."""
    async with connect(place) as control:
        entry = await of_control_plane(control.catalog.get(place.name), place)
    if entry.spec.snapshot:
        raise BadUsage(
            f"{place.name} is a snapshot; `boreal restore NAME --snapshot {place.name}` makes a "
            "cluster of it"
        )
    return entry


def cluster_address(entry: CatalogEntry, *, reader: bool = False) -> tuple[str, int]:
    """The address of the writer or the reader endpoint. A secondary has only the latter.

    Raises BadUsage.
    """
    placement = entry.state.placement
    if not placement.port:
        return _published_address(entry)
    if not (reader or is_secondary(entry)):
        return placement.writer_host, placement.port
    if placement.reader_port:
        return placement.writer_host, placement.reader_port
    return placement.reader_host, placement.port


def global_address(entry: CatalogEntry) -> tuple[str, int]:
    """The address of the global endpoint. Raises BadUsage if the cluster has none."""
    if not entry.state.HasField("membership"):
        raise BadUsage(NOT_A_MEMBER)
    if not entry.state.placement.global_host:
        raise BadUsage(f"{entry.spec.name} has no global endpoint here; use its primary region")
    return entry.state.placement.global_host, entry.state.placement.port


def instance_address(entry: CatalogEntry, given: str) -> tuple[str, int]:
    """The address of an instance's endpoint. Raises BadUsage if it has none or does not exist."""
    name, placement = get_instance(entry.spec, given).name, entry.state.placement
    if (placed := placement.instances.get(name)) and placed.host:
        return placed.host, placed.port or placement.port
    if len(entry.spec.instances) == 1:
        return cluster_address(entry)
    raise BadUsage(f"{name} has no instance endpoint; `boreal status --json` has its own address")


def _published_address(entry: CatalogEntry) -> tuple[str, int]:
    port = entry.spec.attributes.get(PUBLISHED_PORT, "")
    if not port.isdecimal():
        raise BadUsage(
            f"the control plane knows no endpoint of {entry.spec.name}; `boreal status --json "
            f"--cluster {entry.spec.name}` has the addresses of its instances"
        )
    return HOST, int(port)
