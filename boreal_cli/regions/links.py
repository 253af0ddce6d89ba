"""Links between regions: made directly between fleets on this machine, else by invitations."""

from __future__ import annotations

import asyncio
import itertools
import time
from collections.abc import Sequence

from boreal.client.control import Place, connect, of_control_plane
from boreal.errors import BadUsage
from boreal.local import regions
from boreal.local.cluster import ClusterConfig, where_option
from boreal.local.command_lines import control_plane_runs
from boreal.rpc.generated.regions_pb2 import Link
from boreal_cli.reporter import Reporter


def check_running(place: Place) -> None:
    """BadUsage for a local fleet that is down."""
    if isinstance(place, ClusterConfig) and not control_plane_runs(place):
        raise BadUsage(
            f"the region {place.region} in {place.fleet} is down; "
            f"`boreal up{where_option(place.fleet)}` starts it"
        )


def check_secure(config: ClusterConfig) -> None:
    """BadUsage for a fleet without TLS."""
    if config.insecure:
        where = where_option(config.fleet)
        raise BadUsage(
            f"linked regions know each other by their certificates, and {config.fleet} runs "
            f"without TLS; run `boreal down{where}` and `boreal up{where} --secure`"
        )


async def link_all(
    fleets: Sequence[ClusterConfig], round_trip_ms: int | None, reporter: Reporter
) -> None:
    """Link every pair of these local fleets, both ways. It can be repeated."""
    for one, other in itertools.combinations(fleets, 2):
        if one.region == other.region:
            raise BadUsage(
                f"{one.fleet} and {other.fleet} are both the region {one.region}. A fleet gets "
                "its name at its first start: boreal up --region NAME --data-dir DIR"
            )
    for fleet in fleets:
        check_secure(fleet)
        check_running(fleet)
    began = time.monotonic()
    invitations = await asyncio.gather(*map(invite, fleets))
    for (one, _), (other, its) in itertools.permutations(zip(fleets, invitations, strict=True), 2):
        await accept(one, its, round_trip_ms)
        regions.record_link(one.fleet, other.region, other.fleet)
    delay = f", {round_trip_ms} ms apart" if round_trip_ms else ""
    names = " and ".join(fleet.region for fleet in fleets)
    reporter.phase(f"linked {names}{delay}", time.monotonic() - began)


async def invite(place: Place) -> Link:
    """What another region needs in order to link to this one."""
    async with connect(place) as control:
        return await of_control_plane(control.regions.invite(), place)


async def accept(place: Place, invitation: Link, round_trip_ms: int | None) -> None:
    """Have one region trust another. Without `round_trip_ms`, a link keeps the one it has."""
    async with connect(place) as control:
        known = (await of_control_plane(control.regions.links(), place)).links
        had = {each.link.region: each.link.round_trip_ms for each in known}
        link = Link()
        link.CopyFrom(invitation)
        link.round_trip_ms = had.get(link.region, 0) if round_trip_ms is None else round_trip_ms
        await control.regions.add_link(link)
    if isinstance(place, ClusterConfig):
        regions.record_link(place.fleet, link.region, None)
