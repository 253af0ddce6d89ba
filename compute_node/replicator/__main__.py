"""The entry point `python -m compute_node.replicator`, which runs a fleet's replicator."""

from __future__ import annotations

import asyncio
import os
import signal
import sys
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Any

import click
import uvloop
from grpc import aio

from boreal.archive.url import check_url
from boreal.concurrency.tasks import task_group
from boreal.errors import BadUsage, BorealError
from boreal.model.regions import SAME_REGION
from boreal.names import ENVIRONMENT_PREFIX, HOST, REPLICATOR
from boreal.observability import logs
from boreal.observability.metrics import served
from boreal.rpc.edge import listen, make_server, open_channel, stop_server
from boreal.rpc.foreign import caller
from boreal.rpc.generated import (
    catalog_pb2_grpc,
    control_pb2_grpc,
    region_data_pb2_grpc,
    replicator_pb2_grpc,
)
from boreal.rpc.health import add_health
from boreal.rpc.options import identity_options, take_identity
from boreal.security.key_options import key_options, keys_of
from boreal.system import user_text
from boreal.system.files import make_private_directory
from compute_node.replicator.backups import Backups
from compute_node.replicator.config import ARCHIVE_TIMEOUT_S, ReplicatorConfig
from compute_node.replicator.context import Context
from compute_node.replicator.cross_region.service import RegionDataService, add_follow
from compute_node.replicator.links import split_address
from compute_node.replicator.metrics import replicator_metrics
from compute_node.replicator.region_port import RegionPort
from compute_node.replicator.replicator import Replicator
from compute_node.replicator.service import ReplicatorService

_ANY_HOST = "0.0.0.0"  # noqa: S104
_FLUSH_S = 7.0
"""The time limit for archiving at shutdown. Docker kills a container 10 s after SIGTERM."""
_NICENESS = 5
"""The replicator's niceness: commits go first, yet the backup keeps up on a busy machine."""

_log = logs.Log()


async def serve(config: ReplicatorConfig) -> None:
    """Run the replicator until SIGTERM or SIGINT, and then archive what is durable."""
    stop = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, stop.set)
    own_address = f"{HOST if config.host == _ANY_HOST else config.host}:{config.port}"
    async with open_channel(config.control) as channel, open_channel(own_address) as loopback:
        context = Context(config, control_pb2_grpc.ControlStub(channel))
        context.links.loopback = loopback
        catalog = catalog_pb2_grpc.CatalogStub(channel)
        replicator = Replicator(context, Backups(context, catalog))

        def add_region_services(server: aio.Server, region: Callable[[], str] = caller) -> None:
            """Add what other regions may call, besides the RegionPort service."""
            data = RegionDataService(context, replicator.members, catalog, region)
            region_data_pb2_grpc.add_RegionDataServicer_to_server(data, server)

        port = RegionPort(context, add_region_services)
        server = make_server()
        service = ReplicatorService(context, replicator)
        replicator_pb2_grpc.add_ReplicatorServicer_to_server(service, server)
        add_region_services(server, lambda: SAME_REGION)
        add_follow(server, replicator.members)
        add_health(server, lambda: replicator.ready)
        listen(server, f"{config.host}:{config.port}")
        await server.start()
        metrics = served(
            config.host,
            config.metrics_port,
            lambda: replicator_metrics(replicator),
            about={"component": REPLICATOR, "name": REPLICATOR},
            ready=lambda: replicator.ready,
        )
        try:
            async with metrics, task_group() as tasks:
                tasks.spawn(replicator.run(), "heartbeat")
                tasks.spawn(port.run(), "replication port")
                await stop.wait()
                with suppress(TimeoutError):
                    async with asyncio.timeout(_FLUSH_S):
                        await replicator.backups.flush()
                await tasks.end()
        finally:
            await context.links.close()
            await stop_server(server, grace_s=1)


def _advertised(listen_at: str, address: str, *, insecure: bool) -> str:
    """The address of the replication port for other regions; empty if there is no such port."""
    if not listen_at:
        if address:
            raise BadUsage("--region-address needs --region-listen")
        return ""
    split_address(listen_at)
    if split_address(address or listen_at)[0] in {_ANY_HOST, "::"}:
        raise BadUsage(
            f"other regions cannot connect to {address or listen_at}; pass --region-address with "
            "a name or an address of this machine"
        )
    return "" if insecure else address or listen_at


def _read_password(path: Path | None) -> str:
    if path is None:
        raise BadUsage("--region-listen needs --password-file")
    return user_text.read_password(path)


@click.command(context_settings={"auto_envvar_prefix": ENVIRONMENT_PREFIX})
@click.option("--control", required=True, help="HOST:PORT of the control plane.")
@click.option("--host", default="127.0.0.1", show_default=True, help="Address to listen on.")
@click.option("--advertise", metavar="HOST", help="How others reach it.  [default: --host]")
@click.option("--port", required=True, type=int, help="The port of its gRPC service.")
@click.option("--metrics-port", type=click.IntRange(1, 65535), help="HTTP: Prometheus metrics.")
@click.option(
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path, file_okay=False),
    help="Holds the archive, or the note that the directory of --archive is in use.",
)
@click.option(
    "--archive",
    metavar="URL",
    default="",
    help="Where backups go: s3://, gs://, az:// or file://. Credentials come from the environment."
    "  [default: archive in --data-dir]",
)
@click.option(
    "--archive-timeout",
    "archive_timeout_s",
    metavar="SECONDS",
    envvar=f"{ENVIRONMENT_PREFIX}_ARCHIVE_TIMEOUT",
    type=click.FloatRange(0.1, 3600),
    default=ARCHIVE_TIMEOUT_S,
    show_default=True,
    help="The longest time that durable WAL waits for its upload.",
)
@click.option(
    "--region-listen",
    metavar="HOST:PORT",
    default="",
    help="The replication port, for other regions. It is open only while there are links.",
)
@click.option(
    "--region-address",
    metavar="HOST:PORT",
    default="",
    help="How other regions reach the replication port.  [default: --region-listen]",
)
@click.option(
    "--endpoint",
    metavar="HOST:PORT",
    default="",
    help="The first cluster's writer endpoint, for other regions' global endpoints. Needed only if "
    "the control plane has no runtime.",
)
@click.option(
    "--password-file",
    type=click.Path(path_type=Path, dir_okay=False),
    help="With --region-listen: holds the master user's password, which secondaries need.",
)
@key_options
@click.option(
    "--encrypt-on-request",
    is_flag=True,
    help="As for the storage nodes: encrypt only the backups of volumes that are created as "
    "encrypted. The master key is not read before the first of them.",
)
@identity_options
def main(
    data_dir: Path,
    archive: str,
    region_listen: str,
    region_address: str,
    password_file: Path | None,
    encrypt_on_request: bool,
    master_key: Path | None,
    master_key_command: str | None,
    key_history: Path | None,
    tls_dir: Path | None,
    insecure: bool,
    **fields: Any,
) -> None:
    """Run the replicator: backup, restore, physical import and replication between regions."""
    logs.start(REPLICATOR)
    try:
        config = ReplicatorConfig(
            data_dir=data_dir.absolute(),
            archive=check_url(archive) if archive else "",
            keys=keys_of(
                master_key, master_key_command, key_history, on_request=encrypt_on_request
            ),
            region_listen=region_listen,
            region_address=_advertised(region_listen, region_address, insecure=insecure),
            master_password=_read_password(password_file) if region_listen else "",
            **fields,
        )
        config.keys.check()
        make_private_directory(config.data_dir)
        os.nice(_NICENESS)
        take_identity(tls_dir, insecure=insecure)
        uvloop.run(serve(config))
    except BorealError as error:
        _log.error("the replicator cannot run", code=error.code, why=error.message)
        sys.exit(1)


if __name__ == "__main__":
    main()
