"""Assembles the control plane's services, and serves them as the leader or alone."""

from __future__ import annotations

import asyncio
import secrets
import signal
import time
from collections.abc import Callable, Iterator
from contextlib import AbstractAsyncContextManager, ExitStack, closing, suppress
from copy import deepcopy
from dataclasses import dataclass
from functools import partial
from itertools import chain
from pathlib import Path

from grpc import aio
from prometheus_client import Metric

from boreal.concurrency.tasks import TaskGroup
from boreal.engines import POSTGRES
from boreal.engines.versions import ask_for_build
from boreal.errors import BadUsage, CorruptData, RecoveryNeeded
from boreal.model import like_aurora
from boreal.model.capacity import CapacityRange
from boreal.model.identifiers import ask_for_aurora_version
from boreal.model.settings_store import FILE as SETTINGS
from boreal.model.settings_store import SettingsStore
from boreal.names import CONTROL, FIRST, REPLICATOR
from boreal.observability import logs
from boreal.observability.metrics import served
from boreal.rpc.edge import listen, make_server, stop_server
from boreal.rpc.generated import (
    catalog_pb2_grpc,
    control_pb2_grpc,
    diagnostics_pb2_grpc,
    fleet_pb2_grpc,
    recovery_pb2_grpc,
    regions_pb2_grpc,
)
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.health import add_health
from boreal.rpc.identity import Identity
from boreal.system.files import make_private_directory
from boreal.types import VolumeId
from control_plane.catalog.capacity import with_option
from control_plane.catalog.service import CatalogService
from control_plane.catalog.store import STORE, Catalog, Entry
from control_plane.catalog.validation import locale_of
from control_plane.change_signal import ChangeSignal
from control_plane.cluster.coordinator import Coordinator, OtherClusters
from control_plane.cluster.liveness import (
    AFTER_ELECTION_TIMEOUT_MS,
    FIRST_HEARTBEAT_TIMEOUT_MS,
    Clock,
    StallFreeClock,
)
from control_plane.cluster.state import ControlState
from control_plane.cluster_service import ClusterService
from control_plane.diagnostics_service import DiagnosticsService
from control_plane.fleet import driver as fleet_driver
from control_plane.fleet import metrics as fleet_metrics
from control_plane.fleet.heartbeats import StorageHeartbeats
from control_plane.fleet.nodes import StorageNodes
from control_plane.fleet.replacement import REPLACE_AFTER_S
from control_plane.fleet.service import StorageFleetService
from control_plane.ha.etcd import EtcdAddress
from control_plane.ha.term import LeadershipLost, await_leadership, first_of
from control_plane.metrics import CatalogMetrics
from control_plane.recovery.copy_service import CatalogCopies
from control_plane.recovery.service import RecoveryService
from control_plane.regions import member_loop
from control_plane.regions import metrics as region_metrics
from control_plane.regions.directory import Directory
from control_plane.regions.joining import Joining
from control_plane.regions.links import Links
from control_plane.regions.members import Members
from control_plane.regions.service import RegionsService
from control_plane.replication import metrics as backup_metrics
from control_plane.replication.forwarding import add_forwarding
from control_plane.replication.replicators import Replicators
from control_plane.replication.service import TICK_S, Replication
from control_plane.responsive_clock import ResponsiveClock
from control_plane.runtime import Runtime
from control_plane.service import ControlService
from control_plane.state_backend import LocalBackend, StateBackend

_GRACE_S = 0.5
_PENDING_SIGNAL_S = 0.05
_ABOUT = {"component": "control", "name": CONTROL}

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class ControlConfig:
    """The options of the control plane's process."""

    data_dir: Path
    host: str
    port: int
    runtime: Runtime
    metrics_port: int | None = None
    """The HTTP port of the metrics; None if they are not served."""
    state: EtcdAddress | None = None
    """The etcd that holds the state shared with other control planes; None for local files."""
    founder: str = ""
    """The only control plane that may lead while etcd has no state; empty: any."""
    engine: str | None = None
    """The first cluster's engine; None for the stored one, or PostgreSQL in a new store."""
    region: str | None = None
    """The region's name; None for the stored one, or the default in a new store."""
    major: int = 0
    """The `ClusterSpec.major` of the first cluster of a new store."""
    build: str = ""
    """The engine build that the first cluster asks for; empty for the default."""
    aurora_version: str = ""
    """The version of Aurora MySQL that the first cluster of a new store asks for."""
    like_aurora: bool | None = None
    """The first cluster's setting boreal.like_aurora, and the fleet's default; None keeps both."""
    secondary_of: str = ""
    """The global cluster that the first cluster of a new store joins."""
    capacity: CapacityRange | None = None
    """The first cluster's capacity range, which `with_option` applies whenever it changes."""
    replace_after_s: float = REPLACE_AFTER_S
    """How long a storage node may be silent before it is replaced; 0: for ever."""


def new_volume_id() -> VolumeId:
    """Generate a random, unique volume id."""
    return VolumeId(f"vol-{secrets.token_hex(6)}")


def _first_spec(config: ControlConfig) -> ClusterSpec:
    """Build the spec of a new fleet's first cluster from the control plane's options."""
    engine = config.engine or POSTGRES
    spec = ClusterSpec(engine=engine, major=config.major)
    ask_for_aurora_version(spec, config.aurora_version)
    if config.secondary_of:
        spec.origin.global_cluster = config.secondary_of
    spec.locale = locale_of(spec)
    return spec


def _apply_like_aurora(first: Entry, *, asked: bool) -> None:
    if asked != like_aurora.is_on(first.service.settings):
        first.service.store_settings(like_aurora.as_settings(asked=asked))
    if asked == first.spec.fleet.no_like_aurora:
        spec = deepcopy(first.spec)
        spec.fleet.no_like_aurora = not asked
        first.save(spec)


async def serve(config: ControlConfig, identity: Identity | None) -> None:
    """Run the control plane until SIGTERM or SIGINT. Raises LeadershipLost if it is deposed."""
    stopping, terminated = asyncio.Event(), asyncio.Event()

    def terminate() -> None:
        terminated.set()
        stopping.set()

    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, terminate)
    make_private_directory(config.data_dir)
    if config.state is None:
        await _serve(config, config.data_dir, LocalBackend(), stopping)
        return
    async with _standing_by(config):
        term = await await_leadership(
            config.state, identity, config.data_dir, stopping, config.founder
        )
    if term is None:
        return
    try:
        with term:
            first_heartbeat_ms = (
                AFTER_ELECTION_TIMEOUT_MS if term.follows else FIRST_HEARTBEAT_TIMEOUT_MS
            )
            await _serve(config, term.directory, term.backend, stopping, first_heartbeat_ms)
    except LeadershipLost:
        # Resigning blocks the event loop, which may not have seen a signal yet.
        with suppress(TimeoutError):
            await asyncio.wait_for(terminated.wait(), _PENDING_SIGNAL_S)
        if not terminated.is_set():
            raise


def _standing_by(config: ControlConfig) -> AbstractAsyncContextManager[None]:
    """Return a context that serves only metrics, so that callers connect to the leader."""
    return served(config.host, config.metrics_port, list, about=_ABOUT)


async def _serve(
    config: ControlConfig,
    directory: Path,
    backend: StateBackend,
    stopping: asyncio.Event,
    first_heartbeat_ms: int = FIRST_HEARTBEAT_TIMEOUT_MS,
) -> None:
    while not stopping.is_set():
        refusal: BaseException | None = None
        try:
            with ExitStack() as stores:
                cause = await _serve_catalog(
                    config, directory, backend, stopping, first_heartbeat_ms, stores
                )
        except* CorruptData as damage:
            cause = str(damage.exceptions[0])
        except* BadUsage as refusals:
            refusal = refusals.exceptions[0]
        if refusal:
            raise refusal  # without the task group's wrapper, so that it is reported as an error
        if cause:
            await _await_recovery(config, directory, backend, stopping, cause)
    _log.info("control plane stopped")


async def _await_recovery(
    config: ControlConfig,
    directory: Path,
    backend: StateBackend,
    stopping: asyncio.Event,
    cause: str,
) -> None:
    _log.error("the control plane needs recovery", why=RecoveryNeeded.because(cause).message)
    server, recovered = make_server(bulk=False), asyncio.Event()
    RecoveryService(cause, directory, backend, config.data_dir, recovered.set).add_to(server)
    listen(server, f"{config.host}:{config.port}")
    await server.start()
    async with served(config.host, config.metrics_port, list, about=_ABOUT, ready=lambda: False):
        await first_of(stopping.wait(), recovered.wait())
        await stop_server(server, _GRACE_S)


async def _serve_catalog(
    config: ControlConfig,
    directory: Path,
    backend: StateBackend,
    stopping: asyncio.Event,
    first_heartbeat_ms: int,
    stores: ExitStack,
) -> str:
    """Open the catalog and serve until `stopping`, or until the storage nodes contradict it.

    Returns the contradiction, or "" if there is none.
    """
    responsive = ResponsiveClock()
    clock = StallFreeClock(responsive)
    fleet = ChangeSignal()
    runtime = config.runtime
    nodes = StorageNodes(clock, partial(runtime.pid_of, FIRST))

    def open_cluster(store: Path, elsewhere: Callable[[], OtherClusters]) -> ClusterService:
        changes = ChangeSignal(fleet)

        def kept(name: str) -> Callable[[bytes], None]:
            return partial(backend.put, (store / name).relative_to(directory))

        state = ControlState.open(store / STORE, kept(STORE))
        stores.callback(state.close)  # also if a later store cannot be opened
        if store == directory:
            nodes.load(state)
        coordinator = Coordinator(
            state,
            clock,
            new_volume_id,
            nodes,
            on_change=changes.notify,
            probe=partial(runtime.pid_of, FIRST if store == directory else store.name),
            elsewhere=elsewhere,
            first_heartbeat_ms=first_heartbeat_ms,
        )
        return ClusterService(coordinator, changes, SettingsStore(store, kept(SETTINGS)))

    async with TaskGroup() as tasks:
        catalog = Catalog(directory, open_cluster, tasks.create_task, backend, _first_spec(config))
        with closing(catalog):
            if config.like_aurora is not None:
                _apply_like_aurora(catalog.get(FIRST), asked=config.like_aurora)
            if config.engine not in {None, stored := catalog.get(FIRST).spec.engine}:
                _log.warning("--engine is ignored: the first cluster exists", engine=stored)

            ask_for_build(catalog.get(FIRST).spec, config.build)
            _apply_capacity(catalog.get(FIRST), config.capacity, joins=bool(config.secondary_of))

            def reconcile_soon(name: str) -> None:
                if entry := catalog.find(name):
                    entry.service.changed.notify()

            server = make_server(bulk=False)
            replication, regions, storage, copies, control = add_services(
                server,
                catalog,
                runtime,
                nodes,
                fleet,
                region=config.region,
                replace_after_s=config.replace_after_s,
                monotonic=responsive,
            )
            address = f"{config.host}:{config.port}"
            listen(server, address)
            responsive.attach(server)
            await server.start()
            catalog.run(responsive.run())
            _log.info("control plane serves", address=address, runtime=runtime.name)
            restarts = runtime.restarts if runtime.name == "local" else None
            collected = CatalogMetrics(catalog, restarts)

            def collect() -> Iterator[Metric]:
                return chain(
                    collected.collect(),
                    fleet_metrics.collect(storage),
                    backup_metrics.collect(catalog, replication),
                    region_metrics.collect(regions.links, regions.members),
                )

            async with served(config.host, config.metrics_port, collect, about=_ABOUT):
                async with control.local_heartbeats(config.host, config.port):
                    supervising = tasks.create_task(runtime.supervise(reconcile_soon))
                    await first_of(stopping.wait(), copies.contradicted.wait())
                    supervising.cancel()
                    await copies.flush()
                    responsive.stop()
                await stop_server(server, _GRACE_S)
    return copies.contradiction


def add_services(
    server: aio.Server,
    catalog: Catalog,
    runtime: Runtime,
    nodes: StorageNodes,
    changed: ChangeSignal,
    replication_clock: Clock | None = None,
    region: str | None = None,
    replace_after_s: float = REPLACE_AFTER_S,
    monotonic: Clock = time.monotonic,
) -> tuple[Replication, RegionsService, StorageFleetService, CatalogCopies, ControlService]:
    """Add all gRPC services and health checks to `server`, start the reconcilers, and return the
    main service objects.
    """
    clock = replication_clock or StallFreeClock(monotonic, longest_s=1.5 * TICK_S)
    replicators = Replicators(clock, lambda _: runtime.pid_of(FIRST, REPLICATOR))
    fleet_clock = StallFreeClock(monotonic, longest_s=1.5 * fleet_driver.TICK_S)
    driver = fleet_driver.FleetDriver(
        catalog, nodes, replicators, changed, fleet_clock, replace_after_s
    )
    links = Links(catalog, replicators, changed, region)
    members = Members(catalog, links, replicators)
    directory = Directory(catalog, links, members)
    directory.settle()
    joining = Joining(catalog, runtime, links, members, directory)
    replication = Replication(catalog, runtime, changed, clock, replicators, members)
    copies = CatalogCopies(catalog, nodes, changed)
    service = CatalogService(catalog, runtime, changed, joining, copies.await_confirmed)
    regions = RegionsService(service, runtime, links, members, directory, joining)
    catalog.run(replication.run())
    catalog.run(links.run())

    async def manage_storage_nodes() -> None:
        await copies.await_confirmed()  # it deletes the directories of removed nodes
        await driver.run(runtime)

    catalog.run(manage_storage_nodes())
    catalog.run(copies.run())
    recovery_pb2_grpc.add_RecoveryServicer_to_server(copies, server)
    catalog.run(member_loop.run_all(service, links, members, joining, changed))
    regions_pb2_grpc.add_RegionsServicer_to_server(regions, server)
    catalog_pb2_grpc.add_CatalogServicer_to_server(service, server)
    storage = StorageFleetService(catalog, nodes, driver)
    fleet_pb2_grpc.add_StorageFleetServicer_to_server(storage, server)
    heartbeats = StorageHeartbeats(catalog, nodes, driver, changed, replication.backup_lsn)
    control = ControlService(service, heartbeats, replication, regions, copies)
    control_pb2_grpc.add_ControlServicer_to_server(control, server)
    add_forwarding(server, replication.replicators, runtime)
    diagnostics = DiagnosticsService(catalog, runtime)
    diagnostics_pb2_grpc.add_DiagnosticsServicer_to_server(diagnostics, server)
    add_health(server)
    return replication, regions, storage, copies, control


def _apply_capacity(first: Entry, option: CapacityRange | None, *, joins: bool) -> None:
    """Store the range of --capacity in the first cluster's spec.

    `joins` says that the cluster is to join a global cluster, and so must not pause.
    """
    if changed := with_option(first.spec, option):
        if changed.pause_after_s and (joins or first.service.state.current.membership.is_member):
            _log.warning("--capacity has a MIN of 0, but a member of a global cluster never pauses")
            changed.pause_after_s = 0
        first.save(changed)
