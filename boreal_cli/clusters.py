"""Other clusters on the same storage nodes: `create`, `clone`, `clusters`, `drop`."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace
from datetime import UTC, datetime
from pathlib import Path

from boreal import locks
from boreal.client.control import ControlClient, Place, connect, of_control_plane
from boreal.client.recovery_target import RecoveryTarget
from boreal.errors import BadUsage, Refused
from boreal.load_aware_timeout import LoadAwareTimeout
from boreal.local import cluster
from boreal.local import data_dir as premises
from boreal.local.cluster import ClusterConfig
from boreal.local.command_lines import control_plane_runs
from boreal.local.master_key import ensure_master_key
from boreal.local.processes import LocalProcesses
from boreal.names import FIRST
from boreal.rpc.generated import control_pb2
from boreal.types import format_lsn
from boreal_cli.reporter import Reporter, Silent
from boreal_cli.starting import Start
from boreal_cli.table import Cell, Column, Line, table

_SETTLED_BOUND_S = 30.0
_STOPPED_BOUND_S = 10.0
"""How long the control plane may take to notice that instances we stopped are gone."""
_SECONDS = len("2026-12-20 14:05:07")
_COLUMNS = (
    Column("cluster"),
    Column("writer"),
    Column("port"),
    Column("from"),
    Column("as of"),
    Column("made", spare=1),
)


def clone(
    first: ClusterConfig,
    name: str,
    source: str,
    moment: RecoveryTarget,
    port: int | None,
    pause_after_s: int,
    reporter: Reporter,
) -> ClusterConfig:
    """Make a cluster that begins as `source` was; return when it serves SQL. BadUsage."""

    async def make(remote: ControlClient) -> str:
        point = await remote.create_cluster(name, source, moment)
        return f"{name} begins as {source or FIRST} at {format_lsn(point.lsn)}"

    # A time or an LSN may be refused, and the control plane cannot then forget a cluster whose
    # instance already reports.
    start_early = not (moment.lsn or moment.unix_us)
    return _make(first, name, make, port, pause_after_s, reporter, start_early=start_early)


def create(
    first: ClusterConfig,
    name: str,
    port: int | None,
    pause_after_s: int,
    reporter: Reporter,
    *,
    encrypt: bool = False,
) -> ClusterConfig:
    """Make a cluster with a new database; return when it serves SQL. BadUsage."""

    async def make(remote: ControlClient) -> str:
        await remote.create_empty_cluster(name)
        return f"{name} is known"

    return _make(first, name, make, port, pause_after_s, reporter, encrypt=encrypt)


def found(
    first: ClusterConfig,
    name: str,
    source: str,
    moment: RecoveryTarget,
    port: int | None,
    *,
    encrypt: bool = False,
) -> ClusterConfig:
    """Make a cluster without instances, which begins as `source` was; with none named, its first
    instance makes a new database. BadUsage.
    """

    async def make(remote: ControlClient) -> str:
        if source:
            await remote.create_cluster(name, source, moment)
        else:
            await remote.create_empty_cluster(name)
        return f"{name} is known"

    return _make(first, name, make, port, 0, Silent(), served=False, encrypt=encrypt and not source)


def _make(
    first: ClusterConfig,
    name: str,
    make: Callable[[ControlClient], Awaitable[str]],
    port: int | None,
    pause_after_s: int,
    reporter: Reporter,
    *,
    served: bool = True,
    start_early: bool = True,
    encrypt: bool = False,
) -> ClusterConfig:
    """`make` has the control plane know of it, and says what to tell."""
    if not control_plane_runs(first):
        raise BadUsage(f"the cluster in {first.data_dir} is down; `boreal up` starts it")
    home = cluster.directory_of(first.data_dir, name)
    cluster.prepare_directory(home)
    processes = LocalProcesses(home, reporter.notice)
    with processes.one_command_at_a_time(patient=True):
        if (home / "cluster.json").exists():
            raise BadUsage(f"there is a cluster {name} already; `boreal drop {name}` deletes it")
        try:
            with _settling(first):
                if encrypt:
                    ensure_master_key(first.master_key_file, first.fleet)
                config = cluster.another(
                    first, name, port, pause_after_s, served=served, encrypt=encrypt
                )
                if served and config.network:  # its user would look for it at localhost
                    raise BadUsage(f"port {port} is taken; choose another --port, or leave it out")
                config.save()
            begins = Start(config, processes, reporter)
            if served and start_early:
                begins.begin()  # its instance takes as long to start as its volume to be made
            began = time.monotonic()
            told = asyncio.run(_ask(config, make))
        except BaseException:
            processes.stop(*processes.names())
            premises.demolish(home)
            raise
        reporter.phase(told, time.monotonic() - began)
        if served:
            if not start_early:
                begins.begin()
            begins.await_served()
    return config


def _settling(first: ClusterConfig) -> AbstractContextManager[int]:
    """Two clones that are made at once must not choose the same ports."""
    return locks.held(
        first.data_dir / "run" / "clones.lock",
        within_s=_SETTLED_BOUND_S,
        otherwise=lambda holder: BadUsage(f"pid {holder} is still making a clone; try again"),
    )


async def _ask(config: ClusterConfig, make: Callable[[ControlClient], Awaitable[str]]) -> str:
    async with connect(config) as remote:
        return await of_control_plane(make(remote), config)


def start(config: ClusterConfig, reporter: Reporter) -> None:
    """Start what is missing of a cluster other than the first; return when it serves SQL."""
    processes = LocalProcesses(config.data_dir, reporter.notice)
    with processes.one_command_at_a_time(patient=True):
        if config.stopped:
            config = replace(config, stopped=False)
            config.save()
        Start(config, processes, reporter).run()


def drop(place: Place, name: str, reporter: Reporter) -> None:
    """Stop a cluster other than the first and delete it; or a snapshot. What was interrupted can be
    repeated. Instances that run elsewhere must have ended."""
    home = cluster.directory_of(place.data_dir, name) if isinstance(place, ClusterConfig) else None
    if home is None or not home.exists():
        asyncio.run(_drop(place, name))
        return
    config = cluster.load(home)
    processes = LocalProcesses(config.data_dir, reporter.notice)
    began = time.monotonic()
    with processes.one_command_at_a_time(patient=True):
        processes.stop(*processes.names())
        asyncio.run(_drop(config, name))
        premises.demolish(config.data_dir)
    reporter.phase(f"dropped {name}", time.monotonic() - began)


async def _drop(config: Place, name: str) -> None:
    async with connect(config) as remote:
        patience = LoadAwareTimeout(_STOPPED_BOUND_S)
        while True:
            known = await of_control_plane(remote.clusters(), config)
            if config.name and all(each.name != name for each in known):
                return None  # it was interrupted after this step
            try:
                return await of_control_plane(remote.drop_cluster(name), config)
            except Refused:
                if not config.name or patience.is_over():
                    raise


async def branch(
    place: Place, name: str, source: str, moment: RecoveryTarget, *, snapshot: bool
) -> str:
    """Keep a state of a cluster, as a snapshot or for instances to come; what to tell of it.
    BadUsage.
    """
    async with connect(place) as remote:
        made = remote.create_cluster(name, source, moment, snapshot=snapshot)
        point = await of_control_plane(made, place)
    return f"{name} is {source or FIRST} as it was at {format_lsn(point.lsn)}"


async def listed(place: Place) -> Sequence[control_pb2.ClusterSummary]:
    """Every cluster there is."""
    async with connect(place) as remote:
        return await of_control_plane(remote.clusters(), place)


def port_of(place: Place, name: str) -> int | None:
    """The writer endpoint's, of a cluster on this machine."""
    if not isinstance(place, ClusterConfig):
        return None
    home = cluster.directory_of(place.fleet, "" if name == FIRST else name)
    return cluster.load(home).postgres_port if (home / "cluster.json").exists() else None


def to_lines(place: Place, found: Sequence[control_pb2.ClusterSummary], width: int) -> list[Line]:
    """A table of them."""
    rows = [
        (
            Cell(each.name, "bold"),
            each.writer or Cell("a snapshot" if each.snapshot else "rests", "dim"),
            str(port_of(place, each.name) or ""),
            each.source,
            format_lsn(each.lsn) if each.lsn else "",
            _at(each.made_unix_ms)[:_SECONDS] if each.made_unix_ms else "",
        )
        for each in found
    ]
    return table(_COLUMNS, rows, width)


def to_json(place: Place, found: Sequence[control_pb2.ClusterSummary]) -> list[dict[str, object]]:
    """For programs; null where nothing is known, or there is nothing."""
    return [
        {
            "name": each.name,
            "writer": each.writer or None,
            "snapshot": each.snapshot,
            "instances_alive": each.instances,
            "postgres_port": port_of(place, each.name),
            "volume": each.volume_id or None,
            "source": each.source or None,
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
