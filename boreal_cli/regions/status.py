"""`boreal global status`: gathers the data and builds the JSON form that status_view.py renders."""

from __future__ import annotations

from datetime import UTC, datetime

from boreal.client.control import ControlClient, Place, connect, if_reachable, of_control_plane
from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.command_lines import control_plane_runs
from boreal.local.data_dir import has_cluster
from boreal.local.regions import linked_fleets
from boreal.names import FIRST
from boreal.operations.regions import membership
from boreal.operations.status import Json
from boreal.rpc.generated.regions_pb2 import GlobalClusterState, LinkState, Member, MemberState
from boreal.types import format_lsn
from boreal.urls import connection_string


async def gather(place: Place, name: str) -> Json:
    """Collect, as JSON, a region's links and its global clusters, or only the named one."""
    fleets = {}
    if isinstance(place, ClusterConfig):
        fleets = {place.fleet.region: place, **linked_fleets(place.fleet.directory)}
    async with connect(place) as control:
        listing = await of_control_plane(control.regions.listing(name), place)
        if name and not listing.clusters:
            raise BadUsage(f"there is no global cluster {name[:80]!r}; leave it out to see all")
        found = [global_cluster_json(each) for each in listing.clusters]
        for state, report in zip(listing.clusters, found, strict=True):
            for member, row in zip(state.record.members, report["members"], strict=True):
                if member.region in fleets:
                    row["endpoints"] = await _local_endpoints(fleets[member.region], member)
                elif member.region == listing.region:
                    row["endpoints"] = await _placed_endpoints(control, member)
        known = (await control.regions.links()).links
    return {
        "region": listing.region,
        "data_dir": str(place.fleet.directory) if isinstance(place, ClusterConfig) else None,
        "links": [_link(each, fleets.get(each.link.region)) for each in known],
        "global_clusters": found,
    }


def _link(state: LinkState, fleet: ClusterConfig | None) -> Json:
    return {
        "region": state.link.region,
        "address": state.link.address,
        "round_trip_ms": state.link.round_trip_ms,
        "reachable": state.reachable,
        "error": state.error or None,
        "data_dir": str(fleet.fleet.directory) if fleet else None,
    }


def global_cluster_json(state: GlobalClusterState) -> Json:
    """One global cluster as JSON, without its members' endpoints."""
    record, states = state.record, {each.region: each for each in state.members}
    change = {
        "kind": GlobalClusterState.Change.Name(state.change).lower(),
        "from": state.from_region,
        "to": state.to_region,
    }
    return {
        "name": record.name,
        "read_replicas": record.read_replicas,
        "engine": record.engine or None,
        "encrypted": record.encrypted,
        "primary": record.primary or None,
        "term": record.term,
        "change": change if state.change else None,
        "members": [
            _member(each, states.get(each.region, MemberState()), record.primary)
            for each in record.members
        ],
    }


def _member(member: Member, state: MemberState, primary: str) -> Json:
    is_secondary = member.region != primary
    has_lag = is_secondary and state.stage == MemberState.FOLLOWING
    at = datetime.fromtimestamp(state.reported_unix_us / 1e6, UTC)
    return {
        "region": member.region,
        "cluster": member.cluster,
        "role": "secondary" if is_secondary else "primary",
        "stage": MemberState.Stage.Name(state.stage).lower(),
        "reachable": state.reachable,
        "connected": state.connected if is_secondary else None,
        "durable_lsn": format_lsn(state.durable_lsn) if state.durable_lsn else None,
        "lag_bytes": state.lag_bytes if has_lag else None,
        "lag_ms": state.lag_us / 1000 if has_lag else None,
        "reported_at": at.isoformat(timespec="milliseconds") if state.reported_unix_us else None,
        "error": state.error or None,
        "instances": [
            {"name": each.name, "writer": each.writer, "serving": each.serving}
            for each in state.instances
        ],
        "endpoints": None,
    }


async def _local_endpoints(fleet: ClusterConfig, member: Member) -> Json | None:
    home = cluster.directory_of(
        fleet.fleet.directory, "" if member.cluster == FIRST else member.cluster
    )
    if not control_plane_runs(fleet) or not has_cluster(home):
        return None
    config = cluster.load(home)
    async with connect(config) as control:
        config = await membership.refresh(config, control)
    return {"global": config.global_dsn, "reader": config.reader_dsn}


async def _placed_endpoints(control: ControlClient, member: Member) -> Json | None:
    """A member's connection strings from the catalog; None if it has no endpoints there.

    They lack the password, which only a local fleet's directory has.
    """
    entry = await if_reachable(control.catalog.find(member.cluster))
    if entry is None or not (placement := entry.state.placement).port:
        return None
    engine = entry.spec.engine
    reader = (placement.reader_host, placement.port)
    if placement.reader_port:
        reader = (placement.writer_host, placement.reader_port)
    host = placement.global_host
    return {
        "global": connection_string(engine, host, placement.port) if host else None,
        "reader": connection_string(engine, *reader),
    }
