"""Prepares a new fleet for `boreal up --secondary-of`, and links it with the other regions."""

from __future__ import annotations

import asyncio
from dataclasses import replace

from boreal.client.control import ControlClient, connect, of_control_plane
from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig, where_option
from boreal.local.command_lines import control_plane_runs
from boreal.local.regions import linked_fleets, recorded_fleet
from boreal.model.regions import DEFAULT_REGION, MAX_SECONDARIES, default_name, region_number
from boreal.names import ENGINE_TITLES, FIRST
from boreal.operations.prepare import former
from boreal.operations.regions import links
from boreal.operations.reporter import Reporter
from boreal.operations.up_options import UpOptions
from boreal.rpc.generated.regions_pb2 import GlobalCluster, Member


def prepare(options: UpOptions, reporter: Reporter) -> UpOptions:
    """Complete the options of a new secondary from its primary, which gets a global cluster.

    Raises BadUsage for whatever would keep it from joining: nothing has been started yet.
    """
    if options.regions.secondary_of is None:
        return options
    if before := former(options.data_dir):
        _check_repeated(before, options)
        return options
    other = cluster.load(options.regions.secondary_of)
    if not other.is_first:
        raise BadUsage(
            "--secondary-of takes a fleet's directory, for its first cluster; `boreal global add` "
            "adds a secondary to any global cluster"
        )
    links.check_running(other)
    region = options.regions.region or DEFAULT_REGION
    _check_options(options, other, region)
    record = asyncio.run(_global_cluster(other, region, reporter))
    # Its replicator gets its ports now, or it might later take those chosen for the new fleet.
    asyncio.run(links.invite(other))
    if (options.encryption.encrypt or options.encryption.master_key) and not record.encrypted:
        reporter.notice("the primary is not encrypted; this region's copy will be")
    return replace(
        options,
        regions=replace(options.regions, region=region, global_cluster=record.name),
        server=replace(options.server, engine=other.engine),
        encryption=replace(
            options.encryption, encrypt=options.encryption.encrypt or record.encrypted
        ),
        builds=replace(
            options.builds,
            postgres=options.builds.postgres or other.fleet.postgres,
            mysql=options.builds.mysql or other.fleet.mysql,
        ),
    )


def _check_repeated(before: ClusterConfig, options: UpOptions) -> None:
    """Raise BadUsage unless an existing fleet was made by the same `--secondary-of`, which may
    start it again.
    """
    named = str(options.regions.secondary_of and options.regions.secondary_of.resolve())
    if not before.fleet.secondary_of or named not in before.fleet.links.values():
        where = where_option(before.fleet.directory)
        raise BadUsage(
            f"there is a fleet in {before.fleet.directory} already, and its first cluster cannot "
            f"become a secondary of {named}. Choose another --data-dir, or add a secondary beside "
            f"that cluster with `boreal global link{where} {named}` and `boreal global add{where}`"
        )


def _check_options(options: UpOptions, other: ClusterConfig, region: str) -> None:
    if region == other.fleet.region:
        raise BadUsage(
            f"the fleet in {other.fleet.directory} is the region {region}; give the new one "
            "another name with --region"
        )
    if options.server.engine not in {None, other.engine}:
        raise BadUsage(
            f"a secondary has its primary's engine, {ENGINE_TITLES[other.engine]}; leave out "
            "--engine"
        )
    links.check_secure(other)
    if options.settings:
        raise BadUsage(
            "a secondary has its primary's settings; change them with "
            f"`boreal settings{where_option(other.fleet.directory)}`"
        )


async def _global_cluster(other: ClusterConfig, region: str, reporter: Reporter) -> GlobalCluster:
    async with connect(other) as control:
        entry = await of_control_plane(control.catalog.get(FIRST), other)
        for linked in (await control.regions.links()).links:
            if linked.link.region == region:
                raise BadUsage(
                    f"{other.fleet.region} is linked to another fleet named {region}. Choose "
                    "another --region; or if that fleet is gone, remove it with "
                    "`boreal global detach` and "
                    f"`boreal global unlink{where_option(other.fleet.directory)} {region}`"
                )
        if name := entry.state.membership.global_cluster:
            record = (await control.regions.get(name)).record
            _check_room(record, other, region)
            return record
        member = Member(region=other.fleet.region, cluster=FIRST)
        taken = {each.record.name for each in (await control.regions.listing()).clusters}
        name = default_name(FIRST)
        name = f"{name}-{other.fleet.region}" if name in taken else name
        wanted = GlobalCluster(name=name, members=[member])
        _check_room(wanted, other, region)
        record = (await control.regions.create(wanted)).record
        reporter.notice(
            f"{other.fleet.region} is now the primary of the global cluster {record.name}"
        )
        return record


def _check_room(record: GlobalCluster, other: ClusterConfig, region: str) -> None:
    if len(record.members) > MAX_SECONDARIES:
        raise BadUsage(f"{record.name} has {MAX_SECONDARIES} secondaries, which is the limit")
    local = linked_fleets(other.fleet.directory)
    for member in record.members:
        if region_number(member.region) == region_number(region):
            raise BadUsage(
                f"{region} has the same internal region number as {member.region}; choose another "
                "--region"
            )
        if member.region in local:
            links.check_running(local[member.region])
        elif member.region != other.fleet.region:
            raise BadUsage(
                f"a secondary must be linked with every member, and {member.region} is not on "
                "this machine. Start the fleet without --secondary-of, link it by invitations, "
                "and run `boreal global add`"
            )


async def link_if_new(
    config: ClusterConfig, control: ControlClient, round_trip_ms: int | None, reporter: Reporter
) -> None:
    """Link a new secondary's fleet with every member of the global cluster that it is waiting to
    join.

    Once it has joined, only the round trip to the linked fleets that run is changed.
    """
    if not config.is_first or not config.fleet.secondary_of:
        return
    state = (await control.catalog.get(FIRST)).state
    if state.HasField("membership") or state.volume_id:
        if round_trip_ms is not None:
            running = filter(control_plane_runs, linked_fleets(config.fleet.directory).values())
            for each in running:
                await links.link_all([config, each], round_trip_ms, reporter)
        return
    other = next(
        filter(None, (recorded_fleet(config, region) for region in config.fleet.links)), None
    )
    if other is None or not control_plane_runs(other):
        raise BadUsage(
            f"this fleet must be linked with {', '.join(config.fleet.links)}, which does not run. "
            f"Start that, then run `boreal up{where_option(config.fleet.directory)}` again"
        )
    async with connect(other) as theirs:
        record = (await theirs.regions.get(config.fleet.secondary_of)).record
    local = {other.fleet.region: other, **linked_fleets(other.fleet.directory)}
    for member in record.members:
        if member.region != config.fleet.region and member.region in local:
            await links.link_all([config, local[member.region]], round_trip_ms, reporter)
