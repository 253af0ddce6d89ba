"""`python -m warehouse`: a fleet's warehouse."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from pathlib import Path

import click
import uvloop

from boreal.errors import BorealError
from boreal.names import ENVIRONMENT_PREFIX, WAREHOUSE
from boreal.observability import logs
from boreal.observability.metrics import served
from boreal.rpc.edge import listen, make_server
from boreal.rpc.health import add_health
from boreal.rpc.options import identity_options, take_identity
from warehouse.data_dir import owned

_NICENESS = 5
"""Commits go first where the warehouse shares a machine with its sources."""

_log = logs.Log()


async def serve(host: str, port: int, metrics_port: int | None) -> None:
    """Run the warehouse until SIGTERM or SIGINT."""
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    server = make_server()
    add_health(server)
    listen(server, f"{host}:{port}")
    await server.start()
    try:
        about = {"component": WAREHOUSE, "name": WAREHOUSE}
        async with served(host, metrics_port, list, about=about):
            await stop.wait()
    finally:
        await server.stop(grace=1)


@click.command(context_settings={"auto_envvar_prefix": ENVIRONMENT_PREFIX})
@click.option("--control", required=True, help="HOST:PORT of the control plane.")
@click.option("--host", default="127.0.0.1", show_default=True, help="Address to listen on.")
@click.option("--port", required=True, type=int, help="The port of its gRPC services.")
@click.option("--metrics-port", type=click.IntRange(1, 65535), help="HTTP: Prometheus metrics.")
@click.option(
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path, file_okay=False),
    help="Holds its databases.",
)
@identity_options
def main(
    control: str,
    host: str,
    port: int,
    metrics_port: int | None,
    data_dir: Path,
    tls_dir: Path | None,
    insecure: bool,
) -> None:
    """Run the warehouse: zero-ETL integrations, and SQL statements on their tables."""
    logs.configure(WAREHOUSE)
    try:
        os.nice(_NICENESS)
        take_identity(tls_dir, insecure=insecure)
        with owned(data_dir):
            uvloop.run(serve(host, port, metrics_port))
    except BorealError as error:
        _log.error("the warehouse cannot run", code=error.code, why=error.message)
        sys.exit(1)


if __name__ == "__main__":
    main()
