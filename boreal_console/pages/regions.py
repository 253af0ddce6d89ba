"""The Regions page: the region's links, and the global clusters with their members' roles and
lag.
"""

from __future__ import annotations

from typing import Final

from boreal.engines import POSTGRES
from boreal.model.sizes import size
from boreal.names import ENGINE_TITLES
from boreal.operations.logical_slots import reported_by_primary
from boreal.rpc.generated.regions_pb2 import GlobalClusterState, LinkState, Member, MemberState
from boreal_console import actions
from boreal_console.formatting import UNKNOWN, number
from boreal_console.nodes import (
    BAD,
    GOOD,
    IDLE,
    WARNING,
    Child,
    Node,
    badge,
    card,
    empty,
    figure,
    node,
    offer,
    table,
)
from boreal_console.tab import Tab

_MEMBERS: Final = ("Region", "Cluster", "Role", "State", "Instances", "Lag>", "Behind>", ">")
_LINKS: Final = ("Region", "State", "Replication port", "Simulated round trip>")


def build(tab: Tab) -> None:
    """Build the page of the region links and global clusters."""

    async def content() -> list[Node]:
        regions = tab.fleet.control.regions
        linked, found = await regions.links(), (await regions.listing(local=True)).clusters
        figures = node(
            ".figures",
            figure("Region", linked.region, "of this console"),
            figure("Linked regions", str(len(linked.links))),
            figure("Global clusters", str(len(found)), "known in this region"),
        )
        if not (linked.links or found):
            how = "`boreal up --region NAME --data-dir DIR --secondary-of THIS_DIR` starts one."
            return [figures, card("Links", empty("public", "No other region", how))]
        return [
            figures,
            *(_global_cluster(tab, linked.region, each) for each in found),
            card("Links", table(_LINKS, map(_link, linked.links))),
        ]

    tab.live(content, 1.0)


def _global_cluster(tab: Tab, here: str, state: GlobalClusterState) -> Node:
    record, states = state.record, {each.region: each for each in state.members}
    rows = (
        _member(tab, here, state, each, states.get(each.region, MemberState()))
        for each in record.members
    )
    aside = [badge(ENGINE_TITLES.get(record.engine or POSTGRES, record.engine), IDLE)]
    if state.change:
        change = GlobalClusterState.Change.Name(state.change).lower()
        aside.insert(0, badge(f"{change} to {state.to_region}", WARNING))
    title = "Read replicas" if record.read_replicas else f"Global cluster {record.name}"
    return card(title, table(_MEMBERS, rows), aside=aside)


def _member(
    tab: Tab, here: str, owner: GlobalClusterState, member: Member, state: MemberState
) -> list[Child]:
    record, is_primary = owner.record, member.region == owner.record.primary
    name: Child = member.cluster
    if member.region == here:
        name = node("a", member.cluster, href=tab.link("/topology", member.cluster))
    chips = [
        node(f"span.chip.{GOOD if x.serving else IDLE}", f"{x.name} writer" if x.writer else x.name)
        for x in state.instances
    ]
    offers = []
    up = {here, *(each.region for each in owner.members if each.reachable)}
    if member.region in up and not (is_primary or record.read_replicas):
        # A failover is the way out of a change whose primary or target was lost.
        changes = [actions.fail_over_region]
        if record.primary in up and not owner.change:
            changes.append(actions.switch_over_region)
        slots = reported_by_primary(owner)
        offers = [
            offer(each(tab.fleet, record.name, member.region, slots), "small") for each in changes
        ]
    has_lag = not is_primary and state.stage == MemberState.FOLLOWING
    return [
        node("strong", member.region),
        name,
        "primary" if is_primary else "secondary",
        node("div", _badge(state), node(".detail.reason", state.error)),
        node(".chips", *chips) if chips else UNKNOWN,
        f"{number(state.lag_us / 1000)} ms" if has_lag else UNKNOWN,
        size(state.lag_bytes) if has_lag else UNKNOWN,
        node(".actions", *offers),
    ]


def _badge(state: MemberState) -> Node:
    """Return a badge with a member's state, or `unreachable` whatever was last heard."""
    if not state.reachable:
        return badge("unreachable", BAD)
    if state.stage == MemberState.PRIMARY:
        return badge("up", GOOD)
    if state.stage == MemberState.FOLLOWING:
        return badge("following", GOOD) if state.connected else badge("disconnected", BAD)
    return badge(MemberState.Stage.Name(state.stage).lower(), WARNING)


def _link(state: LinkState) -> list[Child]:
    link = state.link
    condition = badge("up", GOOD) if state.reachable else badge("unreachable", BAD)
    return [
        node("strong", link.region),
        node("div", condition, node(".detail.reason", state.error)),
        node("code", link.address),
        f"{link.round_trip_ms} ms" if link.round_trip_ms else UNKNOWN,
    ]
