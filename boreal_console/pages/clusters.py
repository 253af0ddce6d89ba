"""The clusters and snapshots of the fleet, as a tree of what was cloned from what."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from boreal.engines import POSTGRES
from boreal.model.identifiers import identifier_of
from boreal.model.plurals import counted
from boreal.names import ENGINE_TITLES, FIRST
from boreal.quorum import SIX_WAY
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterState
from boreal.types import format_lsn
from boreal_console import actions, blue_green, upgrades
from boreal_console.clone_tree import tree
from boreal_console.fleet import primary_region_of, shown_name
from boreal_console.formatting import UNKNOWN, local_time, sentence
from boreal_console.nodes import (
    BAD,
    GOOD,
    IDLE,
    WARNING,
    Child,
    Node,
    badge,
    card,
    figure,
    icon,
    node,
    offer,
    table,
)
from boreal_console.tab import Tab

_TONES: Final = {
    ClusterState.AVAILABLE: GOOD,
    ClusterState.PAUSED: IDLE,
    ClusterState.STOPPED: IDLE,
}
_HEADINGS: Final = ("Name", "Status", "Engine", "Instances", "Endpoint", "Created", ">")


def build(tab: Tab) -> None:
    """Build the page that lists the clusters and snapshots."""

    async def content() -> list[Node]:
        entries = (await tab.fleet.listing()).entries
        storage = (await tab.fleet.control.storage.nodes()).nodes
        rows = (_row(tab, entry, lines) for entry, lines in tree(entries))
        create = offer(actions.create(tab.fleet), "primary")
        return [
            _figures(entries, [each.alive for each in storage if each.state != each.REMOVED]),
            card("Clusters, clones and snapshots", table(_HEADINGS, rows), aside=[create]),
        ]

    tab.live(content, 2.0)


def phase(entry: CatalogEntry) -> Node:
    """Return a badge with the state of a cluster or snapshot, and its error if it has one."""
    state = entry.state
    if error := state.error or state.restore.error:
        return node("div", badge("failing", BAD), node(".detail", error))
    if state.quorum_problem:
        detail = node(".detail", sentence(state.quorum_problem))
        return node("div", badge("no write quorum", BAD), detail)
    if state.writer_problem:
        return node("div", badge("no writer", BAD), node(".detail", sentence(state.writer_problem)))
    if entry.spec.snapshot and state.phase == ClusterState.AVAILABLE:
        return badge("snapshot", IDLE)
    return badge(ClusterState.Phase.Name(state.phase).lower(), _TONES.get(state.phase, WARNING))


def _figures(entries: Sequence[CatalogEntry], alive: Sequence[bool]) -> Node:
    clusters = [each for each in entries if not each.spec.snapshot]
    instances = [each for cluster in clusters for each in cluster.state.instances]
    clones = sum(bool(each.spec.origin.source) for each in clusters)
    has_quorum = sum(alive) >= SIX_WAY.write
    serving = sum(each.serving for each in instances)
    return node(
        ".figures",
        figure("Clusters", str(len(clusters)), f"including {counted(clones, 'clone')}"),
        figure("Instances", str(len(instances)), f"{serving} serving"),
        figure("Snapshots", str(len(entries) - len(clusters)), "copy-on-write"),
        figure(
            "Storage nodes",
            f"{sum(alive)} of {len(alive)}",
            "up, shared by all clusters" if has_quorum else "up: too few for commits",
            "" if all(alive) else WARNING if has_quorum else BAD,
        ),
    )


def _row(tab: Tab, entry: CatalogEntry, lines: tuple[bool, ...]) -> list[Child]:
    spec, placement, fleet = entry.spec, entry.state.placement, tab.fleet
    first = actions.restore(fleet, spec.name) if spec.snapshot else actions.clone(fleet, spec.name)
    drop = offer(actions.drop(fleet, spec.name), "small") if spec.name != FIRST else None
    start = None
    if entry.state.phase == ClusterState.STOPPED and not spec.snapshot:
        start = offer(actions.start(spec.name, identifier_of(spec)), "small")
    host = placement.reader_host if primary_region_of(entry) else placement.writer_host
    host, port = (host, placement.port) if host else (placement.writer_host, placement.reader_port)
    endpoint = f"{host}:{port}" if port else UNKNOWN
    return [
        _name(tab, entry, lines),
        phase(entry),
        _engine(entry),
        _instances(entry),
        node("code", endpoint),
        local_time(spec.created_unix_ms / 1000, "%Y-%m-%d %H:%M") if spec.created_unix_ms else "",
        node(".actions", start, drop, offer(first, "small")),
    ]


def _name(tab: Tab, entry: CatalogEntry, lines: tuple[bool, ...]) -> Node:
    spec = entry.spec
    guides = [
        node(f"span.guide.{'more' if more else ''}.{'turn' if level == len(lines) else ''}")
        for level, more in enumerate(lines, 1)
    ]
    name = node("strong", spec.name)
    if not spec.snapshot:
        name = node("a", spec.name, href=tab.link("/topology", spec.name))
    details = [f"AWS: {identifier_of(spec)}"] if identifier_of(spec) != spec.name else []
    followed = primary_region_of(entry)
    if entry.state.membership.read_replicas:
        details.append(f"read replica from {followed}" if followed else "has read replicas")
    elif entry.state.HasField("membership"):
        role = f"secondary of {followed}" if followed else "primary"
        details.append(f"{role} in {entry.state.membership.global_cluster}")
    elif spec.origin.source_region:
        details.append(f"copied from {spec.origin.source_region}")
    elif spec.origin.global_cluster:
        details.append("replicated from another region")
    elif spec.origin.HasField("archive"):
        details.append("from the archive")
    elif spec.origin.physical_import:
        details.append("imported")
    elif entry.state.origin_lsn:
        details.append(f"from {spec.origin.source} at {format_lsn(entry.state.origin_lsn)}")
    text = node("div", name, node(".detail", " · ".join(details)))
    return node(".branch", *guides, icon("photo_camera" if spec.snapshot else "dns"), text)


def _engine(entry: CatalogEntry) -> Node:
    title = ENGINE_TITLES.get(entry.spec.engine or POSTGRES, entry.spec.engine)
    mode = "" if entry.state.like_aurora else "not like Aurora"
    notes = (entry.state.engine_version, mode, upgrades.summary(entry), blue_green.summary(entry))
    details = filter(None, notes)
    return node("div", title, node(".detail", " · ".join(details)))


def _instances(entry: CatalogEntry) -> Child:
    writer = "" if primary_region_of(entry) else entry.state.writer
    chips = [
        node(
            f"span.chip.{GOOD if each.serving else IDLE}",
            shown_name(entry.spec, each.name) + " writer" * (each.serving and each.name == writer),
        )
        for each in entry.state.instances
    ]
    return node(".chips", *chips) if chips else UNKNOWN
