"""Creates and drops other clusters and snapshots on the same storage nodes."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping
from copy import deepcopy
from pathlib import Path

from boreal.client.capacity import add_instance, range_of, set_range
from boreal.client.control import ControlClient, Place, connect, of_control_plane
from boreal.client.recovery_target import RecoveryTarget
from boreal.engines import POSTGRES, locales, lookup
from boreal.errors import BadUsage
from boreal.local import cluster, running_release
from boreal.local.builds import installation_for
from boreal.local.cluster import ClusterConfig
from boreal.local.command_lines import control_plane_runs
from boreal.local.data_dir import delete_files
from boreal.local.processes import LocalProcesses
from boreal.names import FIRST, PUBLISHED_PORT, check_name
from boreal.operations.engine_choice import check_prerequisites
from boreal.operations.pausing import choose_pause_after_s
from boreal.operations.reporter import Reporter
from boreal.operations.starting import Start
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec, ClusterState, Origin
from boreal.types import format_lsn
from boreal.urls import connection_string


def new_spec(name: str, source: str, target: RecoveryTarget | None) -> ClusterSpec:
    """The spec of a new cluster without instances: a clone of `source` at `target`, or without a
    target an empty one.
    """
    check_name(name)
    if target is None:
        return ClusterSpec(name=name)
    origin = Origin(source=source, lsn=target.lsn or 0, unix_us=target.unix_us)
    return ClusterSpec(name=name, origin=origin)


def create(
    place: Place,
    spec: ClusterSpec,
    port: int | None,
    pause_after_s: int | None,
    reporter: Reporter,
    settings: Mapping[str, str] | None = None,
) -> str:
    """Add a cluster with one instance; when it serves SQL, return how to connect. Raises
    BadUsage.
    """
    return await_sql(place, add(place, spec, port, pause_after_s, reporter, settings), reporter)


def check_running(place: Place) -> None:
    """Raise BadUsage if `place` is a local fleet that is down, or runs another release."""
    if isinstance(place, ClusterConfig):
        if not control_plane_runs(place):
            raise BadUsage(place.down_message)
        running_release.check(place.fleet.directory)


def add(
    place: Place,
    spec: ClusterSpec,
    port: int | None,
    pause_after_s: int | None,
    reporter: Reporter,
    settings: Mapping[str, str] | None = None,
) -> CatalogEntry:
    """Put a cluster with one instance into the catalog, and return its entry. Raises BadUsage.

    The `settings` are stored before that instance creates the cluster's volume.
    """
    check_running(place)
    if settings:
        lookup(spec.engine).settings.admit(settings)
    if isinstance(place, ClusterConfig) and spec.engine:
        # Here the user sees the progress of a download; in an instance's log they would not.
        installation = spec.build.source or installation_for(place, spec.engine, spec.major)
        check_prerequisites(spec.engine, installation, place.fleet.engine_dir)
        if not spec.HasField("origin"):
            spec.locale = locales.of_new_cluster(spec.locale, spec.engine)

    async def added() -> CatalogEntry:
        async with connect(place) as control:
            runtime = (await of_control_plane(control.catalog.listing(FIRST), place)).runtime
            is_branch = spec.HasField("origin") and not _comes_from_outside(spec.origin)
            if is_branch and not spec.HasField("capacity"):
                source = await control.catalog.find(spec.origin.source)
                set_range(spec, range_of(source.spec) if source else None)
            if runtime:
                add_instance(spec)
                spec.port, spec.port_at_localhost = port or 0, True
            elif port:
                spec.attributes[PUBLISHED_PORT] = str(port)
            spec.pause_after_s = choose_pause_after_s(spec, runtime, pause_after_s)
            began = time.monotonic()
            creating = (
                _create_with(control, spec, settings) if settings else control.catalog.create(spec)
            )
            entry = await of_control_plane(creating, place)
            reporter.phase(_origin(entry, "begins as {} at {}"), time.monotonic() - began)
            return entry

    return asyncio.run(added())


async def _create_with(
    control: ControlClient, spec: ClusterSpec, settings: Mapping[str, str]
) -> CatalogEntry:
    """Create the cluster, store its settings, and only then add its instances."""
    empty = deepcopy(spec)
    del empty.instances[:]
    empty.pause_after_s = 0
    uid = (await control.catalog.create(empty)).spec.uid

    def complete(stored: ClusterSpec) -> None:
        stored.instances.extend(spec.instances)
        stored.pause_after_s = spec.pause_after_s

    try:
        await control.of(spec.name).change_settings(settings, ())
        entry = await control.catalog.update(spec.name, complete, uid=uid)
    except BadUsage:
        await control.catalog.delete(spec.name, uid=uid)
        raise
    return await control.catalog.wait(entry.spec, lambda _: True, "its instance to be added")


def _comes_from_outside(origin: Origin) -> bool:
    return origin.HasField("archive") or origin.physical_import


def await_sql(place: Place, entry: CatalogEntry, reporter: Reporter) -> str:
    """Wait until a new cluster serves SQL; return how to connect."""
    spec = entry.spec

    async def available() -> CatalogEntry:
        async with connect(place) as control:
            first = [each.name for each in spec.instances[:1]]
            return await control.catalog.wait(spec, _is_available, "SQL to be served", needed=first)

    if isinstance(place, ClusterConfig):
        config = cluster.load(cluster.directory_of(place.fleet.directory, spec.name))
        config = start(config, reporter)
        return config.dsn
    engine = entry.spec.engine or POSTGRES
    if not entry.spec.instances:
        option = "" if engine == POSTGRES else f" --engine={engine}"
        return (
            f"it needs an instance: start a compute node with --cluster={spec.name}{option}\n"
            "With `make compose-up RUNTIME=docker` the control plane starts instances itself."
        )
    placement = asyncio.run(available()).state.placement
    return connection_string(engine, placement.writer_host, placement.port)


def _is_available(entry: CatalogEntry) -> bool:
    return entry.state.phase == ClusterState.AVAILABLE


def _origin(entry: CatalogEntry, phrase: str) -> str:
    spec = entry.spec
    if not spec.origin.source:
        return f"{spec.name} is in the catalog"
    return f"{spec.name} {phrase.format(spec.origin.source, format_lsn(entry.state.origin_lsn))}"


def start(config: ClusterConfig, reporter: Reporter, *, is_new: bool = True) -> ClusterConfig:
    """Start a cluster other than the first; return its configuration when it serves SQL."""
    return Start(config, LocalProcesses(config.data_dir, reporter.notice), reporter).run(
        is_new=is_new
    )


async def snapshot(place: Place, spec: ClusterSpec) -> tuple[ClusterSpec, str]:
    """Create a snapshot of the origin in `spec`; return its spec and a message for the user. Raises
    BadUsage.
    """
    spec.snapshot = True
    async with connect(place) as control:
        entry = await of_control_plane(control.catalog.create(spec), place)
    return entry.spec, _origin(entry, "is {} as it was at {}")


async def drop(place: Place, name: str, reporter: Reporter) -> None:
    """Delete a snapshot, or a cluster other than the first."""
    check_name(name)
    began = time.monotonic()
    async with connect(place) as control:
        known = await of_control_plane(control.catalog.find(name), place)
        home = (
            cluster.directory_of(place.fleet.directory, name)
            if isinstance(place, ClusterConfig)
            else None
        )
        if known is None and home and home.exists():
            # Left by a command of an earlier release that was interrupted.
            processes = LocalProcesses(home)
            processes.stop(*processes.names())
            delete_files(home)
        else:
            spec = (known or await control.catalog.get(name)).spec
            await of_control_plane(control.catalog.delete(name, uid=spec.uid), place)
            await control.catalog.wait_deleted(spec)
    reporter.phase(f"dropped {name}", time.monotonic() - began)


def directory(data_dir: Path, name: str) -> Path:
    """The directory of the cluster that --cluster names. Raises BadUsage if there is none."""
    home = cluster.directory_of(data_dir, "" if name == FIRST else name)
    if name and not (home / "cluster.json").exists():
        cluster.load(data_dir)  # it says so if there is no fleet at all
        there = ", ".join([FIRST, *(path.name for path in cluster.others(data_dir))])
        raise BadUsage(f"there is no cluster {name[:80]!r} here; there are: {there}")
    return home
