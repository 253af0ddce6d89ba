"""Other clusters on the same storage nodes: `create`, `clone`, `clusters`, `drop`."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Mapping, Sequence
from dataclasses import asdict, replace
from datetime import UTC, datetime
from pathlib import Path

from boreal.client.capacity import add_instance, range_of, set_range
from boreal.client.control import Place, connect, of_control_plane
from boreal.client.recovery_target import RecoveryTarget
from boreal.engines import POSTGRES
from boreal.errors import BadUsage, Failed, UnknownCall
from boreal.identifiers import find_instance, identifier_of
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.local.command_lines import control_plane_runs
from boreal.local.data_dir import delete_files
from boreal.local.processes import LocalProcesses
from boreal.names import FIRST, check_name, connection_string
from boreal.rpc.generated import control_pb2
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec, ClusterState, Origin
from boreal.types import format_lsn
from boreal_cli.imports.record import Stage, record_of
from boreal_cli.pausing import choose_pause_after_s
from boreal_cli.prepare import check_prerequisites
from boreal_cli.printable import printable
from boreal_cli.remote.addresses import PUBLISHED_PORT
from boreal_cli.reporter import Reporter
from boreal_cli.starting import Start
from boreal_cli.table import Cell, Column, Line, table

_SECONDS = len("2026-12-20 14:05:07")
_COLUMNS = (
    Column("cluster"),
    Column("writer"),
    Column("port"),
    Column("from"),
    Column("as of"),
    Column("engine"),
    Column("made", spare=1),
)


def new_spec(name: str, source: str, target: RecoveryTarget | None) -> ClusterSpec:
    """A cluster without instances: of `source` at `target`, or without a target an empty one."""
    check_name(name)
    if target is None:
        return ClusterSpec(name=name)
    origin = Origin(source=source, lsn=target.lsn or 0, unix_us=target.unix_us)
    return ClusterSpec(name=name, origin=origin)


def create(
    place: Place, spec: ClusterSpec, port: int | None, pause_after_s: int | None, reporter: Reporter
) -> str:
    """Add a cluster with one instance; when it serves SQL, return how to connect. BadUsage."""
    return await_sql(place, add(place, spec, port, pause_after_s, reporter), reporter)


def check_running(place: Place) -> None:
    """BadUsage for a local fleet that is down."""
    if isinstance(place, ClusterConfig) and not control_plane_runs(place):
        raise BadUsage(f"the cluster in {place.data_dir} is down; `boreal up` starts it")


def add(
    place: Place, spec: ClusterSpec, port: int | None, pause_after_s: int | None, reporter: Reporter
) -> CatalogEntry:
    """Put a cluster with one instance into the catalog. BadUsage."""
    check_running(place)
    if isinstance(place, ClusterConfig) and spec.engine:
        # Here the user sees the progress of a download; in an instance's log they would not.
        installation = replace(place, engine=spec.engine, major=spec.major).installation
        check_prerequisites(spec.engine, installation, place.fleet.engine_dir)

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
            entry = await of_control_plane(control.catalog.create(spec), place)
            reporter.phase(_origin(entry, "begins as {} at {}"), time.monotonic() - began)
            return entry

    return asyncio.run(added())


def _comes_from_outside(origin: Origin) -> bool:
    return origin.HasField("archive") or origin.physical_import


def await_sql(place: Place, entry: CatalogEntry, reporter: Reporter) -> str:
    """Wait until a new cluster serves SQL; return how to connect."""
    spec = entry.spec

    async def available() -> CatalogEntry:
        async with connect(place) as control:
            return await control.catalog.wait(spec, _is_available, "SQL to be served")

    if isinstance(place, ClusterConfig):
        return start(
            cluster.load(cluster.directory_of(place.fleet.directory, spec.name)), reporter
        ).dsn
    engine = entry.spec.engine or POSTGRES
    if not entry.spec.instances:
        option = "" if engine == POSTGRES else f" --engine={engine}"
        return (
            f"it wants an instance: a compute node with --cluster={spec.name}{option}\n"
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


def start(config: ClusterConfig, reporter: Reporter) -> ClusterConfig:
    """Start a cluster other than the first; return its configuration when it serves SQL."""
    return Start(config, LocalProcesses(config.data_dir, reporter.notice), reporter).run()


async def snapshot(place: Place, spec: ClusterSpec) -> tuple[ClusterSpec, str]:
    """Keep the origin of `spec` as a snapshot; return it, and what to tell the user. BadUsage."""
    spec.snapshot = True
    async with connect(place) as control:
        entry = await of_control_plane(control.catalog.create(spec), place)
    return entry.spec, _origin(entry, "is {} as it was at {}")


async def copy_snapshot(place: Place, spec: ClusterSpec, reporter: Reporter) -> ClusterSpec:
    """Copy the snapshot that the origin of `spec` names from a linked region; return when done."""
    from boreal_cli.backups.progress import restore_progress  # loads rich

    def has_ended(entry: CatalogEntry) -> bool:
        state = entry.state
        show(state.restore)
        return state.restore.failed or (bool(state.volume_id) and not state.HasField("restore"))

    spec.snapshot = True
    async with connect(place) as control:
        entry = await of_control_plane(control.catalog.create(spec), place)
        with restore_progress(reporter) as show:
            entry = await control.catalog.wait(
                entry.spec, has_ended, "the copy", progress=lambda e: e.state.restore.done_bytes
            )
    if entry.state.restore.failed:
        await drop(place, spec.name, reporter)
        raise Failed(f"the snapshot was not copied: {printable(entry.state.restore.error)}")
    return entry.spec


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


async def listed(place: Place) -> Sequence[control_pb2.ClusterSummary]:
    """Every cluster there is."""
    async with connect(place) as remote:
        return await of_control_plane(remote.clusters(), place)


async def catalog_entries(place: Place) -> dict[str, CatalogEntry]:
    """By name."""
    async with connect(place) as control:
        try:
            entries = (await of_control_plane(control.catalog.listing(), place)).entries
        except UnknownCall:  # a control plane from before the catalog
            return {}
    return {each.spec.name: each for each in entries}


def _import_stage(entry: CatalogEntry) -> Stage | None:
    record = record_of(entry.spec)
    return record.stage if record else None


def _name(name: str, entry: CatalogEntry) -> Cell:
    """With its identifier in the AWS API, if that is another: a renamed cluster keeps its name."""
    identifier = identifier_of(entry.spec)
    is_same = name.endswith(identifier.rpartition(":")[2])  # a prefix tells only its kind
    return Cell(name if is_same else f"{name} ({identifier})", "bold")


def _writer(summary: control_pb2.ClusterSummary, entry: CatalogEntry) -> Cell | str:
    membership = entry.state.membership
    if membership.global_cluster and not membership.primary:
        return Cell(f"in {membership.primary_region}", "dim")
    if writer := summary.writer and find_instance(entry.spec, summary.writer):
        return identifier_of(writer)
    return summary.writer or Cell("a snapshot" if summary.snapshot else "rests", "dim")


def _source(summary: control_pb2.ClusterSummary, entry: CatalogEntry) -> Cell | str:
    if stage := _import_stage(entry):
        return Cell(f"import: {stage}", "yellow")
    origin = entry.spec.origin
    if origin.source_region:
        return f"{origin.source} in {origin.source_region}"
    return summary.source or origin.global_cluster


def _membership(entry: CatalogEntry) -> dict[str, str] | None:
    membership = entry.state.membership
    role = "primary" if membership.primary else "secondary"
    return {"name": membership.global_cluster, "role": role} if membership.global_cluster else None


def _capacity(entry: CatalogEntry) -> dict[str, float] | None:
    bounds = range_of(entry.spec)
    return asdict(bounds) if bounds else None


def port_of(place: Place, name: str, entries: Mapping[str, CatalogEntry]) -> int | None:
    """The port of a cluster's writer endpoint."""
    if not isinstance(place, ClusterConfig):
        return entries.get(name, CatalogEntry()).state.placement.port or None
    home = cluster.directory_of(place.fleet.directory, "" if name == FIRST else name)
    return cluster.load(home).postgres_port if (home / "cluster.json").exists() else None


def to_lines(
    place: Place,
    found: Sequence[control_pb2.ClusterSummary],
    entries: Mapping[str, CatalogEntry],
    width: int,
) -> list[Line]:
    """A table of them."""
    rows = [
        (
            _name(each.name, entries.get(each.name, CatalogEntry())),
            _writer(each, entries.get(each.name, CatalogEntry())),
            str(port_of(place, each.name, entries) or ""),
            _source(each, entries.get(each.name, CatalogEntry())),
            format_lsn(each.lsn) if each.lsn else "",
            each.engine or POSTGRES,
            _at(each.made_unix_ms)[:_SECONDS] if each.made_unix_ms else "",
        )
        for each in found
    ]
    return table(_COLUMNS, rows, width)


def to_json(
    place: Place, found: Sequence[control_pb2.ClusterSummary], entries: Mapping[str, CatalogEntry]
) -> list[dict[str, object]]:
    """For programs; null where nothing is known, or there is nothing."""
    return [
        {
            "name": each.name,
            "engine": each.engine or POSTGRES,
            "writer": each.writer or None,
            "snapshot": each.snapshot,
            "instances_alive": each.instances,
            "postgres_port": port_of(place, each.name, entries),
            "volume": each.volume_id or None,
            "source": each.source or None,
            "import": _import_stage(entries.get(each.name, CatalogEntry())),
            "global": _membership(entries.get(each.name, CatalogEntry())),
            "capacity": _capacity(entries.get(each.name, CatalogEntry())),
            "lsn": format_lsn(each.lsn) if each.lsn else None,
            "made_at": _at(each.made_unix_ms) if each.made_unix_ms else None,
        }
        for each in found
    ]


def _at(unix_ms: int) -> str:
    at = datetime.fromtimestamp(unix_ms / 1000, UTC).astimezone()
    return at.isoformat(sep=" ", timespec="seconds")


def directory(data_dir: Path, name: str) -> Path:
    """The directory of the cluster that --cluster names. BadUsage if there is none."""
    home = cluster.directory_of(data_dir, "" if name == FIRST else name)
    if name and not (home / "cluster.json").exists():
        there = ", ".join([FIRST, *(path.name for path in cluster.others(data_dir))])
        raise BadUsage(f"there is no cluster {name[:80]!r} here; there are: {there}")
    return home
