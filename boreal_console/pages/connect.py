"""The page that shows how to connect to a cluster, and its configuration. It shows no password."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from typing import Final

from boreal.client.capacity import range_of
from boreal.engines import MYSQL, POSTGRES
from boreal.local.cluster import ClusterConfig
from boreal.model.identifiers import identifier_of, zone_of
from boreal.model.maintenance import DEFAULT_WINDOW
from boreal.model.plurals import counted
from boreal.model.sizes import size
from boreal.names import DATABASES, ENGINE_TITLES, HOST, MASTER_USER, PUBLISHED_PORT
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, CustomEndpoint, InstanceSpec
from boreal.rpc.generated.control_pb2 import ChosenSetting
from boreal.urls import connection_string, with_database
from boreal_console import arns, proxies
from boreal_console.commands import boreal
from boreal_console.dialogs import command_box
from boreal_console.fleet import Fleet, primary_region_of, shown_name
from boreal_console.formatting import UNKNOWN
from boreal_console.nodes import Child, Node, card, empty, node, prose, table
from boreal_console.tab import Tab

_NO_ADDRESSES: Final = (
    "The control plane did not start this cluster's endpoints. `make compose-up` prints their "
    "address."
)


def build(tab: Tab) -> None:
    """Build the page with the selected cluster's endpoints, configuration and settings."""
    fleet, name = tab.fleet, tab.selection.cluster

    async def catalog() -> list[Node]:
        entry = await fleet.entry(name)
        instances = table(
            ("Instance", "Zone", "Failover tier>", "Size", "Address"),
            (_instance(entry, each) for each in entry.spec.instances),
        )
        return [
            card("Connect", _endpoints(entry), *_url_box(fleet, entry), *_commands(fleet, entry)),
            card("Configuration", table(("Option", "Value"), _options(fleet, entry))),
            card("Instances", instances if entry.spec.instances else node("p.quiet", "None.")),
        ]

    async def settings() -> list[Node]:
        chosen = await fleet.control.of(name).change_settings({}, ())
        return [card("Settings", _settings(chosen, await fleet.entry(name)))]

    async def its_arns() -> list[Node]:
        spec = (await fleet.entry(name)).spec
        return await fleet.with_aws(lambda client: arns.cards(client, spec))

    async def its_proxies() -> list[Node]:
        spec = (await fleet.entry(name)).spec
        return await fleet.with_aws(lambda client: proxies.cards(client, spec))

    tab.live(catalog, 2.0)
    has_aws = fleet.setup.aws_variables.get("AWS_ENDPOINT_URL")
    if has_aws:
        tab.live(its_arns, 5.0)
    tab.live(settings, 5.0)
    if has_aws:
        tab.live(its_proxies, 5.0)


def _endpoints(entry: CatalogEntry) -> Node:
    placement = entry.state.placement
    if not placement.port:
        return empty("lan", "No known endpoints", _NO_ADDRESSES)
    writer = "nothing: this cluster is read-only" if primary_region_of(entry) else "the writer"
    rows = [
        ("Writer", placement.writer_host, writer),
        ("Reader", placement.reader_host, "the readers in turn; the writer if there are none"),
    ]
    if entry.state.HasField("membership") and not entry.state.membership.read_replicas:
        rows.append(("Global", placement.global_host, "the writer, in whichever region"))
    for name, each in sorted(entry.spec.endpoints.items()):
        members = ", ".join(shown_name(entry.spec, member) for member in each.members)
        role = CustomEndpoint.Role.Name(each.role).lower()
        rows.append((name, each.host, members or f"instances with the role {role}"))
    cells = (
        (name, node("code", f"{host}:{placement.port}"), to) for name, host, to in rows if host
    )
    return table(("Endpoint", "Address", "Leads to"), cells)


def url_of(fleet: Fleet, entry: CatalogEntry) -> str:
    """The master user's URL for drivers, without the password; empty if no endpoint is known."""
    spec, placement = entry.spec, entry.state.placement
    engine, host, port = spec.engine or POSTGRES, placement.writer_host, placement.port
    if not port:
        if not (published := spec.attributes.get(PUBLISHED_PORT, "")).isdecimal():
            return ""
        host, port = HOST, int(published)
    elif primary_region_of(entry):
        host = placement.reader_host or host
        port = port if placement.reader_host else placement.reader_port
    place = fleet.setup.place
    authority = place.fleet.url_authority if isinstance(place, ClusterConfig) else None
    user = fleet.master_user(spec.name)
    url = connection_string(engine, host, port, user=user, authority=authority)
    return with_database(url, fleet.database(spec.name) or DATABASES[engine])


def _url_box(fleet: Fleet, entry: CatalogEntry) -> Iterator[Node]:
    if url := url_of(fleet, entry):
        dsn = boreal(fleet.setup, "dsn", cluster=entry.spec.name).text
        whose = f" prints a URL with the password of the user {MASTER_USER}."
        yield node("p.quiet", "This URL for drivers has no password. ", node("code", dsn), whose)
        yield node(".inset", node("pre.command.url", url, tabindex="0", aria_label="URL"))


def _commands(fleet: Fleet, entry: CatalogEntry) -> Iterator[Node]:
    spec, placement = entry.spec, entry.state.placement
    is_mysql, user = spec.engine == MYSQL, fleet.master_user(spec.name)
    database, option = fleet.database(spec.name), "--database" if is_mysql else "--dbname"
    chosen = [f"{option}={database}"] if database else []
    own = boreal(fleet.setup, "mysql" if is_mysql else "psql", *chosen, cluster=spec.name)
    yield prose("p.quiet", f"This logs in as `{MASTER_USER}`.")
    yield node(".inset", command_box(own.text))
    if user != MASTER_USER and placement.port:
        host = placement.reader_host if primary_region_of(entry) else placement.writer_host
        host, port = (
            (host, placement.port) if host else (placement.writer_host, placement.reader_port)
        )
        words = ["mysql", "--password"] if is_mysql else ["psql"]
        words += chosen if chosen or is_mysql else [f"{option}={DATABASES[POSTGRES]}"]
        words += [f"--host={host}", f"--port={port}", f"--user={user}"]
        yield node("p.quiet", "This logs in as the master user, and asks for its password.")
        yield node(".inset", command_box(shlex.join(words)))


def _options(fleet: Fleet, entry: CatalogEntry) -> list[tuple[str, str]]:
    spec, bounds = entry.spec, range_of(entry.spec)
    days = spec.backup_retention_days
    upgrades = "applied in the window" if spec.auto_minor_upgrade else "on request"
    return [
        ("AWS identifier", identifier_of(spec)),
        ("Engine", f"{ENGINE_TITLES[spec.engine or POSTGRES]} {entry.state.engine_version}"),
        ("Like Aurora", "yes" if entry.state.like_aurora else "no"),
        ("Master user", fleet.master_user(spec.name)),
        ("Encrypted", "yes" if entry.state.encrypted or spec.encrypted else "no"),
        ("Continuous backup", f"kept for {counted(days, 'day')}" if days else "off"),
        ("Capacity range", f"{bounds.min_acu:g} to {bounds.max_acu:g} ACUs" if bounds else "none"),
        ("Auto-pause", f"after {spec.pause_after_s} s" if spec.pause_after_s else "off"),
        ("Maintenance window", f"{spec.maintenance_window or DEFAULT_WINDOW} UTC"),
        ("Minor upgrades", upgrades),
        ("Deletion protection", "on" if spec.deletion_protection else "off"),
    ]


def _instance(entry: CatalogEntry, spec: InstanceSpec) -> list[Child]:
    limit = "serverless" if spec.serverless else "unlimited"
    if spec.HasField("size") and not spec.serverless:
        limit = f"{spec.size.cpus:g} CPUs, {size(spec.size.memory_mib << 20)}"
    placement = entry.state.placement
    placed = placement.instances.get(spec.name)
    address = (
        f"{placed.host}:{placed.port or placement.port}" if placed and placed.host else UNKNOWN
    )
    zone = zone_of(spec, placement) or UNKNOWN
    return [identifier_of(spec), zone, str(spec.tier), limit, node("code", address)]


def _settings(chosen: Sequence[ChosenSetting], entry: CatalogEntry) -> Node:
    if not chosen:
        explanation = "`boreal settings` and parameter groups change the engine's settings."
        return empty("tune", "All settings have their defaults", explanation)

    def state(setting: ChosenSetting) -> str:
        waiting = ", ".join(shown_name(entry.spec, each) for each in setting.awaiting_restart)
        return setting.problem or (f"after a restart of {waiting}" if waiting else "")

    rows = ((node("code", each.name), node("code", each.value), state(each)) for each in chosen)
    return table(("Setting", "Value", "Note"), rows)
