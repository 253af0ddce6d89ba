"""The entry point `python -m compute_node`, which runs one compute node's agent."""

from __future__ import annotations

import asyncio
import os
import shutil
import signal
import sys
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import click
import uvloop

from boreal.engines import POSTGRES
from boreal.engines.versions import untested
from boreal.errors import BorealError
from boreal.model import instance_cache
from boreal.model.disk_space import default_cache_bytes
from boreal.names import ENGINE_TITLES, ENVIRONMENT_PREFIX
from boreal.observability import logs
from boreal.observability.metrics import served
from boreal.rpc import openssl
from boreal.rpc.edge import listen, make_server, stop_server
from boreal.rpc.generated import aws_tunnel_pb2_grpc, compute_pb2_grpc, logins_pb2_grpc
from boreal.rpc.health import add_health
from boreal.rpc.options import identity_options, take_identity
from boreal.security import encrypted_log_file
from boreal.security.encrypted_output import encrypt_stderr
from boreal.security.log_key import LogKey
from boreal.system import user_text
from boreal.system.files import make_public_directory
from boreal.system.syscalls import check_kernel
from boreal.system.takeover import allow_takeover
from boreal.types import InstanceName
from compute_node.agent import Agent
from compute_node.cluster_power import await_start, await_stop
from compute_node.config import ComputeConfig
from compute_node.engines import Engine, engine_named
from compute_node.engines.live_wal import local_call
from compute_node.monitoring.services import add_monitoring
from compute_node.service import ComputeService
from compute_node.start_failure import report_start_failure

engine_named(POSTGRES)  # imported with this module, so that the fork server preloads it

_log = logs.Log()


async def serve(config: ComputeConfig, engine_class: type[Engine]) -> bool:
    """Run the agent until SIGTERM or SIGINT, or until its cluster is paused or stopped.

    Returns True if a pause or stop of the cluster ended it.
    """
    about = {"component": "compute", "name": config.name, "engine": engine_class.name}
    if config.follow_power:
        async with served(config.host, config.metrics_port, list, about=about, ready=lambda: False):
            await await_start(config)
    check_kernel()
    make_public_directory(config.data_dir)
    if config.encrypted_storage:
        instance_cache.mark_encrypted(config.data_dir)
    if config.log_key:  # the fleet may have got its key since this instance's last run
        encrypted_log_file.encrypt_files(config.log_dir, config.log_key)
    engine = engine_class(config)
    if risk := untested(engine.name, engine.info.version):
        _log.warning("the engine's version is untested", why=risk)
    agent = Agent(engine)
    server = make_server()
    service = ComputeService(agent)
    compute_pb2_grpc.add_ComputeServicer_to_server(service, server)
    logins_pb2_grpc.add_LoginsServicer_to_server(agent.logins, server)
    aws_tunnel_pb2_grpc.add_AwsTunnelServicer_to_server(agent.aws_tunnel, server)
    finish_monitoring = add_monitoring(server, agent)
    add_health(server, lambda: agent.takes_clients)
    listen(server, f"{config.host}:{config.port}")
    await server.start()
    loop, signalled = asyncio.get_running_loop(), asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        loop.add_signal_handler(number, signalled.set)
    metrics = served(
        config.host,
        config.metrics_port,
        agent.metrics,
        about=about,
        aside=engine.disk_metrics,
        ready=lambda: agent.takes_clients,
    )
    try:
        async with metrics, local_call.serving(service.follow, config.host, config.port):
            await _run_until(agent, signalled)
            await finish_monitoring()
    finally:
        agent.logins.close()
        agent.aws_tunnel.close()
        await stop_server(server, grace_s=1)
    if instance_cache.is_marked_encrypted(config.data_dir):
        instance_cache.delete_cache(config.data_dir)
        if config.log_key is None and config.log_dir.exists():  # a container has no key
            shutil.rmtree(config.log_dir)
    return not signalled.is_set()


async def _serve_or_report(config: ComputeConfig, engine_class: type[Engine]) -> bool:
    try:
        return await serve(config, engine_class)
    except Exception as error:
        await report_start_failure(config, error)
        raise


async def _run_until(agent: Agent, signalled: asyncio.Event) -> None:
    """Run the agent, and stop it cleanly on a signal, or when its cluster is paused or stopped."""
    waits: list[asyncio.Task[object]] = [asyncio.create_task(signalled.wait())]
    if (config := agent.engine.config).follow_power:
        stop = await_stop(config, lambda: agent.takes_clients and not agent.pause.is_active)
        waits.append(asyncio.create_task(stop))
    for wait in waits:
        wait.add_done_callback(lambda _: agent.request_stop())
    try:
        await agent.run()
    finally:
        for wait in waits:
            wait.cancel()
        await asyncio.wait(waits)


def _checked(_context: click.Context, _option: click.Parameter, value: Sequence[str]) -> Any:
    for address in value:
        host, _, port = address.rpartition(":")
        if not host or not port.isdecimal():
            raise click.BadParameter(f"{address!r} is not HOST:PORT")
    return value


@click.command(context_settings={"auto_envvar_prefix": ENVIRONMENT_PREFIX})
@click.option("--name", required=True, help="This instance: db-1, ...")
@click.option("--data-dir", required=True, type=click.Path(path_type=Path))
@click.option("--control", required=True, help="HOST:PORT of the control plane.")
@click.option("--host", default="127.0.0.1", show_default=True, help="Address to listen on.")
@click.option("--advertise", metavar="HOST", help="How others reach this node.  [default: --host]")
@click.option("--port", required=True, type=int, help="The port of the agent's gRPC service.")
@click.option("--postgres-port", required=True, type=int, help="The SQL port, of either engine.")
@click.option(
    "--engine",
    type=click.Choice(list(ENGINE_TITLES)),
    default=POSTGRES,
    show_default=True,
    help="It must be the cluster's engine.",
)
@click.option("--metrics-port", type=click.IntRange(1, 65535), help="HTTP: Prometheus metrics.")
@click.option("--cluster", default="", help="The cluster it belongs to.  [default: the first one]")
@click.option(
    "--tier",
    type=click.IntRange(0, 15),
    default=1,
    show_default=True,
    help="Failover priority; 0 comes first.",
)
@click.option(
    "--password-file",
    required=True,
    type=click.Path(path_type=Path, exists=True),
    help="Holds the master user's password; used when the volume is created.",
)
@click.option(
    "--engine-dir",
    type=click.Path(path_type=Path),
    help="Where the server and Boreal's C libraries are installed; nodes may share it.  "
    "[default: engine in --data-dir]",
)
@click.option(
    "--postgres",
    metavar="DIR",
    help="Run the PostgreSQL that is installed in this directory, which must contain bin/postgres. "
    "`bundled` selects the one that comes with Boreal.",
)
@click.option(
    "--mysql",
    metavar="DIR",
    help="Run the MySQL 8.4 that is installed in this directory, or `bundled`.",
)
@click.option(
    "--handover-dir",
    type=click.Path(path_type=Path, file_okay=False),
    help="A directory that the endpoints see under the same path: they hand connections over by a "
    "socket in NAME there.  [default: one within --data-dir]",
)
@click.option("--no-handover", is_flag=True, help="The endpoints proxy clients over TCP.")
@click.option(
    "--follow-power",
    is_flag=True,
    help="Stop the server while the cluster is paused or stopped. For an instance that the control "
    "plane does not start.",
)
@click.option(
    "--cache-size",
    type=int,
    help="Local page cache in bytes; 0: no limit.  [default: a tenth of the disk]",
)
@click.option("--setting", multiple=True, metavar="NAME=VALUE", help="Further server settings.")
@click.option(
    "--fleet-dir", default="", metavar="DIR", help="The --data-dir of commands that hints advise."
)
@click.option(
    "--credential-faults",
    metavar="DIR",
    type=click.Path(path_type=Path, file_okay=False, resolve_path=True),
    help="The directory through which a rehearsal observes IAM logins, and expires their tokens.",
)
@click.option(
    "--access-keys",
    metavar="FILE",
    type=click.Path(path_type=Path, dir_okay=False),
    help='The root keys, which may sign IAM tokens for any role: JSON, {"ACCESSKEYID": "SECRET"}. '
    "Read again whenever it has changed.",
)
@click.option(
    "--known-as",
    multiple=True,
    metavar="HOST:PORT",
    callback=_checked,
    help="An address that IAM tokens may be signed for, besides the cluster's endpoints.",
)
@click.option(
    "--encrypt",
    is_flag=True,
    help="If this instance creates the volume, require that it is encrypted at rest. The storage "
    "nodes need a master key.",
)
@click.option(
    "--encrypted-storage",
    is_flag=True,
    help="The storage nodes encrypt every volume, so a stop deletes the plain-text cache.",
)
@click.option(
    "--loopback-network",
    metavar="N",
    type=click.IntRange(0, 255),
    default=0,
    help="For a local cluster whose endpoints have the addresses 127.N.x.y.",
)
@click.option(
    "--instance-domain",
    default="",
    metavar="DOMAIN",
    help="Tell AWS's drivers that each instance is at NAME.DOMAIN.  [default: as it advertises]",
)
@identity_options
def main(
    name: str,
    data_dir: Path,
    engine: str,
    password_file: Path,
    engine_dir: Path | None,
    handover_dir: Path | None,
    no_handover: bool,
    cache_size: int | None,
    setting: tuple[str, ...],
    access_keys: Path | None,
    tls_dir: Path | None,
    insecure: bool,
    **fields: Any,
) -> None:
    """Run one compute node: a database server on a Boreal volume."""
    encrypt_stderr()
    logs.start(name)
    try:
        engine_class = engine_named(engine)
        log_key = LogKey.of_process()
        config = ComputeConfig(
            name=InstanceName(name),
            data_dir=data_dir.absolute(),
            engine_dir=(engine_dir or data_dir / "engine").absolute(),
            master_password=user_text.read_password(password_file),
            cache_bytes=default_cache_bytes(data_dir) if cache_size is None else cache_size,
            takes_handovers=not no_handover,
            shared_handover_dir=handover_dir.absolute() if handover_dir else None,
            settings=engine_class.parse_settings(setting),
            access_keys=access_keys.absolute() if access_keys else None,
            tls_dir=tls_dir.absolute() if tls_dir else None,
            log_key=log_key if log_key and log_key.exists() else None,
            **fields,  # the options that are fields of ComputeConfig as they stand
        )
        if identity := take_identity(config.tls_dir, insecure=insecure):
            identity.public_context()  # fail now, not when the server loads these files
            openssl.library_name()  # and not at the first connection to a storage node
        if uvloop.run(_serve_or_report(config, engine_class)):
            # A new process image frees the agent's memory, and its container keeps running.
            os.execv(sys.executable, sys.orig_argv)  # noqa: S606
    except BorealError as error:
        _log.error("compute node cannot run", code=error.code, why=error.message)
        sys.exit(1)


if __name__ == "__main__":
    allow_takeover()
    main()
