"""`boreal clusters`, and the copy of a snapshot from another region."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import asdict
from datetime import UTC, datetime

from boreal.client.capacity import range_of
from boreal.client.control import Place, connect, of_control_plane
from boreal.engines import POSTGRES
from boreal.errors import Failed
from boreal.local import cluster
from boreal.local.cluster import ClusterConfig
from boreal.model.identifiers import find_instance, identifier_of
from boreal.model.import_record import Stage, record_of
from boreal.names import FIRST
from boreal.operations.clusters import drop
from boreal.operations.printable import printable
from boreal.operations.reporter import Reporter
from boreal.rpc.generated import control_pb2
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec
from boreal.types import format_lsn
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


async def copy_snapshot(place: Place, spec: ClusterSpec, reporter: Reporter) -> ClusterSpec:
    """Copy the snapshot `spec.origin` from a linked region, wait for it, and return the copy's
    spec.
    """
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


async def listed(place: Place) -> Sequence[control_pb2.ClusterSummary]:
    """The summaries of all clusters of the fleet."""
    async with connect(place) as remote:
        return await of_control_plane(remote.clusters(), place)


async def catalog_entries(place: Place) -> dict[str, CatalogEntry]:
    """The catalog's entries by name."""
    async with connect(place) as control:
        entries = (await of_control_plane(control.catalog.listing(), place)).entries
    return {each.spec.name: each for each in entries}


def _import_stage(entry: CatalogEntry) -> Stage | None:
    record = record_of(entry.spec)
    return record.stage if record else None


def _name(name: str, entry: CatalogEntry) -> Cell:
    """A cluster's name for the table, followed by its identifier in the AWS API if that differs.

    A cluster that is renamed through the API keeps its name.
    """
    identifier = identifier_of(entry.spec)
    is_same = name.endswith(identifier.rpartition(":")[2])  # a prefix tells only its kind
    return Cell(name if is_same else f"{name} ({identifier})", "bold")


def _writer(summary: control_pb2.ClusterSummary, entry: CatalogEntry) -> Cell | str:
    membership = entry.state.membership
    if entry.state.quorum_problem:
        return Cell("no write quorum", "bold red")
    if entry.state.writer_problem:
        return Cell("does not answer", "bold red")
    if membership.global_cluster and not membership.primary:
        return Cell(f"in {membership.primary_region}", "dim")
    if writer := summary.writer and find_instance(entry.spec, summary.writer):
        return identifier_of(writer)
    power = {entry.spec.PAUSED: "paused", entry.spec.STOPPED: "stopped"}.get(entry.spec.power)
    return summary.writer or Cell("a snapshot" if summary.snapshot else power or "none", "dim")


def _source(summary: control_pb2.ClusterSummary, entry: CatalogEntry) -> Cell | str:
    if stage := _import_stage(entry):
        return Cell(f"import: {stage}", "yellow")
    origin = entry.spec.origin
    if origin.source_region:
        return f"{origin.source} in {origin.source_region}"
    return summary.source or origin.global_cluster


def _engine(summary: control_pb2.ClusterSummary, entry: CatalogEntry) -> str:
    engine = summary.engine or POSTGRES
    opts_out = entry.HasField("state") and not entry.state.like_aurora
    return f"{engine}, not like Aurora" if opts_out else engine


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
    """A table of the clusters for the terminal."""
    rows = [
        (
            _name(each.name, entries.get(each.name, CatalogEntry())),
            _writer(each, entries.get(each.name, CatalogEntry())),
            str(port_of(place, each.name, entries) or ""),
            _source(each, entries.get(each.name, CatalogEntry())),
            format_lsn(each.lsn) if each.lsn else "",
            _engine(each, entries.get(each.name, CatalogEntry())),
            _at(each.made_unix_ms)[:_SECONDS] if each.made_unix_ms else "",
        )
        for each in found
    ]
    return table(_COLUMNS, rows, width)


def to_json(
    place: Place, found: Sequence[control_pb2.ClusterSummary], entries: Mapping[str, CatalogEntry]
) -> list[dict[str, object]]:
    """The clusters as JSON. A field is null where nothing is known, or there is nothing."""
    return [
        {
            "name": each.name,
            "engine": each.engine or POSTGRES,
            "like_aurora": entries.get(each.name, CatalogEntry()).state.like_aurora,
            "writer": each.writer or None,
            "quorum_problem": entries.get(each.name, CatalogEntry()).state.quorum_problem or None,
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
