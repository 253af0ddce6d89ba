"""Carries out `boreal global create`, `add`, `detach` and `delete`."""

from __future__ import annotations

import asyncio
import time

from boreal.client.capacity import add_instance
from boreal.client.control import ControlClient, Place, connect, of_control_plane
from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.local.builds import installation_for
from boreal.local.cluster import ClusterConfig
from boreal.local.master_key import ensure_master_key
from boreal.model.regions import SAME_REGION, default_name, display_name, display_region
from boreal.names import FIRST, check_name
from boreal.operations import clusters
from boreal.operations.engine_choice import check_prerequisites
from boreal.operations.interrupt import on_interrupt
from boreal.operations.printable import printable
from boreal.operations.regions import following, links
from boreal.operations.reporter import Reporter
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec, ClusterState, Origin
from boreal.rpc.generated.regions_pb2 import GlobalCluster, GlobalClusterState, Member
from boreal.urls import connection_string
from boreal_cli.remote.addresses import cluster_address


async def chosen(place: Place, name: str | None) -> tuple[str, GlobalClusterState]:
    """The region of `place`, and the named global cluster or else the only one. Raises BadUsage."""
    async with connect(place) as control:
        listing = await of_control_plane(control.regions.listing(name or "", local=True), place)
        # A dead region would delay the answer, so the others are asked only if need be.
        if not listing.clusters:
            await links.unreachable(place, links.NEW_LINK_S)
            listing = await control.regions.listing()
    there = ", ".join(printable(each.record.name) for each in listing.clusters)
    found = [each for each in listing.clusters if name in {None, each.record.name}]
    if len(found) == 1:
        return listing.region, found[0]
    if not there:
        raise BadUsage(
            "there is no global cluster here, nor in a linked region that answers; "
            "`boreal global create` makes one"
        )
    problem = f"there is no global cluster {name[:80]!r}" if name else "name the global cluster"
    raise BadUsage(f"{problem}; there are: {there}")


def member_of(record: GlobalCluster, region: str) -> Member:
    """A global cluster's member in a region. Raises BadUsage if there is none."""
    for member in record.members:
        if member.region == region:
            return member
    there = ", ".join(each.region for each in record.members) or "none"
    raise BadUsage(f"{display_name(record)} has no member in {region}; its regions are: {there}")


async def create(place: Place, name: str | None, primary: str) -> GlobalCluster:
    """Make a global cluster whose primary is a cluster of this region."""
    links.check_running(place)
    async with connect(place) as control:
        region = (await of_control_plane(control.regions.links(), place)).region
        member = Member(region=region, cluster=primary)
        record = GlobalCluster(name=name or default_name(primary), members=[member])
        return (await control.regions.create(record)).record


def add(
    place: Place, name: str | None, spec: ClusterSpec, readers: int | None, reporter: Reporter
) -> str:
    """Add a secondary in this region, wait until it replicates, and return how to connect."""
    links.check_running(place)
    record = asyncio.run(chosen(place, name))[1].record
    spec.name = spec.name or record.name
    check_name(spec.name)
    spec.origin.CopyFrom(Origin(global_cluster=record.name))
    if isinstance(place, ClusterConfig):
        _prepare_fleet(place, record)
    entry = asyncio.run(_create_secondary(place, spec, readers))
    goes_on = (
        f"interrupted. {spec.name} continues to join; `boreal global status` shows its progress"
    )
    with on_interrupt(lambda: goes_on):
        if not isinstance(place, ClusterConfig):
            return asyncio.run(_await_remote(place, entry, reporter))
        home = cluster.directory_of(place.fleet.directory, spec.name)
        config = clusters.start(cluster.load(home), reporter)
    return config.reader_dsn if config.compute else f"{spec.name} is a headless secondary"


def _prepare_fleet(config: ClusterConfig, record: GlobalCluster) -> None:
    if record.engine:
        installation = installation_for(config, record.engine, record.major)
        check_prerequisites(record.engine, installation, config.fleet.engine_dir)
    if record.encrypted:
        with cluster.locked(config.fleet.directory):
            ensure_master_key(config.fleet)


async def _create_secondary(place: Place, spec: ClusterSpec, readers: int | None) -> CatalogEntry:
    async with connect(place) as control:
        has_runtime = bool((await control.catalog.listing(FIRST)).runtime)
        for _ in range(int(has_runtime) if readers is None else readers):
            add_instance(spec)
        entry = await control.catalog.create(spec)
        return await control.catalog.wait(entry.spec, lambda _: True, f"{spec.name} to be placed")


async def _await_remote(place: Place, entry: CatalogEntry, reporter: Reporter) -> str:
    spec = entry.spec
    async with connect(place) as control:
        await following.await_following(control.of(spec.name), reporter)
        if not spec.instances:
            return f"{spec.name} is a headless secondary"
        readers = [each.name for each in spec.instances]
        entry = await control.catalog.wait(
            spec, _all_serve, "its readers to take clients", needed=readers
        )
    return connection_string(spec.engine, *cluster_address(entry, reader=True))


def _all_serve(entry: CatalogEntry) -> bool:
    return all(each.serving for each in entry.state.instances)


async def detach(place: Place, record: GlobalCluster, region: str, reporter: Reporter) -> None:
    """Detach a member from its global cluster, and wait for its writer if its region answers."""
    began, member = time.monotonic(), member_of(record, region)
    async with connect(place) as control:
        await of_control_plane(control.regions.detach(record.name, region), place)
    async with connect(links.running(place, region)) as control:
        if region in {(await control.regions.links()).region, SAME_REGION}:
            await _await_alone(control, member.cluster)
        else:
            reporter.notice(
                f"{member.cluster} in {region} becomes writable when its region learns of the "
                "change"
            )
    reporter.phase(
        f"detached {member.cluster} in {display_region(record, region)}", time.monotonic() - began
    )


async def _await_alone(control: ControlClient, name: str) -> None:
    def is_alone(entry: CatalogEntry) -> bool:
        state = entry.state
        writes = any(each.name == state.writer and each.serving for each in state.instances)
        is_done = writes or not state.instances or state.phase == ClusterState.CREATING
        return is_done and not state.HasField("membership")

    spec = (await control.catalog.get(name)).spec
    await control.catalog.wait(spec, is_alone, f"{name} to take writes")


async def delete(place: Place, record: GlobalCluster) -> None:
    """Delete a global cluster without secondaries. Its primary stays, as a cluster of its own."""
    if secondaries := [each.region for each in record.members if each.region != record.primary]:
        raise BadUsage(
            f"{display_name(record)} has secondaries in {', '.join(secondaries)}; remove each with "
            "`boreal global detach --region REGION` first"
        )
    if record.deletion_protection:
        raise BadUsage(
            f"{record.name} has deletion protection; `aws rds modify-global-cluster "
            "--no-deletion-protection` turns it off"
        )
    async with connect(place) as control:
        if record.primary:
            await of_control_plane(control.regions.detach(record.name, record.primary), place)
        await of_control_plane(control.regions.delete(record.name), place)
