"""`python -m control_plane`: the control plane's process."""

from __future__ import annotations

import asyncio
import secrets
import signal
import sys
import time
from collections.abc import Callable, Coroutine, Iterator
from contextlib import AbstractAsyncContextManager, closing
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any

import click
import uvloop

from boreal.engines.postgres.settings import FILE as SETTINGS
from boreal.engines.postgres.settings import Chosen
from boreal.errors import BadUsage, BorealError
from boreal.local import fork_server
from boreal.local.cluster import directory_of
from boreal.local.processes import LocalProcesses, ProcessState
from boreal.names import CONTROL, ENVIRONMENT_PREFIX
from boreal.observability import logs
from boreal.observability.metrics import served
from boreal.rpc.edge import listen, make_server
from boreal.rpc.generated import control_pb2_grpc
from boreal.rpc.health import add_health
from boreal.rpc.identity import Identity
from boreal.rpc.options import identity_options, take_identity
from boreal.rpc.via import detoured
from boreal.types import VolumeId
from control_plane.change_signal import ChangeSignal
from control_plane.cluster.coordinator import Coordinator, Elsewhere
from control_plane.cluster.liveness import (
    FOLLOWING_UNHEARD_MS,
    UNHEARD_MS,
    AttentiveClock,
    Witness,
)
from control_plane.cluster.nodes import Nodes
from control_plane.cluster.state import ControlState
from control_plane.cluster_service import ClusterService
from control_plane.clusters import Clusters
from control_plane.ha.bring_back import bring_back
from control_plane.ha.etcd import STATE_HELP, EtcdAddress
from control_plane.ha.term import stand
from control_plane.launcher import ClusterNames, Launcher, launch_others, rotate_logs
from control_plane.metrics import ClusterMetrics
from control_plane.service import ControlService
from control_plane.state_backend import LocalBackend, StateBackend

_GRACE_S = 0.5

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class ControlConfig:
    """What the process was told."""

    data_dir: Path
    host: str
    port: int
    launch: Path | None
    """The local cluster whose dead processes are brought back; None: nobody's."""
    metrics_port: int | None = None
    """HTTP: metrics; None: they are not served."""
    state: EtcdAddress | None = None
    """What it shares with other control planes; None: it is alone, and has files."""
    founder: str = ""
    """Who may lead where nothing is kept yet; anybody, unless named."""


def new_volume_id() -> VolumeId:
    """A name no other volume has."""
    return VolumeId(f"vol-{secrets.token_hex(6)}")


async def serve(config: ControlConfig, identity: Identity | None) -> None:
    """Serve until SIGTERM or SIGINT. Unreachable or Refused: it led, and may not any more."""
    stopping = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stopping.set)
    if config.state is None:
        config.data_dir.mkdir(parents=True, exist_ok=True)
        await _serve(config, config.data_dir, LocalBackend(), stopping)
        return
    async with _standing_by(config):
        term = await stand(config.state, identity, config.data_dir, stopping, config.founder)
    if term is not None:
        with term:
            unheard_ms = FOLLOWING_UNHEARD_MS if term.follows else UNHEARD_MS
            await _serve(config, term.directory, term.shelf, stopping, unheard_ms)


def _standing_by(config: ControlConfig) -> AbstractAsyncContextManager[None]:
    """Whoever does not lead has only metrics to show. So callers find the one who does."""
    return served(
        config.host, config.metrics_port, list, about={"component": "control", "name": CONTROL}
    )


async def _serve(
    config: ControlConfig,
    directory: Path,
    shelf: StateBackend,
    stopping: asyncio.Event,
    unheard_ms: int = UNHEARD_MS,
) -> None:
    clock = AttentiveClock(time.monotonic)
    fleet = ChangeSignal()
    nodes = Nodes(clock, _witness(config.launch, None))

    def open_cluster(store: Path, elsewhere: Callable[[], Elsewhere]) -> ClusterService:
        pulse = ChangeSignal(fleet)

        def kept(name: str) -> Callable[[bytes], None]:
            return partial(shelf.put, (store / name).relative_to(directory))

        coordinator = Coordinator(
            ControlState.open(store / "control.db", kept("control.db")),
            clock,
            new_volume_id,
            nodes,
            on_change=pulse.beat,
            witness=_witness(config.launch, None if store == directory else store.name),
            elsewhere=elsewhere,
            unheard_ms=unheard_ms,
        )
        return ClusterService(coordinator, pulse, Chosen(store, kept(SETTINGS)))

    async with asyncio.TaskGroup() as tasks:
        opened = Clusters(directory, open_cluster, tasks.create_task, shelf)
        with closing(opened) as clusters:
            server = make_server()
            service = ControlService(clusters, nodes, fleet)
            control_pb2_grpc.add_ControlServicer_to_server(service, server)
            add_health(server)
            address = f"{config.host}:{config.port}"
            listen(server, address)
            await server.start()
            _log.info("control plane serves", address=address)
            launcher = _launcher(config.launch)
            collected = ClusterMetrics(clusters.first.status, clusters.first.state, launcher)
            metrics = served(
                config.host,
                config.metrics_port,
                collected.collect,
                about={"component": "control", "name": CONTROL},
            )
            async with service.hearing_near(config.host, config.port), metrics:
                launching = [tasks.create_task(work) for work in _launch(config, launcher)]
                await stopping.wait()
                for task in launching:
                    task.cancel()
                await server.stop(_GRACE_S)
    _log.info("control plane stopped")


def _launcher(cluster_dir: Path | None) -> Launcher | None:
    if cluster_dir is None:
        return None
    return Launcher(LocalProcesses(cluster_dir), ClusterNames(cluster_dir), time.monotonic)


def _witness(launch: Path | None, other: str | None) -> Witness:
    """Who sees the processes of the first cluster, or of another: of a local one, the kernel.

    Not where an experiment has a network between them: who is cut off from it is as good as dead.
    A cluster that was dropped has none (`control_plane.clusters`).
    """
    if launch is None or detoured() or (other or "").startswith("."):
        return lambda _: None
    processes = LocalProcesses(directory_of(launch, other) if other else launch)

    def running(name: str) -> int | None:
        found = processes.status(name)
        return found.pid if found.state is ProcessState.RUNNING else None

    return running


def _launch(
    config: ControlConfig, launcher: Launcher | None
) -> Iterator[Coroutine[Any, Any, None]]:
    if config.launch is not None and launcher is not None:
        yield launcher.run()
        yield launch_others(config.launch, time.monotonic)
        yield rotate_logs(config.launch)


@click.command(context_settings={"auto_envvar_prefix": ENVIRONMENT_PREFIX})
@click.option(
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path, file_okay=False),
    help="Where the state is kept.",
)
@click.option("--host", default="127.0.0.1", show_default=True, help="Address to listen on.")
@click.option("--port", required=True, type=click.IntRange(1, 65535), help="Of the service.")
@click.option("--metrics-port", type=click.IntRange(1, 65535), help="HTTP: Prometheus metrics.")
@click.option(
    "--launch",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="CLUSTER_DIR",
    help="Start dead compute nodes and endpoints of this local cluster again.",
)
@click.option("--state", metavar="URL", help=STATE_HELP)
@click.option(
    "--founder",
    default="",
    metavar="HOST",
    help="With --state: the only one who may begin where there is no state yet, with what is in "
    "its --data-dir, if anything is.",
)
@click.option(
    "--state-from",
    metavar="URL",
    help="Without --state: begin with what control planes shared there, and take it away from "
    "there. They must have been stopped.",
)
@identity_options
def main(
    data_dir: Path,
    host: str,
    port: int,
    metrics_port: int | None,
    launch: Path | None,
    state: str | None,
    founder: str,
    state_from: str | None,
    tls_dir: Path | None,
    insecure: bool,
) -> None:
    """Run a cluster's control plane."""
    if launch is not None:
        fork_server.begin(launch)
    logs.configure("control")
    try:
        identity = take_identity(tls_dir, insecure=insecure)
        config = ControlConfig(
            data_dir=data_dir,
            host=host,
            port=port,
            launch=launch,
            metrics_port=metrics_port,
            state=EtcdAddress.parse(state) if state else None,
            founder=founder,
        )
        if state_from:
            if state:
                raise BadUsage("--state and --state-from are two ways; say one of them")
            bring_back(EtcdAddress.parse(state_from), identity, data_dir)
        uvloop.run(serve(config, identity))
    except BorealError as error:
        _log.error("control plane cannot run", error=error.message)
        sys.exit(1)


if __name__ == "__main__":
    main()
