"""`python -m warehouse`: a fleet's warehouse."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import click
import uvloop

from boreal.client.catalog import CatalogClient
from boreal.concurrency.tasks import TaskGroup
from boreal.errors import BorealError
from boreal.names import ENVIRONMENT_PREFIX, WAREHOUSE
from boreal.observability import logs
from boreal.observability.metrics import served
from boreal.rpc.edge import listen, make_server, open_channel, stop_server
from boreal.rpc.generated.warehouse_pb2_grpc import add_IntegrationsServicer_to_server
from boreal.rpc.generated.warehouse_query_pb2_grpc import add_QueriesServicer_to_server
from boreal.rpc.health import add_health
from boreal.rpc.options import identity_options, take_identity
from boreal.security.encrypted_output import encrypt_stderr
from warehouse.connectors import EngineConnectors
from warehouse.data_dir import owned
from warehouse.query.limits import Limits, limit_options
from warehouse.query.namespaces import Namespaces
from warehouse.query.service import QueriesService
from warehouse.replication.bounds import Bounds
from warehouse.replication.integration import Context
from warehouse.replication.metrics import integration_metrics
from warehouse.replication.service import IntegrationsService
from warehouse.replication.supervisor import Supervisor
from warehouse.replication.writers import Writers

_NICENESS = 5
"""The nice value of this process, so that a source on the same machine gets the CPU first."""
_STOP_S = 6.0
"""How long a shutdown may take before the process exits. Docker kills it 10 s after SIGTERM."""
_THREADS = 128
"""The size of the default thread pool, whose threads start as needed.

Each replication stream occupies up to two threads, and must not wait for those that run users' SQL
statements.
"""

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class Config:
    """The warehouse's settings from the command line."""

    control: str
    endpoint: str
    host: str
    port: int
    metrics_port: int | None
    data_dir: Path
    limits: Limits


async def serve(config: Config, namespaces: Namespaces) -> None:
    """Run the warehouse until SIGTERM or SIGINT."""
    loop, stop = asyncio.get_running_loop(), asyncio.Event()
    loop.set_default_executor(ThreadPoolExecutor(_THREADS))
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, stop.set)
    supervisor = Supervisor(
        Context(
            records=config.data_dir / "integrations",
            spools=config.data_dir / "spool",
            connectors=EngineConnectors(namespaces, config.data_dir / "iceberg"),
            writers=Writers(config.endpoint),
            bounds=Bounds(),
        )
    )
    server = make_server()
    add_IntegrationsServicer_to_server(IntegrationsService(supervisor), server)
    add_QueriesServicer_to_server(QueriesService(namespaces, supervisor), server)
    add_health(server)
    listen(server, f"{config.host}:{config.port}")
    metrics = served(
        config.host,
        config.metrics_port,
        lambda: integration_metrics(supervisor.statuses(with_tables=False)),
        about={"component": WAREHOUSE, "name": WAREHOUSE},
    )
    async with open_channel(config.control) as channel, metrics, TaskGroup() as group:
        replication = group.create_task(supervisor.run(CatalogClient(channel)))
        await server.start()
        try:
            await stop.wait()
        finally:
            _exit_after(_STOP_S)
            replication.cancel()
            await stop_server(server, grace_s=1)


def _exit_after(seconds: float) -> None:
    """Force the process to exit after a delay.

    A large transaction is not waited for: it is lost whole, and the source sends it again.
    """
    timer = threading.Timer(seconds, os._exit, [0])
    timer.daemon = True
    timer.start()


@click.command(context_settings={"auto_envvar_prefix": ENVIRONMENT_PREFIX})
@click.option("--control", required=True, help="HOST:PORT of the control plane.")
@click.option(
    "--endpoint",
    metavar="HOST:PORT",
    default="",
    help="The first cluster's writer endpoint. Needed only if the control plane has no runtime.",
)
@click.option("--host", default="127.0.0.1", show_default=True, help="Address to listen on.")
@click.option("--port", required=True, type=int, help="The port of its gRPC services.")
@click.option("--metrics-port", type=click.IntRange(1, 65535), help="HTTP: Prometheus metrics.")
@click.option(
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path, file_okay=False),
    help="Holds its databases.",
)
@limit_options
@identity_options
def main(data_dir: Path, tls_dir: Path | None, insecure: bool, **fields: Any) -> None:
    """Run the warehouse: zero-ETL integrations, and SQL statements on their tables."""
    encrypt_stderr()
    logs.start(WAREHOUSE)
    config = Config(data_dir=data_dir.absolute(), **fields)
    try:
        os.nice(_NICENESS)
        take_identity(tls_dir, insecure=insecure)
        with (
            owned(config.data_dir),
            closing(Namespaces(config.data_dir / "namespaces", config.limits)) as namespaces,
        ):
            uvloop.run(serve(config, namespaces))
    except BorealError as error:
        _log.error("the warehouse cannot run", code=error.code, why=error.message)
        sys.exit(1)


if __name__ == "__main__":
    main()
