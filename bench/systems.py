"""The systems under test: Boreal, a stock PostgreSQL quorum, and stock PostgreSQL alone."""

from __future__ import annotations

import asyncio
import secrets
import shutil
import signal
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from types import MappingProxyType
from typing import Any, Protocol

import psutil

from bench.accounting import Kind, Tree, standby_kind, writer_kind
from bench.load import Target
from bench.postgres import START_S, PostgresServer
from boreal.client.control import command_identity, connect
from boreal.concurrency.waiting import wait_until
from boreal.engines import MYSQL, POSTGRES, former_defaults, locales
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import BorealError, Internal, NotNow, ProcessFailed
from boreal.local import cluster, process_tree
from boreal.local.command_lines import command_line
from boreal.local.ports import free_ports
from boreal.local.processes import LocalProcesses
from boreal.names import CACHE_RECORD, ENDPOINTS, REPLICATOR
from boreal.operations import status
from boreal.quorum import SIX_WAY
from boreal.rpc import via
from boreal.rpc.edge import calling, open_channel
from boreal.rpc.generated import control_pb2, storage_pb2, storage_pb2_grpc
from boreal.rpc.identity import Identity
from lab.deployments import command
from lab.running.cluster_fixture import discard

_DRAINED_BYTES = 64 * 1024
"""The unindexed WAL that counts as no backlog: an idle system's writes, or an incomplete record."""
_SETTLE_S = 1800.0
_AT_ONCE = 3
_STANDBYS = ("s1", "s2", "s3", "s4", "s5", "s6")


@dataclass(frozen=True, slots=True, kw_only=True)
class StorageState:
    """The storage nodes' state according to `boreal status`; up to half a second old."""

    backlog_bytes: int
    """The largest amount of unindexed WAL on any node."""
    ack_p50_ms: float | None
    ack_p99_ms: float | None
    """Recent append latency of the fourth fastest node, which commits wait for; None if idle."""
    ack_p99_worst_ms: float | None
    """The p99 of the slowest node's recent append latency; None if idle."""
    ack_delay_ms: float
    """Back-pressure: the delay that nodes add to acknowledgements because their index lags."""


class System(Protocol):
    """A SQL server under test. `stop` is idempotent, and also cleans up a failed `start`."""

    @property
    def title(self) -> str:
        """The system's description in the report."""

    @property
    def target(self) -> Target:
        """The connection parameters of the system's writer."""

    def start(self) -> None:
        """Start the system with an empty database."""

    def stop(self) -> None:
        """End the system's processes."""

    def pause(self) -> None:
        """Keep the system from using CPU until `resume`, while another one is measured."""

    def resume(self) -> None:
        """End a pause, and wait until the system is fully operational."""

    def trees(self) -> Sequence[Tree]:
        """Return the system's process trees, for CPU accounting."""

    def shipped_bytes(self) -> int | None:
        """A counter of the WAL bytes sent to all copies; None if it does not replicate."""

    def storage_state(self) -> StorageState | None:
        """The storage nodes' state; None if it has none."""

    def settle(self) -> float | None:
        """Wait for all deferred work; return the seconds waited, or None on timeout."""

    def under_load(self) -> AbstractContextManager[None]:
        """Return a context manager that the runner holds while a load runs on the system."""


class _Stock:
    """No-op hooks for stock PostgreSQL, which uses no CPU when idle."""

    def pause(self) -> None:
        return

    def resume(self) -> None:
        return

    def storage_state(self) -> StorageState | None:
        return None

    def settle(self) -> float | None:
        return 0.0

    def under_load(self) -> AbstractContextManager[None]:
        return nullcontext()


class StockAlone(_Stock):
    """One PostgreSQL with fsync: the cost of a commit with a single copy."""

    title = "stock PostgreSQL alone, fsync"

    def __init__(self, engine: PostgresBinaries, directory: Path) -> None:
        directory.mkdir(mode=0o711)
        (port,) = free_ports(1)
        self._server = PostgresServer(
            engine, directory / "primary", port=port, password=_password()
        )
        self.data = self._server.data

    @property
    def target(self) -> Target:
        return self._server.target

    def start(self) -> None:
        self._server.create()
        self._server.start()

    def stop(self) -> None:
        self._server.stop()

    def trees(self) -> Sequence[Tree]:
        return _primary_trees(self._server)

    def shipped_bytes(self) -> int | None:
        return None


class StockQuorum(_Stock):
    """Stock PostgreSQL with Boreal's durability: six fsyncing standbys, any four for a commit."""

    title = "stock PostgreSQL, ANY 4 of 6 fsyncing standbys"

    def __init__(
        self,
        engine: PostgresBinaries,
        directory: Path,
        settings: Mapping[str, str] = MappingProxyType({}),
    ) -> None:
        directory.mkdir(mode=0o711)
        self._directory = directory
        self._make_server = partial(PostgresServer, engine, password=_password(), settings=settings)
        self._primary = self._make_server(directory / "primary", port=free_ports(1)[0])
        self._standbys: dict[str, PostgresServer] = {}

    @property
    def target(self) -> Target:
        return self._primary.target

    @property
    def dsn(self) -> str:
        return self.target.dsn

    def start(self, fill: Callable[[Target], None] = lambda _: None) -> None:
        """Fill the primary, copy it to six standbys, and wait until all stream and commits wait for
        four.
        """
        self._primary.create()
        self._primary.start()
        fill(self.target)
        self.set_readers(0)
        self._wait_for_all("streaming")
        self._primary.query(
            "ALTER SYSTEM SET synchronous_standby_names = 'ANY 4 (s1, s2, s3, s4, s5, s6)'"
        )
        self._primary.query("SELECT pg_reload_conf()")
        self._wait_for_all("quorum")

    def set_readers(self, count: int) -> Sequence[str]:
        """Start or stop standbys, and return `count` connection strings.

        Those beyond six are asynchronous.
        """
        wanted = [f"s{n + 1}" for n in range(max(count, len(_STANDBYS)))]
        for name in self._standbys.keys() - wanted:
            self._standbys.pop(name).stop()
            shutil.rmtree(self._directory / name)
        missing = wanted[len(self._standbys) :]
        for name, port in zip(missing, free_ports(len(missing)), strict=True):
            self._standbys[name] = self._make_server(self._directory / name, port=port)
        with ThreadPoolExecutor(_AT_ONCE) as pool:
            list(pool.map(self._start_standby, missing))
        return [self._standbys[name].target.dsn for name in wanted[:count]]

    def shrink_cache(self, size_mib: int) -> None:
        self._primary.restart({"shared_buffers": f"{size_mib}MB"})

    def await_ready(self) -> object:
        self._wait_for_all("quorum")
        return self._primary.query(
            "SELECT pid FROM pg_stat_replication WHERE sync_state = 'quorum' ORDER BY pid"
        )

    def deferred_work(self) -> dict[str, int]:
        ((end, replayed),) = self._primary.query(
            "SELECT pg_current_wal_lsn() - '0/0', min(replay_lsn) - '0/0' FROM pg_stat_replication"
        )
        return {"wal_lsn": int(end), "unreplayed_bytes": int(end - replayed)}

    def groups(self) -> Mapping[str, Sequence[Tree]]:
        primary, *standbys = self.trees()
        return {"writer": [primary], "replicas": standbys}

    def _start_standby(self, name: str) -> None:
        self._standbys[name].copy_from(self._primary, name, slot=name in _STANDBYS)
        self._standbys[name].start()

    def _wait_for_all(self, state: str) -> None:
        wait_until(
            lambda: self._count(state) == len(_STANDBYS),
            timeout_s=START_S,
            otherwise=lambda: ProcessFailed(f"only {self._count(state)} standbys are {state}"),
        )

    def _count(self, state: str) -> int:
        rows = self._primary.query("SELECT state, sync_state FROM pg_stat_replication")
        return sum(state in row for row in rows)

    def stop(self) -> None:
        for server in (self._primary, *self._standbys.values()):
            server.stop()

    def trees(self) -> Sequence[Tree]:
        standbys = [
            Tree(root_pid=server.pid, root_kind=Kind.STANDBY, child_kind=standby_kind)
            for server in self._standbys.values()
            if server.pid is not None
        ]
        return [*_primary_trees(self._primary), *standbys]

    def shipped_bytes(self) -> int | None:
        rows = self._primary.query(
            "SELECT coalesce(sum(sent_lsn - '0/0'), 0)::bigint FROM pg_stat_replication"
        )
        return int(rows[0][0])


def _stock_options(engine: str) -> list[str]:
    """The options that give a new cluster the engine's own defaults, as the stock servers have."""
    settings = [f"--setting={x}={y}" for x, y in former_defaults.migrated(engine, {}).items()]
    return [*settings, f"--locale={locales.DEFAULT}"] if engine == POSTGRES else settings


class Boreal:
    """A local Boreal cluster, managed through the `boreal` command.

    With `pages_stopped`, the storage nodes' page processes are frozen during each load. That leaves
    only the commit path, and shows by comparison what indexing and background work cost.
    """

    def __init__(
        self,
        directory: Path,
        *,
        pages_stopped: bool = False,
        by_tcp: bool = False,
        options: Sequence[str] = (),
    ) -> None:
        """Configure a cluster that `boreal up` starts with `options`.

        With `by_tcp`, the writer uses no Unix sockets.
        """
        self._directory = directory
        self._options = options
        self._pages_stopped = pages_stopped
        self._by_tcp = by_tcp
        self._target: Target | None = None
        self._direct_target: Target | None = None
        self._processes = LocalProcesses(directory)
        directory.mkdir(mode=0o711, exist_ok=True)

    @property
    def directory(self) -> Path:
        """The cluster's data directory."""
        return self._directory

    @property
    def title(self) -> str:
        if self._pages_stopped:
            return "Boreal, its six page processes STOPPED during the load: nothing is indexed"
        if self._by_tcp:
            return "Boreal, its writer connected to storage by TCP with TLS, as between containers"
        return "Boreal"

    @property
    def target(self) -> Target:
        if self._target is None:
            raise Internal("asked where Boreal serves SQL before it was started")
        return self._target

    def start(self) -> None:
        if self._target is not None:  # two systems may be one cluster
            return
        engine = MYSQL if any(MYSQL in each for each in self._options) else POSTGRES
        self.command("up", "--port", str(free_ports(1)[0]), *_stock_options(engine), *self._options)
        if self._by_tcp:
            self.restart_by_tcp(self.writer()["name"])
        config = cluster.load(self._directory)
        self._target = Target.parse(config.dsn)
        self._direct_target = Target.parse(config.instance_dsn(self.writer()["name"]))

    def create(self, name: str, engine: str, *options: str) -> None:
        """Add a cluster to the fleet."""
        self.command("create", name, f"--engine={engine}", *_stock_options(engine), *options)

    @property
    def dsn(self) -> str:
        """The writer endpoint's connection string."""
        return cluster.load(self._directory).dsn

    @property
    def direct_target(self) -> Target:
        """The writer's own port, bypassing the endpoint."""
        if self._direct_target is None:
            raise Internal("asked where Boreal serves SQL before it was started")
        return self._direct_target

    def stop(self) -> None:
        if self._processes.names():
            self._unfreeze()  # a clean shutdown needs the storage nodes
            self.command("down")

    def discard(self) -> None:
        """Kill the cluster's processes and delete it, which is quicker than `stop` and needs no
        disk space.
        """
        discard(self._directory)

    def pause(self) -> None:
        # Heartbeats use a few percent of a core, which would disturb the other systems.
        for name in self._alive():
            self._processes.pause(name)

    def resume(self) -> None:
        self._unfreeze()
        self.await_links()

    def await_links(self) -> Any:
        """Wait until the writer ships to all six nodes, and return the status that says so."""
        deadline = time.monotonic() + START_S
        while time.monotonic() < deadline:
            found = self.status()
            links = [link["state"] for row in found["compute"] for link in row["links"]]
            if links == ["streaming"] * SIX_WAY.copies:
                return found
            time.sleep(0.05)
        raise ProcessFailed("Boreal's writer is not connected to all six storage nodes")

    def _unfreeze(self) -> None:
        for name in self._alive():
            self._processes.resume(name)

    def _alive(self) -> list[str]:
        names = self._processes.names()
        return [name for name in names if self._processes.status(name).alive]

    def readers(self) -> dict[str, str]:
        """The readers' connection strings, by name."""
        config, writer = cluster.load(self._directory), self.writer()["name"]
        return {name: config.instance_dsn(name) for name in config.instance_names if name != writer}

    def set_readers(self, count: int) -> Sequence[str]:
        """Add or remove readers, and return their connection strings."""
        names = list(self.readers())
        if count > len(names):
            self.command("up", f"--readers={count}")
        with ThreadPoolExecutor(_AT_ONCE) as pool:
            list(pool.map(partial(self.command, "remove-reader"), names[count:]))
        return list(self.readers().values())

    def pids(self) -> dict[str, int]:
        """The pids of the live top-level processes, by name."""
        found = {name: self._processes.status(name).pid for name in self._processes.names()}
        return {name: pid for name, pid in found.items() if pid is not None}

    def trees(self) -> Sequence[Tree]:
        trees = []
        for name, pid in self.pids().items():
            root_kind, child_kind = _boreal_kinds(name)
            trees.append(Tree(root_pid=pid, root_kind=root_kind, child_kind=child_kind))
        return trees

    def shipped_bytes(self) -> int | None:
        shipped: int | None = self.writer()["shipped_bytes"]
        return shipped

    def storage_state(self) -> StorageState | None:
        return read_storage_state(self.status())

    def unsettled_layers(self, name: str = "") -> int | None:
        """The most index layers that await materialization on any node; see `index_states`."""
        states = self.index_states(name)
        return max(state.unsettled for state in states) if states else None

    def index_states(self, name: str = "") -> list[storage_pb2.IndexState] | None:
        """The state of each storage node's page index.

        `name` is another cluster of the fleet. None if a node or the control plane does not answer.
        """
        config = cluster.load(
            cluster.directory_of(self._directory, name) if name else self._directory
        )
        found = asyncio.run(status.gather(config)).cluster
        if found is None or len(found.storage) < SIX_WAY.copies:
            return None
        try:
            return asyncio.run(_index_states(found, command_identity(config)))
        except BorealError:
            return None

    def settle(self, name: str = "") -> float | None:
        """Wait until every storage node has materialized the pages of earlier loads."""
        began = time.monotonic()
        while (waited_s := time.monotonic() - began) < _SETTLE_S:
            if self.unsettled_layers(name) == 0:
                return waited_s
            time.sleep(0.5)
        return None

    def restart_by_tcp(self, name: str, *, cold: bool = True) -> None:
        """Restart an instance, connected to storage over TCP and TLS."""
        if cold:
            (self._directory / name / CACHE_RECORD).unlink(missing_ok=True)
        words = command_line(cluster.load(self._directory), name)
        self._processes.restart(name, ("env", f"{via.VARIABLE}=localhost", *words))
        self.command("wait")

    def take_bundle(self) -> None:
        """Ask the writer for a bundle; it may decline for now."""
        with suppress(NotNow):
            asyncio.run(_take_bundle(cluster.load(self._directory)))

    def under_load(self) -> AbstractContextManager[None]:
        return self._stopped_pages() if self._pages_stopped else nullcontext()

    @contextmanager
    def _stopped_pages(self) -> Iterator[None]:
        processes = [
            child
            for name in self._alive()
            if name.startswith("sn-")
            for child in psutil.Process(self._processes.status(name).pid).children()
        ]
        if len(processes) != SIX_WAY.copies:
            raise ProcessFailed(f"{len(processes)} page processes run, not {SIX_WAY.copies}")
        try:
            for process in processes:
                process_tree.send(process, signal.SIGSTOP)
            yield
        finally:
            for process in processes:
                process_tree.send(process, signal.SIGCONT)

    def writer(self) -> Any:
        """The writer's entry in the status."""
        found = self.status()
        return next(row for row in found["compute"] if row["name"] == found["writer"])

    def status(self) -> Any:
        """Read the status from this process, since running `boreal status` would disturb a
        measurement.
        """
        return status.to_json(asyncio.run(status.gather(cluster.load(self._directory))))

    def command(self, verb: str, *arguments: str) -> str:
        """Run a `boreal` verb on the cluster, and return its output. Raises ProcessFailed."""
        return command.boreal(self._directory, verb, *arguments)


def await_indexed(system: System, timeout_s: float) -> float | None:
    """Wait until every storage node has indexed its WAL. The seconds waited, None on timeout."""
    began = time.monotonic()
    while (waited_s := time.monotonic() - began) < timeout_s:
        state = system.storage_state()
        if state is not None and state.backlog_bytes < _DRAINED_BYTES:
            return waited_s
        time.sleep(0.1)
    return None


async def _take_bundle(config: cluster.ClusterConfig) -> None:
    async with connect(config) as remote:
        await remote.take_bundle()


async def _index_states(
    found: control_pb2.ClusterStatus, identity: Identity | None
) -> list[storage_pb2.IndexState]:
    request = storage_pb2.GetIndexStateRequest(volume=found.volume)
    states = []
    for report in found.storage:
        node = report.node
        async with open_channel(node.addresses.pages, identity) as channel:
            stub: storage_pb2_grpc.StoragePagesAsyncStub = storage_pb2_grpc.StoragePagesStub(
                channel
            )
            with calling(node.name, "GetIndexState"):
                states.append(await stub.GetIndexState(request, timeout=command.TIMEOUT_S))
    return states


def read_storage_state(found: Any) -> StorageState | None:
    """Extract the storage nodes' state from `boreal status --json`; None if that lacks it. Pure."""
    lags = [node["indexed_lag_bytes"] for node in found["storage"]]
    if None in lags:
        return None
    links = [link for compute in found["compute"] for link in compute["links"]]
    p50s, p99s = (
        sorted(link[name] / 1000 for link in links if link.get(name))
        for name in ("ack_p50_us", "ack_p99_us")
    )
    return StorageState(
        backlog_bytes=max(lags),
        ack_p50_ms=_quorum_latency(p50s),
        ack_p99_ms=_quorum_latency(p99s),
        ack_p99_worst_ms=p99s[-1] if p99s else None,
        ack_delay_ms=max(node.get("ack_delay_us") or 0 for node in found["storage"]) / 1000,
    )


def _quorum_latency(ascending: Sequence[float]) -> float | None:
    return ascending[SIX_WAY.write - 1] if len(ascending) >= SIX_WAY.write else None


def _boreal_kinds(name: str) -> tuple[Kind, Callable[[str], Kind]]:
    """The kinds of a Boreal process and of those below it, by its name in the cluster."""
    if name.startswith("sn-"):
        return Kind.STORAGE_LOG, lambda _: Kind.STORAGE_PAGES
    if name.startswith("db-"):
        return Kind.AGENT, writer_kind
    kind = {ENDPOINTS: Kind.ENDPOINTS, REPLICATOR: Kind.REPLICATOR}.get(name, Kind.CONTROL)
    return kind, lambda _: kind


def _primary_trees(server: PostgresServer) -> list[Tree]:
    if server.pid is None:
        return []
    return [Tree(root_pid=server.pid, root_kind=Kind.POSTGRES, child_kind=writer_kind)]


def _password() -> str:
    return secrets.token_urlsafe(16)
