"""Gives a cluster the parameters that Aurora requires for a feature, and restarts it for them."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping

from boreal.client.catalog import CatalogClient
from boreal.client.control import ControlClient, Place, connect, of_control_plane
from boreal.engines.required_parameters import lacking
from boreal.errors import BadUsage
from boreal.model.identifiers import identifier_of
from boreal.names import FIRST
from boreal.operations.reporter import Reporter
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec

Required = Callable[[str, Mapping[str, str]], Mapping[str, str]]
"""A function that returns the required parameters, given the engine and the present settings."""


async def provide(
    place: Place,
    required: Required,
    agrees: Callable[[str], bool],
    reporter: Reporter,
    identifier: str = "",
) -> None:
    """Set the parameters that a cluster lacks and restart its instances, if the user `agrees`.
    Raises BadUsage if they are not restarted.

    The cluster is that of `place`, or the one in its fleet with this DBClusterIdentifier. Nothing
    is done if it does not exist.
    """
    async with connect(place) as control:
        listing = await of_control_plane(control.catalog.listing(), place)
        for spec in (each.spec for each in listing.entries if not each.spec.snapshot):
            found = identifier_of(spec) if identifier else spec.name
            if found == (identifier.lower() or place.name or FIRST):
                async with control.catalog.hold(spec.name):
                    await _provide(control, spec, required, agrees, reporter)


async def _provide(
    control: ControlClient,
    spec: ClusterSpec,
    required: Required,
    agrees: Callable[[str], bool],
    reporter: Reporter,
) -> None:
    change_settings = control.of(spec.name).change_settings
    settings = await change_settings({}, ())
    values = {each.name: each.value for each in settings}
    needed = required(spec.engine, values)
    missing = lacking(needed, values)
    pending = [x.name for x in settings if x.name in needed and x.awaiting_restart]
    if not (missing or pending):
        return
    reason = f"{identifier_of(spec)} must restart for {', '.join(sorted({*missing, *pending}))}"
    if not agrees(f"{reason}, which ends its sessions. Go on?"):
        raise BadUsage(f"{reason}. Nothing was changed; answer y, or say --yes in a script")
    if missing:
        settings = await change_settings(missing, ())
        listed = ", ".join(f"{name}={value}" for name, value in missing.items())
        reporter.notice(f"{identifier_of(spec)} now has what Aurora requires: {listed}")
    if any(each.name in needed and each.awaiting_restart for each in settings):
        await _restart(control.catalog, spec, reporter)


async def _restart(catalog: CatalogClient, spec: ClusterSpec, reporter: Reporter) -> None:
    def reboot(stored: ClusterSpec) -> None:
        for instance in stored.instances:
            instance.restarts += 1

    def serves(entry: CatalogEntry) -> bool:
        serving = {each.name for each in entry.state.instances if each.serving}
        return serving >= {entry.state.writer, *names}

    began = time.monotonic()
    rebooting = await catalog.update(spec.name, reboot, uid=spec.uid)
    # Nothing starts an external instance that is down. It has the parameters when it returns.
    alive = {each.name for each in rebooting.state.instances if each.alive}
    staying = (each for each in spec.instances if not each.deleting)
    names = [each.name for each in staying if each.name in alive or not each.external]
    await catalog.wait(rebooting.spec, serves, "the instances to restart", needed=names)
    reporter.phase(f"restarted {', '.join(names)}", time.monotonic() - began)
