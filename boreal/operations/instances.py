"""Adds and removes a cluster's readers and fails it over: `add-reader`, `remove-reader` and
`failover`.
"""

from __future__ import annotations

import asyncio
import time

from boreal.client.capacity import add_instance
from boreal.client.catalog import is_serving
from boreal.client.control import (
    Place,
    connect,
    entry_if_known,
    missing_extensions,
    of_control_plane,
)
from boreal.errors import BadUsage
from boreal.local import allocation, cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.command_lines import control_plane_runs, lacking
from boreal.local.processes import LocalProcesses
from boreal.local.tls_files import certify
from boreal.model.capacity import InstanceCapacity
from boreal.model.identifiers import find_instance, get_instance, identifier_of
from boreal.operations.capacity import apply_to_instance
from boreal.operations.interrupt import on_interrupt
from boreal.operations.pausing import resumed
from boreal.operations.regions.membership import is_secondary, refresh
from boreal.operations.reporter import Reporter, Silent
from boreal.operations.starting import Start
from boreal.rpc.generated import control_pb2
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec


def add_reader(
    place: Place, tier: int, reporter: Reporter, capacity: InstanceCapacity | None = None
) -> str:
    """Add an instance; when it takes clients, return its connection string or else its name."""
    if isinstance(place, ClusterConfig) and not control_plane_runs(place):
        if capacity is not None:
            raise BadUsage("--capacity needs the control plane; `boreal up` starts it")
        return _add_while_down(place, tier, reporter)
    began = time.monotonic()
    spec = asyncio.run(_add(place, tier, capacity))
    name = spec.instances[-1].name
    stays = (
        f"interrupted. {name} is part of the cluster and continues to start; "
        "`boreal remove-reader` removes it"
    )
    with on_interrupt(lambda: stays):
        result = asyncio.run(_await_added(place, spec, name, reporter))
    reporter.phase(f"{name} takes clients", time.monotonic() - began)
    return result


def _add_while_down(config: ClusterConfig, tier: int, reporter: Reporter) -> str:
    """Add an instance to cluster.json while the control plane is down; return its connection
    string.

    The control plane imports the instance from there when it starts.
    """
    with cluster.editing(config.data_dir) as before:
        config = allocation.with_instance(before, tier)
        certify(config)
        config.save()
    (entry,) = set(config.compute) - set(before.compute)
    reporter.notice(f"{entry.name} is part of the cluster; `boreal up` will start it")
    return config.exposed_dsn(entry.name)


async def _add(place: Place, tier: int, capacity: InstanceCapacity | None) -> ClusterSpec:
    def add(spec: ClusterSpec) -> None:
        spec.power = ClusterSpec.RUNNING
        added = add_instance(spec, tier)
        if capacity is not None:
            apply_to_instance(added, capacity)

    async with connect(place) as control:
        return (await of_control_plane(control.catalog.update(place.name, add), place)).spec


def _check_not_removed(entry: CatalogEntry, name: str) -> None:
    if not any(each.name == name and not each.deleting for each in entry.spec.instances):
        raise BadUsage(
            f"{name} was removed before it took clients, by another command or by a change of the "
            "cluster's resource. Add a reader again once that has ended"
        )


async def _await_added(place: Place, spec: ClusterSpec, name: str, reporter: Reporter) -> str:
    what = f"{name} to start"

    def serves(entry: CatalogEntry) -> bool:
        _check_not_removed(entry, name)
        return is_serving(entry, name)

    def was_tried(entry: CatalogEntry) -> bool:
        _check_not_removed(entry, name)
        state = entry.state
        return state.placement.instances[name].started or state.error.startswith(f"{name}:")

    async with resumed(place), connect(place) as control:
        if not isinstance(place, ClusterConfig):
            await control.catalog.wait(spec, serves, what, needed=[name])
            return name
        entry = await control.catalog.wait(spec, was_tried, what)
        if not entry.state.placement.instances[name].started:
            await remove_reader(place, name, Silent())
            raise BadUsage(f"no instance was added. {entry.state.error}")
        # Locally its process can be watched, so that a failure comes at once and with its log.
        config = cluster.load(place.data_dir)
        await Start(config, LocalProcesses(config.data_dir), reporter).await_instance(name)
        # The control plane learns that by a heartbeat. Until then it refuses a failover to it.
        await control.catalog.wait(spec, serves, what, needed=[name])
        async with connect(config) as agents:
            found = await agents.instances(config.instance_names)
            config = await refresh(config, agents) if config.fleet.links else config
    for each, extensions in missing_extensions(found).items():
        reporter.notice(lacking(each, extensions))
    return config.exposed_dsn(name)


async def remove_reader(place: Place, given: str, reporter: Reporter) -> None:
    """Stop an instance that is not the writer, for good, and delete its files."""
    began = time.monotonic()

    def remove(spec: ClusterSpec) -> None:
        staying = [each.name for each in spec.instances if not each.deleting]
        instance = get_instance(spec, name)
        if staying == [name] and not is_secondary(entry):
            raise BadUsage(
                f"{given} is the only instance; a cluster needs one to accept connections"
            )
        if name == writer:
            raise BadUsage(
                f"{given} is the writer; `boreal failover` makes another instance the writer first"
            )
        instance.deleting = True

    def is_gone(entry: CatalogEntry) -> bool:
        return not any(each.name == name and each.deleting for each in entry.spec.instances)

    async with connect(place) as control:
        entry = await of_control_plane(control.catalog.get(place.name), place)
        name = get_instance(entry.spec, given).name
        writer = "" if is_secondary(entry) else entry.state.writer
        entry = await control.catalog.update(place.name, remove)
        await control.catalog.wait(entry.spec, is_gone, f"{given} to be removed")
    reporter.phase(f"removed {given}", time.monotonic() - began)


async def fail_over(place: Place, target: str) -> control_pb2.FailoverResponse:
    """Make `target` the writer, or if it is empty, the reader with the best failover priority.

    The answer has the new writer's identifier.
    """
    async with connect(place) as remote:
        entry = await entry_if_known(place, remote)
        if target and entry:
            target = get_instance(entry.spec, target).name
        elif target and isinstance(place, ClusterConfig):
            place.instance(target)
        if entry and is_secondary(entry):
            raise BadUsage(
                "this is a secondary, which has no writer. `boreal global switchover` makes its "
                "region the primary"
            )
        done = await of_control_plane(remote.failover(target), place)
    if entry and (writer := find_instance(entry.spec, done.writer)):
        done.writer = identifier_of(writer)
    return done
