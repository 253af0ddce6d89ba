"""Carries out `boreal global switchover` and `failover`: chooses the target, reports results."""

from __future__ import annotations

from collections.abc import Collection
from datetime import UTC, datetime
from functools import partial

from boreal.client.control import ControlClient, Place, connect, if_reachable, of_control_plane
from boreal.client.wait_reasons import Reason, explained
from boreal.errors import BadUsage
from boreal.local.cluster import ClusterConfig
from boreal.local.regions import linked_fleets
from boreal.operations import logical_slots
from boreal.operations.regions import links
from boreal.rpc.generated.regions_pb2 import GlobalClusterState, MemberState, RoleChange
from boreal.types import format_lsn
from boreal_cli.regions.members import chosen, member_of


async def plan(
    place: Place, name: str | None, named: str | None, preferred: str = ""
) -> tuple[Place, GlobalClusterState, str]:
    """Return the fleet to ask, the global cluster and the region to promote to primary.

    A linked fleet may be asked instead of `place`, and is not promoted just for that reason. Raises
    BadUsage.
    """
    asked = links.running(place, preferred)
    answering, state = await chosen(asked, name)
    here = place.fleet.region if isinstance(place, ClusterConfig) else answering
    return asked, state, target_of(state, here, named)


def target_of(state: GlobalClusterState, here: str, named: str | None) -> str:
    """The region to promote: `named`, else `here` if it is a secondary, else the only secondary.

    Raises BadUsage.
    """
    record = state.record
    secondaries = [each.region for each in record.members if each.region != record.primary]
    if named and member_of(record, named).region == record.primary:
        raise BadUsage(f"{named} is the primary of {record.name} already")
    if named or here in secondaries:
        return named or here
    if not secondaries:
        raise BadUsage(f"{record.name} has no secondary; `boreal global add` adds one")
    if len(secondaries) > 1:
        raise BadUsage(f"choose the new primary with --to: {' or '.join(secondaries)}")
    return secondaries[0]


async def switch_over(place: Place, state: GlobalClusterState, target: str) -> str:
    """Make `target` the primary region without losing a commit; return the message for the user."""
    async with connect(place) as control:
        why = partial(_reason, place, control, {state.record.primary, target})
        async with explained("the switchover", why):
            changing = control.regions.switchover(state.record.name, target)
            done = await of_control_plane(changing, place)
    return (
        f"{_is_primary(state, target, done)}\nNo commit was lost, and {state.record.primary} is "
        "now a secondary"
    )


def risk(state: GlobalClusterState, target: str) -> str:
    """The warning that says which commits and slots a failover to `target` may lose."""
    members = {each.region: each for each in state.members}
    primary, own = state.record.primary, members.get(target, MemberState())
    lines = [
        f"{target} {_has_wal(primary, own.durable_lsn)}.",
        "After a failover, later commits are missing on the new primary.",
    ]
    if members.get(primary, MemberState()).reachable:
        lines.append(
            f"{primary} still answers, so `boreal global switchover` would lose no commit."
        )
    furthest = max(
        (each for each in state.members if each.region != primary and each.reachable),
        key=lambda each: each.durable_lsn,
        default=own,
    )
    if furthest.durable_lsn > own.durable_lsn:
        ahead = furthest.durable_lsn - own.durable_lsn
        lines.append(f"{furthest.region} has {ahead:,} bytes more of that WAL.")
    if slots := logical_slots.reported_by_primary(state):
        lines.append(logical_slots.loss("A failover", slots))
    return "\n".join(lines)


async def fail_over(place: Place, state: GlobalClusterState, target: str) -> str:
    """Promote `target` with the WAL that it has, and return the message for the user."""
    place, former = links.running(place, target), state.record.primary
    async with (
        connect(place) as control,
        explained("the failover", partial(_reason, place, control, {target})),
    ):
        done = await of_control_plane(control.regions.failover(state.record.name, target), place)
    kept = f"It {_has_wal(former, done.lsn)}"
    if done.complete_unix_us:
        at = datetime.fromtimestamp(done.complete_unix_us / 1e6, UTC).astimezone()
        kept += f", with every commit before {at.isoformat(' ', 'milliseconds')}"
    return (
        f"{_is_primary(state, target, done)}\n{kept}.\n"
        f"Later commits may be missing. When {former} is back, it rejoins as a secondary,\n"
        "and keeps such commits in a "
        "snapshot named unplanned-global-failover-... (`boreal clusters` lists it there)"
    )


async def _reason(place: Place, control: ControlClient, needed: Collection[str]) -> Reason:
    """Why the asked control plane gets no answer from one of the `needed` regions."""
    answer = await if_reachable(control.regions.links())
    local = linked_fleets(place.fleet.directory) if isinstance(place, ClusterConfig) else {}
    for each in answer.links if answer else ():
        if (region := each.link.region) in needed and not each.reachable:
            ended = local[region].why_no_control_plane() if region in local else ""
            return Reason(f"{region}: {ended or each.error}", is_final=bool(ended))
    return Reason()


def _has_wal(primary: str, lsn: int) -> str:
    if not lsn:
        return f"is not known to have any WAL written since {primary} became the primary"
    return f"has the WAL of {primary} up to {format_lsn(lsn)}"


def _is_primary(state: GlobalClusterState, target: str, done: RoleChange) -> str:
    return f"{target} is the primary of {state.record.name}; it took {done.took_ms / 1000:.2f} s"
