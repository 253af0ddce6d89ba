"""Interprets what regions say about their global cluster: roles, lag and health. Pure."""

from __future__ import annotations

from collections.abc import Mapping

from boreal.rpc.generated.regions_pb2 import GlobalClusterState, MemberState
from lab.deployments.roles import UNAVAILABLE
from lab.spec.regions_spec import PRIMARY, SECONDARY

View = GlobalClusterState | None
"""The global cluster's state as one region sees it; None if that does not answer or is no
member.
"""

_ROLES = {
    MemberState.PRIMARY: PRIMARY,
    MemberState.FOLLOWING: SECONDARY,
    MemberState.SEEDING: "seeding",
    MemberState.REJOINING: "rejoining",
    MemberState.RESEEDING: "reseeding",
}
_SMALL_LAG_S = 2.0


def member(region: str, view: View) -> MemberState:
    """Return a region's state in a view of the global cluster; an empty one if it is not listed."""
    members = view.members if view else ()
    return next((each for each in members if each.region == region), MemberState())


def role(region: str, view: View) -> str:
    """Return the role that a region believes it has. In a partition two may claim to be primary."""
    return _ROLES.get(member(region, view).stage, UNAVAILABLE)


def lag_s(region: str, view: View) -> float | None:
    """Return how far a region's volume is behind the primary's; None unless it is a secondary."""
    return member(region, view).lag_us / 1e6 if role(region, view) == SECONDARY else None


def unhealthy(views: Mapping[str, View], primary: str) -> list[str]:
    """List what keeps a global cluster from being healthy.

    It is healthy if all regions agree on `primary`, and the secondaries have little lag.
    """
    missing = []
    for region, view in views.items():
        its, expected = member(region, view), PRIMARY if region == primary else SECONDARY
        error = f": {its.error}" if its.error else ""
        if view is None or view.record.primary != primary or role(region, view) != expected:
            missing.append(f"{region} as {expected} (it is {role(region, view)}{error})")
        elif view.change != GlobalClusterState.NONE:
            missing.append(f"the end of the role change in {region}")
        elif region != primary and (not its.connected or its.lag_us > _SMALL_LAG_S * 1e6):
            missing.append(f"recent WAL in {region}{error}")
    return missing
