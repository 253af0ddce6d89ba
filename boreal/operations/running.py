"""Refuses at once to connect to a cluster at whose endpoints a connection would wait in vain."""

from __future__ import annotations

from boreal.client.control import Place, connect, if_reachable
from boreal.errors import BadUsage
from boreal.local.cluster import ClusterConfig, where_option
from boreal.model.identifiers import identifier_of
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec

_STANDALONE = "db:"


def check_running(place: Place, entry: CatalogEntry) -> None:
    """Raise BadUsage if a cluster is stopped or has no instance. A paused one resumes by itself."""
    name, identifier = entry.spec.name, identifier_of(entry.spec)
    if isinstance(place, ClusterConfig):
        where = where_option(place.data_dir)
        start = f"boreal up{where}"
    else:
        where = f" --cluster {name}"
        kind = "instance" if identifier.startswith(_STANDALONE) else "cluster"
        named = f"--db-{kind}-identifier {identifier.removeprefix(_STANDALONE)}"
        start = f"aws rds start-db-{kind} {named}"
    if entry.spec.power == ClusterSpec.STOPPED:
        raise BadUsage(f"the cluster {name} is stopped; `{start}` starts it")
    if not entry.spec.instances:
        raise BadUsage(f"the cluster {name} has no instance; `boreal add-reader{where}` adds one")


async def ask_if_running(place: Place) -> None:
    """Fetch a cluster's entry and apply `check_running`, unless the control plane is down."""
    async with connect(place) as control:
        if entry := await if_reachable(control.catalog.get(place.name)):
            check_running(place, entry)
