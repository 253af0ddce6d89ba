"""What surrounds every page: the navigation, the choice of cluster, and the services' health."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Final

from nicegui import ui

from boreal.client.aws import AwsClient
from boreal.errors import BadUsage, BorealError
from boreal.names import CONTROL
from boreal_console import actions
from boreal_console.fleet import Fleet
from boreal_console.formatting import sentence
from boreal_console.nodes import BAD, GOOD, Node, choice, icon, node, notice, offer
from boreal_console.pages import (
    clusters,
    connect,
    cost,
    editor,
    integrations,
    load,
    logs,
    metrics,
    regions,
    snapshots,
    storage,
    topology,
)
from boreal_console.selection import Selection
from boreal_console.tab import Tab
from boreal_console.theme import TITLES, Theme


@dataclass(frozen=True, slots=True)
class Page:
    """One page of the console, with its entry in the navigation."""

    path: str
    title: str
    icon: str
    build: Callable[[Tab], None]
    of_cluster: bool = True


PAGES: Final = (
    Page("/", "Clusters", "account_tree", clusters.build, of_cluster=False),
    Page("/storage", "Storage nodes", "storage", storage.build, of_cluster=False),
    Page("/regions", "Regions", "public", regions.build, of_cluster=False),
    Page("/zero-etl", "Zero-ETL", "sync_alt", integrations.build, of_cluster=False),
    Page("/cost", "Cost", "payments", cost.build, of_cluster=False),
    Page("/topology", "Topology", "hub", topology.build),
    Page("/connect", "Connection and settings", "cable", connect.build),
    Page("/load", "Database load", "stacked_bar_chart", load.build),
    Page("/metrics", "Metrics and alarms", "show_chart", metrics.build),
    Page("/logs", "Events and logs", "subject", logs.build),
    Page("/sql", "SQL editor", "terminal", editor.build),
    Page("/snapshots", "Snapshots", "history", snapshots.build),
)
_EVERY_S: Final = 2.0
_PING_S: Final = 8.0
"""The timeout of the AWS API's health check. It is not extended on a busy machine, because the
notice must not take a minute to appear.
"""
_TOP: Final = (
    node("a.skip", "Skip to content", href="#content"),
    node(".brand", node("span.mark"), "Boreal"),
)


def build(fleet: Fleet, page: Page, selection: Selection, theme: Theme) -> None:
    """Build a page inside the navigation and header that all pages share."""
    ui.page_title(" · ".join([page.title, *[selection.cluster] * page.of_cluster, "Boreal"]))
    tab = Tab(fleet, page.path, selection)
    _Frame(tab, page, theme)


def _ping(client: AwsClient) -> None:
    """Check that the AWS API answers, with a call that every access key may make."""
    client.call("sts", "get_caller_identity")


class _Frame:
    def __init__(self, tab: Tab, page: Page, theme: Theme) -> None:
        self._tab, self._page, self._theme = tab, page, theme
        self._down: dict[str, Node | None] = {}
        """The outage notice of each service that was checked, by its title; None if it is up."""
        with ui.element("div").classes("shell"):
            with ui.element("nav").classes("sidebar").props("aria-label=Pages"):
                self._top = tab.view(ui.element("div").classes("contents"))
                self._clusters = ui.select(
                    [tab.selection.cluster], label="Cluster", value=tab.selection.cluster
                ).props("outlined dense options-dense")
                self._clusters.on_value_change(lambda event: self._open(event.value))
                self._bottom = tab.view(ui.element("div").classes("contents"))
            with ui.element("div").classes("page stack"):
                self._title = tab.view(ui.element("div").classes("contents"))
                tab.live(self._ask_control, _EVERY_S, ui.element("div").classes("contents"))
                tab.live(self._ask_aws, 2 * _EVERY_S, ui.element("div").classes("contents"))
                page.build(tab)
        self._show()
        tab.on_select = self._show

    def _heading(self) -> Node:
        selection = self._tab.selection
        subject = selection.cluster
        if self._page.build is editor.build:
            subject = selection.warehouse or subject
        of = node("span.of", f" {subject}") if self._page.of_cluster else None
        return node("h1", self._page.title, of, id="content", tabindex="-1")

    def _open(self, cluster: str) -> None:
        path = self._page.path if self._page.of_cluster else "/topology"
        ui.navigate.to(self._tab.link(path, cluster))

    def _show(self) -> None:
        tab = self._tab
        services = (
            node(f".service.{BAD if down else GOOD}", title, node("span", "down" if down else "up"))
            for title, down in sorted(self._down.items(), reverse=True)
        )
        theme = choice("Theme", TITLES, self._theme.name, self._choose_theme)
        known = tab.fleet.known  # two regions' consoles look alike otherwise
        region = node(".detail.region", known.region if known.linked_regions else "")
        self._title.show([self._heading()])
        self._top.show([*_TOP, region, *(self._link(p) for p in PAGES if not p.of_cluster)])
        links = (self._link(each) for each in PAGES if each.of_cluster)
        self._bottom.show([*links, node(".foot", node(".services", *services), theme)])

    def _choose_theme(self, name: str) -> None:
        self._theme.choose(name)
        self._show()

    def _link(self, page: Page) -> Node:
        current = "page" if page is self._page else "false"
        href = self._tab.link(page.path)
        return node("a", icon(page.icon), page.title, href=href, aria_current=current)

    async def _ask_control(self) -> list[Node | None]:
        problem = None
        try:
            listing = await self._tab.fleet.listing()
        except BorealError:
            message = (
                "The control plane does not answer. Reads and writes go on, but nothing can fail "
                "over or change until it is back."
            )
            problem = notice(message, BAD, self._restart(CONTROL, "the control plane"))
        else:
            names = {each.spec.name for each in listing.entries if not each.spec.snapshot}
            if (options := sorted({*names, self._tab.selection.cluster})) != self._clusters.options:
                self._clusters.set_options(options)
        return self._found("Control plane", problem)

    async def _ask_aws(self) -> list[Node | None]:
        problem = None
        try:
            await asyncio.wait_for(self._tab.fleet.with_aws(_ping), _PING_S)
        except BadUsage as error:
            problem = notice(sentence(error.message))
        except BorealError, TimeoutError:
            message = "The AWS API does not answer. Load, metrics, logs and cost need it."
            problem = notice(message, BAD, self._restart("aws", "the AWS API"))
        return self._found("AWS API", problem)

    def _found(self, service: str, problem: Node | None) -> list[Node | None]:
        self._down[service] = problem
        self._tab.has_outage = any(self._down.values())
        self._show()
        return [problem]

    def _restart(self, process: str, title: str) -> Node | None:
        fleet = self._tab.fleet
        return offer(actions.restart_service(fleet, process, title)) if fleet.is_local else None
