"""The topology page: a cluster's instances and storage nodes by zone, and its quorums."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Final

from boreal.client.capacity import range_of
from boreal.model.capacity import CapacityRange
from boreal.model.sizes import size
from boreal.names import FIRST, ZONE_NAMES
from boreal.quorum import SIX_WAY
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec
from boreal.types import format_lsn
from boreal_console import actions, blue_green, upgrades
from boreal_console.commands import Action
from boreal_console.fleet import Fleet
from boreal_console.formatting import UNKNOWN, number
from boreal_console.members import Condition, Instance, Members, StorageNode, members_of
from boreal_console.nodes import BAD, GOOD, IDLE, WARNING, Node, badge, card, figure, node, offer
from boreal_console.pages.logs import events_table
from boreal_console.tab import Tab

_TONES: Final = {
    Condition.UP: GOOD,
    Condition.BUSY: WARNING,
    Condition.FROZEN: WARNING,
    Condition.DOWN: BAD,
    Condition.RESTING: IDLE,
}
_VERBS: Final = {
    Condition.UP: ("kill", "pause"),
    Condition.BUSY: ("kill", "pause"),
    Condition.FROZEN: ("kill", "resume"),
    Condition.DOWN: ("restart",),
    Condition.RESTING: (),
}
_EVERY_S: Final = 0.5
_EVENTS: Final = 5
_CAPTION: Final = "The writer streams its WAL to the six storage nodes of this cluster."
_OUTSIDE: Final = "These instances have no pod in one of those zones:"


def build(tab: Tab) -> None:
    """Build the page that shows the selected cluster's instances and storage nodes by zone."""
    fleet, name = tab.fleet, tab.selection.cluster

    async def members() -> list[Node]:
        status = await fleet.control.of(name).cluster_status()
        entry = await fleet.entry(name)
        processes = fleet.processes(name, (each.name for each in entry.spec.instances))
        found = members_of(entry, status, processes)
        # One that restarts counts, or the button would lose the focus during its own failover.
        running = [x for x in found.instances if x.condition in {Condition.UP, Condition.BUSY}]
        has_reader = len(found.instances) > 1 and any(not each.writer for each in running)
        can_fail_over = has_reader and not found.primary_region
        failover = offer(actions.failover(fleet, name)) if can_fail_over else None
        aside = (offer(actions.add_reader(fleet, name)), failover)
        zones = card("Zones", *_zones(fleet, entry, found), node("p.quiet", _CAPTION), aside=aside)
        notices = [*upgrades.notices(fleet, entry), *blue_green.notices(fleet, entry)]
        return [*notices, _figures(found, range_of(entry.spec)), zones]

    async def events() -> list[Node]:
        found = await fleet.control.of(name).events()
        more = node("a", "All events", href=tab.link("/logs"))
        return [card("Latest events", events_table(found[-_EVENTS:]), aside=[more])]

    tab.live(members, _EVERY_S)
    tab.live(events, 1.0)


def _figures(members: Members, bounds: CapacityRange | None) -> Node:
    if writer := members.writer:
        role = figure("Writer", writer.identifier, f"epoch {members.epoch}")
    elif members.primary_region:
        role = figure("Writer", f"in {members.primary_region}", "this is a secondary")
    elif all(each.condition is Condition.RESTING for each in members.instances):
        states = [f"the cluster is {each.state}" for each in members.instances]
        role = figure("Writer", "none", states[0] if states else "the cluster has no instances")
    else:
        role = figure("Writer", "none", "connections wait for the next one", WARNING)
    return node(
        ".figures",
        role,
        _capacity(members, bounds) if bounds else None,
        _quorum(members, "Write quorum", SIX_WAY.write, "commits wait"),
        _quorum(members, "Read quorum", SIX_WAY.read, "no recovery"),
        figure("Durable LSN", _lsn(members.vdl), f"on at least {SIX_WAY.write} storage nodes"),
    )


def _capacity(members: Members, bounds: CapacityRange) -> Node:
    total = sum(each.capacity_acu for each in members.instances)
    detail = f"{bounds.min_acu:g} to {bounds.max_acu:g} for each serverless instance"
    return figure("Capacity", f"{total:g} ACUs", detail)


def _quorum(members: Members, label: str, needed: int, consequence: str) -> Node:
    up = members.available
    tone = BAD if up < needed else WARNING if up == needed else GOOD
    pips = (
        node(f"span.pip.{'on' if n <= up else ''}.{'needed' if n == needed else ''}")
        for n in range(1, SIX_WAY.copies + 1)
    )
    text = f"needs {needed}: {consequence}" if up < needed else f"needs {needed}"
    detail = node(".pips", *pips, text)
    verdict = "Lost" if up < needed else "Held"
    return figure(label, f"{verdict}, {up} of {SIX_WAY.copies}", detail, tone)


def _zones(fleet: Fleet, entry: CatalogEntry, members: Members) -> Iterator[Node]:
    """Yield the diagram with a column for each zone, and then the instances that are in none."""
    zones = sorted({each.zone for each in members.nodes})
    nodes = sorted(members.nodes, key=lambda each: each.zone)
    if entry.state.placement.schedules_zones:
        column = {zone: index for index, zone in enumerate(zones)}
    else:  # the storage nodes' zones may have other names than a, b and c
        column = {zone: index % len(zones) for index, zone in enumerate(ZONE_NAMES)}

    def instances(index: int | None) -> list[Node]:
        found = (each for each in members.instances if column.get(each.zone) == index)
        return [_instance(fleet, entry.spec, members, each) for each in found]

    at = column.get(members.writer.zone) if members.writer else None
    source = None if at is None else (at + 0.5) / len(zones)
    yield node(
        ".zones",
        node(".tier.bands", *(node(".zone", f"Zone {each}") for each in zones)),
        node(".tier", *(node(".instances", *instances(index)) for index in range(len(zones)))),
        _links(source, nodes),
        node(
            ".tier",
            *(
                node(".pair", *(_node(fleet, members, x) for x in nodes if x.zone == zone))
                for zone in zones
            ),
        ),
    )
    if outside := instances(None):
        yield node("p.quiet", _OUTSIDE)
        yield node(".tier", *(node(".instances", each) for each in outside))


def _links(source: float | None, nodes: Sequence[StorageNode]) -> Node:
    """Draw the WAL streams from the writer to the storage nodes.

    `source` is the writer's position, as a fraction of the width.
    """
    ends = ((index + 0.5) / len(nodes) for index in range(len(nodes)))
    paths = (
        node(f"path.{_TONES[each.condition]}", d=f"M{source} 0C{source} .6 {end} .4 {end} 1")
        for end, each in zip(ends, nodes, strict=True)
        if source is not None
    )
    return node(
        "svg.links", *paths, viewBox="0 0 1 1", preserveAspectRatio="none", aria_hidden="true"
    )


def _instance(fleet: Fleet, spec: ClusterSpec, members: Members, instance: Instance) -> Node:
    cluster = spec.name
    facts = {"LSN": _lsn(instance.lsn), "Failover tier": str(instance.tier)}
    if instance.lag_ms is not None:
        facts["Replica lag"] = f"{number(instance.lag_ms)} ms"
    if instance.capacity_acu:
        facts["Capacity"] = f"{instance.capacity_acu:g} ACUs"
    effect = "A reader takes over, if there is one." if instance.writer else ""
    offered = list(_signals(fleet, cluster, instance, effect))
    own = next(each for each in spec.instances if each.name == instance.name)
    if instance.condition is Condition.UP and (reboot := actions.reboot(fleet, spec, own)):
        offered.append(reboot)
    if instance.condition is Condition.UP and not instance.writer:
        if not members.primary_region:
            offered.append(actions.failover(fleet, cluster, instance.identifier))
        offered.append(actions.remove_reader(fleet, cluster, instance.identifier))
    role = "writer" if instance.writer else "reader" if instance.lag_ms is not None else ""
    return _member(instance, role, facts, offered)


def _node(fleet: Fleet, members: Members, storage: StorageNode) -> Node:
    facts = {
        "Behind": UNKNOWN if storage.lag_bytes is None else size(storage.lag_bytes),
        "Ack": UNKNOWN if storage.ack_ms is None else f"{number(storage.ack_ms)} ms",
    }
    if storage.failure:
        facts["Failure"] = storage.failure
    left = members.available - (storage.condition is Condition.UP)
    outcome = (
        "commits go on" if left >= SIX_WAY.write else "commits of ALL clusters on them will wait"
    )
    effect = f"That leaves {left} of {SIX_WAY.copies} storage nodes, so {outcome}."
    offered = _signals(fleet, FIRST, storage, effect)
    return _member(storage, "", facts, list(offered))


def _signals(
    fleet: Fleet, cluster: str, member: Instance | StorageNode, effect: str
) -> Iterator[Action]:
    verbs: Sequence[str] = _VERBS[member.condition]
    if fleet.known.runtime == "kubernetes":  # it cannot freeze a pod, and restarts one by itself
        verbs = ("kill",)
    elif not fleet.is_local and member.condition is Condition.DOWN:  # frozen looks the same
        verbs = ("restart", "resume")
    for verb in verbs:
        consequence = effect if verb in {"kill", "pause"} else ""
        action = actions.signal(fleet, verb, member.name, cluster, consequence)
        yield replace(action, title=f"{action.label} {_title(member)}")


def _title(member: Instance | StorageNode) -> str:
    return member.identifier if isinstance(member, Instance) else member.name


def _member(
    member: Instance | StorageNode, role: str, facts: dict[str, str], offered: Sequence[Action]
) -> Node:
    tone = _TONES[member.condition]
    title = node("h3", _title(member), node("span.role", role))
    pairs = (node("div", node("dt", name), node("dd", value)) for name, value in facts.items())
    return node(
        f".member.{tone}.{role}",
        node("header", title, badge(member.state, tone)),
        node("dl", *pairs),
        node(".actions", *(offer(each, "small") for each in offered)),
        role="group",
        aria_label=_title(member),
    )


def _lsn(lsn: int) -> str:
    return format_lsn(lsn) if lsn else UNKNOWN
