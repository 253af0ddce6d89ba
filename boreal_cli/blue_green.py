"""Carries out `boreal blue-green`: sends changes to the control plane, and follows them."""

from __future__ import annotations

import time
from collections.abc import Callable, Collection, Sequence
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Any

from boreal.client.blue_green import (
    PROVISIONING,
    SWITCHING_OVER,
    details_of,
    status_of,
    writer_first,
)
from boreal.client.capacity import set_range
from boreal.client.catalog import CatalogClient
from boreal.client.control import Place, connect, of_control_plane
from boreal.engines import lookup
from boreal.engines.required_parameters import for_blue_green
from boreal.errors import Failed, UnknownOutcome
from boreal.model.capacity import CapacityRange
from boreal.model.sizes import size
from boreal.operations.interrupt import on_interrupt
from boreal.operations.printable import printable
from boreal.operations.reporter import Reporter
from boreal.operations.required_parameters import provide
from boreal.rpc.generated.catalog_pb2 import BlueGreen, BlueGreenChange, CatalogEntry, ClusterSpec
from boreal_cli.table import Column, Line, table
from boreal_cli.upgrades import builds

_COLUMNS = (Column("blue"), Column("green"), Column("status"), Column("details", wraps=True))
_KEPT_OF_NAME = 25
_PROGRESS_EVERY_S = 5.0


@dataclass(frozen=True, slots=True, kw_only=True)
class Green:
    """The options of a new blue/green deployment: how the green cluster is to differ from
    the blue.
    """

    name: str | None
    to: str
    settings: Sequence[str]
    capacity: CapacityRange | None


def explaining_interrupts() -> AbstractContextManager[object]:
    """A context in which Ctrl-C tells the user that the operation continues without the command."""
    return on_interrupt(
        lambda: "interrupted. The operation continues: `boreal blue-green` shows it"
    )


async def find(place: Place) -> list[CatalogEntry]:
    """The catalog entries of the blue clusters of all blue/green deployments."""
    async with connect(place) as control:
        listing = await of_control_plane(control.catalog.listing(), place)
    return [each for each in listing.entries if each.spec.HasField("blue_green")]


async def create(
    place: Place, green: Green, agrees: Callable[[str], bool], reporter: Reporter
) -> CatalogEntry:
    """Create a blue/green deployment, wait until it replicates, and return blue's catalog entry.

    `agrees` asks the user whether blue may restart. Raises BadUsage or Failed.
    """
    to = builds.source_of(green.to)
    await builds.fetch(place, to, allow_major=True)
    async with connect(place) as control:
        entry = await of_control_plane(control.catalog.get(place.name), place)
        blue = entry.spec
        spec = ClusterSpec(name=green.name or f"{blue.name[:_KEPT_OF_NAME]}-green")
        if green.capacity:
            for each in writer_first(blue, entry.state.writer):
                spec.instances.add(tier=each.tier)
            set_range(spec, green.capacity)
        settings = lookup(blue.engine).settings.parse(green.settings)
        await provide(place, for_blue_green, agrees, reporter)
        asked = BlueGreenChange.Create(green=spec, to=to, settings=settings)
        change = BlueGreenChange(name=place.name, create=asked)
        entry = await _follow(control.catalog, change, PROVISIONING, reporter)
    if entry.spec.blue_green.stage == BlueGreen.INVALID:
        raise Failed(
            f"{printable(entry.spec.blue_green.error)}. `boreal blue-green delete --with-green` "
            "removes the deployment"
        )
    _warn(entry, reporter)
    return entry


async def switch_over(place: Place, timeout_s: int, reporter: Reporter) -> CatalogEntry:
    """Switch a deployment over, and wait until the two clusters have exchanged their data.

    Raises BadUsage or Failed.
    """
    asked = BlueGreenChange.Switchover(timeout_s=timeout_s)
    async with connect(place) as control:
        change = BlueGreenChange(name=place.name, switchover=asked)
        await of_control_plane(control.catalog.get(place.name), place)
        entry = await _follow(control.catalog, change, SWITCHING_OVER, reporter)
    deployment = entry.spec.blue_green
    for text in deployment.not_compared:
        reporter.notice(printable(f"not compared: {text}"))
    if deployment.stage != BlueGreen.COMPLETED:
        raise Failed(f"{entry.spec.name} stays as it was: {printable(deployment.error)}")
    _warn(entry, reporter)
    return entry


def _warn(entry: CatalogEntry, reporter: Reporter) -> None:
    if warning := entry.spec.blue_green.warning:
        reporter.notice(printable(f"WARNING: {warning}"))


async def delete(place: Place, *, with_green: bool) -> None:
    """Delete the cluster's deployment. With `with_green`, also wait until green is deleted."""
    change = BlueGreenChange(name=place.name, delete=BlueGreenChange.Delete(with_green=with_green))
    async with connect(place) as control:
        blue = await of_control_plane(control.catalog.get(place.name), place)
        await control.catalog.change_blue_green(change)
        green = await control.catalog.find(blue.spec.blue_green.green.name)
        if green and green.spec.deleting:
            await control.catalog.wait_deleted(green.spec)


async def _follow(
    catalog: CatalogClient, change: BlueGreenChange, stages: Collection[int], reporter: Reporter
) -> CatalogEntry:
    """Request a change of a blue/green deployment, and return the blue cluster's catalog entry.

    Waits, and reports each step, while the deployment is in one of `stages`.
    """
    entry = await catalog.change_blue_green(change)
    while entry.spec.HasField("blue_green") and entry.spec.blue_green.stage in stages:
        began, step = time.monotonic(), entry.spec.blue_green.step
        entry = await _next_step(catalog, entry, reporter)
        if step:
            reporter.phase(printable(step), time.monotonic() - began)
    if not entry.spec.HasField("blue_green"):
        raise Failed("the deployment was deleted meanwhile")
    return entry


async def _next_step(
    catalog: CatalogClient, entry: CatalogEntry, reporter: Reporter
) -> CatalogEntry:
    """Wait for a blue/green deployment's next step, and return the updated catalog entry.

    The progress of the table comparison is reported meanwhile. A large database outlasts one wait,
    so the wait is repeated while the control plane answers.
    """
    before = entry.spec.blue_green
    reported, due = "", time.monotonic()

    def report_comparison(seen: CatalogEntry) -> str:
        nonlocal reported, due
        text = seen.state.blue_green.comparison
        is_news = text not in {"", reported, entry.state.blue_green.comparison}
        if is_news and time.monotonic() >= due:
            reported, due = text, time.monotonic() + _PROGRESS_EVERY_S
            reporter.notice(printable(text))
        return text

    while True:
        try:
            return await catalog.wait(
                entry.spec,
                lambda x: x.spec.blue_green != before,
                f"the deployment ({before.step})",
                progress=report_comparison,
            )
        except UnknownOutcome:
            state = (await catalog.get(entry.spec.name)).state.blue_green
            why = state.problem or state.comparison or "it takes long"
            reporter.notice(printable(f"still {before.step}: {why}"))


def to_json(entry: CatalogEntry) -> dict[str, Any]:
    """A blue cluster's deployment in the stable JSON form for programs."""
    deployment, state = entry.spec.blue_green, entry.state.blue_green
    return {
        "id": deployment.id,
        "blue": entry.spec.name,
        "green": deployment.green.name,
        "status": status_of(deployment, state),
        "step": deployment.step or None,
        "error": deployment.error or None,
        "lag_bytes": state.lag_bytes if state.HasField("lag_bytes") else None,
        "problem": state.problem or None,
        "comparison": state.comparison or None,
        "not_compared": list(deployment.not_compared),
        "warning": deployment.warning or None,
    }


def to_lines(found: Sequence[CatalogEntry], width: int) -> list[Line]:
    """A table of the deployments for the terminal, with their status and lag."""

    def row(entry: CatalogEntry) -> tuple[str, ...]:
        deployment, state = entry.spec.blue_green, entry.state.blue_green
        lag = [f"lag {size(state.lag_bytes)}"] if state.HasField("lag_bytes") else []
        status = status_of(deployment, state).lower().replace("_", " ")
        details = printable("; ".join(details_of(deployment, state) + lag))
        return entry.spec.name, deployment.green.name, status, details

    return table(_COLUMNS, [row(each) for each in found], width)
