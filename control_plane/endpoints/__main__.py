"""`python -m control_plane.endpoints`: the process of the writer's and the readers' endpoint."""

from __future__ import annotations

import asyncio
import signal
import socket
import sys
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from pathlib import Path

import click
import uvloop

from boreal.errors import BadUsage, BorealError
from boreal.files import allow_open_files
from boreal.loopback import Hosts
from boreal.names import ENDPOINTS, ENVIRONMENT_PREFIX, HOST
from boreal.observability import logs
from boreal.observability.metrics import served
from boreal.rpc.edge import listen as listen_grpc
from boreal.rpc.edge import make_server
from boreal.rpc.health import add_health
from boreal.rpc.identity import Identity
from boreal.rpc.options import identity_options, take_identity
from control_plane.endpoints.addresses import by_address
from control_plane.endpoints.choice import Endpoint
from control_plane.endpoints.clone_endpoints import serve_others
from control_plane.endpoints.metrics import endpoint_metrics
from control_plane.endpoints.server import Endpoints, Entrance, Limits, listen
from control_plane.endpoints.watch import to_control_plane, watch

_DESCRIPTORS = 20_000
"""What the bounds of `Limits` may come to: a connection and a carrier, each."""

_log = logs.Log()


async def serve(
    control: str,
    host: str,
    ports: dict[Endpoint, int],
    limits: Limits,
    identity: Identity | None,
    *,
    cluster: str = "",
    others: Path | None = None,
    health_port: int | None = None,
    metrics_port: int | None = None,
) -> None:
    """Serve until SIGTERM or SIGINT."""
    loop = asyncio.get_running_loop()
    with ExitStack() as opened:
        entrances = [
            Entrance(listener=opened.enter_context(_listen(host, port)), endpoint=endpoint)
            for endpoint, port in ports.items()
        ]
        if host == HOST:
            entrances += by_address(Hosts(), ports[Endpoint.WRITER], ports.values(), others, opened)
        endpoints = Endpoints(limits, identity.public_context() if identity else None)
        for number in (signal.SIGTERM, signal.SIGINT):
            loop.add_signal_handler(number, endpoints.stop)
        metrics = served(
            host,
            metrics_port,
            lambda: endpoint_metrics(endpoints),
            about={"component": "endpoints", "name": ENDPOINTS},
            ready=lambda: endpoints.routed,
        )
        channel = to_control_plane(control)
        async with metrics, channel, asyncio.TaskGroup() as tasks:
            watching = [
                tasks.create_task(
                    watch(channel, cluster, endpoints.take_over, endpoints.left_alone)
                )
            ]
            if others is not None:
                watching.append(tasks.create_task(serve_others(others, channel, limits, identity)))
            async with _health(host, health_port, endpoints):
                _log.info("endpoints serve", host=host, **{r.value: ports[r] for r in ports})
                await endpoints.run(entrances)
            for task in watching:
                task.cancel()
    _log.info("endpoints stopped")


@asynccontextmanager
async def _health(host: str, port: int | None, endpoints: Endpoints) -> AsyncIterator[None]:
    """Answer probes on that port meanwhile, if there is one."""
    if port is None:
        yield
        return
    server = make_server()
    add_health(server, lambda: endpoints.routed)
    listen_grpc(server, f"{host}:{port}")
    await server.start()
    try:
        yield
    finally:
        await server.stop(None)


def _listen(host: str, port: int) -> socket.socket:
    try:
        return listen(host, port)
    except OSError as error:
        raise BadUsage(f"cannot listen on {host}:{port}: {error.strerror or error}") from error


_PORT = click.IntRange(1, 65535)


@click.command(context_settings={"auto_envvar_prefix": ENVIRONMENT_PREFIX})
@click.option("--control", required=True, metavar="HOST:PORT", help="The control plane.")
@click.option("--host", default="127.0.0.1", show_default=True, help="Where to listen.")
@click.option("--writer-port", required=True, type=_PORT, help="Leads to the writer.")
@click.option("--reader-port", required=True, type=_PORT, help="Leads to each reader in turn.")
@click.option("--cluster", default="", help="Which one's they are.  [default: the first one's]")
@click.option(
    "--others",
    type=click.Path(path_type=Path, file_okay=False),
    metavar="CLUSTER_DIR",
    help="Serve the other clusters on the storage nodes of this local one, too.",
)
@click.option("--health-port", type=_PORT, help="Of the gRPC health service.  [default: none]")
@click.option("--metrics-port", type=_PORT, help="HTTP: Prometheus metrics.")
@click.option(
    "--patience",
    default=Limits().patience_s,
    show_default=True,
    type=click.FloatRange(0),
    metavar="SECONDS",
    help="A connection waits so long for an instance.",
)
@click.option(
    "--max-waiting",
    default=Limits().connections,
    show_default=True,
    type=click.IntRange(1, Limits().connections),
    help="Connections that may wait.",
)
@identity_options
def main(
    control: str,
    host: str,
    writer_port: int,
    reader_port: int,
    cluster: str,
    others: Path | None,
    health_port: int | None,
    metrics_port: int | None,
    patience: float,
    max_waiting: int,
    tls_dir: Path | None,
    insecure: bool,
) -> None:
    """Run a cluster's endpoints: two ports that lead to whoever writes and reads."""
    logs.configure("endpoints")
    allow_open_files(_DESCRIPTORS)
    ports = {Endpoint.WRITER: writer_port, Endpoint.READER: reader_port}
    limits = Limits(patience_s=patience, connections=max_waiting)
    try:
        identity = take_identity(tls_dir, insecure=insecure)
        serving = serve(
            control,
            host,
            ports,
            limits,
            identity,
            cluster=cluster,
            others=others,
            health_port=health_port,
            metrics_port=metrics_port,
        )
        uvloop.run(serving)
    except BorealError as error:
        _log.error("endpoints cannot run", code=error.code, why=error.message)
        sys.exit(1)


if __name__ == "__main__":
    main()
