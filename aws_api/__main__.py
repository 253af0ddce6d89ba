"""`python -m aws_api`: the process that serves AWS's APIs."""

from __future__ import annotations

import asyncio
import signal
import ssl
import sys
import time
from contextlib import AsyncExitStack, closing, suppress
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import click
import uvloop
from aiohttp import web

from aws_api import log_encryption, services
from aws_api.emulator import Emulator
from aws_api.engines.interface import EngineParameters
from aws_api.engines.mysql import MysqlParameters
from aws_api.engines.postgres import PostgresParameters
from aws_api.rds import master_user
from aws_api.rds.context import Deployment, RdsContext, no_warehouse
from aws_api.rds.migration import Migration
from aws_api.records import FILE, FORMAT, Records
from aws_api.records_backup import RecordsBackup
from aws_api.regions import ports
from aws_api.regions.peers import Peers
from aws_api.regions.routing import Router
from aws_api.wire.connections import Runner
from aws_api.wire.server import application
from boreal.client.control import RemoteCluster, connect
from boreal.engines import MYSQL, POSTGRES
from boreal.engines.majors import MAJORS
from boreal.errors import BadUsage, BorealError, NotNow, UnknownOutcome, Unreachable
from boreal.local import aws, cluster, master_login
from boreal.local import warehouse as local_warehouse
from boreal.local.fleet import ENGINE
from boreal.local.master_key import ensure_key_for_records
from boreal.local.proxies import LoopbackProxies
from boreal.local.proxy_processes import DetachedProxies
from boreal.model.proxy_addresses import PublishedPorts
from boreal.model.regions import DEFAULT_REGION
from boreal.names import ENVIRONMENT_PREFIX, FIRST
from boreal.observability import logs
from boreal.observability.metrics import served
from boreal.rpc.generated.catalog_pb2 import Placement
from boreal.rpc.identity import AUTHORITY_FILE, Identity
from boreal.rpc.options import identity_options, take_identity
from boreal.security.access_keys import AccessKeys
from boreal.security.encrypted_output import encrypt_stderr
from boreal.security.log_key import LogKey
from boreal.system import user_text
from boreal.system.credential_faults import CredentialFaults
from boreal.system.port_range import parse_port_range

_MIGRATION_ATTEMPTS = 240
_MIGRATION_RETRY_S = 0.5
_MAX_PROXY_PORTS = 100

_log = logs.Log()


class Address(click.ParamType):  # type: ignore[type-arg]  # generic only in newer click
    """The type of an option whose value is HOST:PORT."""

    name = "HOST:PORT"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> tuple[str, int]:
        """Split HOST:PORT into the host and the port number."""
        host, _, port = str(value).rpartition(":")
        if not host or not port.isdecimal():
            self.fail(f"{value!r} is not HOST:PORT", param, ctx)
        return host, int(port)


@dataclass(frozen=True, slots=True, kw_only=True)
class ServerConfig:
    """Where the service listens, and where it keeps its files."""

    data_dir: Path
    keys: Path
    host: str
    port: int
    metrics_port: int | None
    region: str
    is_local: bool
    """Whether `data_dir` belongs to a local fleet, which may be linked to other regions."""
    others: str = ""
    """The URL of the emulator of other AWS services. Overrides what `boreal aws-env` has set."""
    certificate: ssl.SSLContext | None = None
    """The TLS context for serving HTTPS; None for plain HTTP."""
    master_key: Path | None = None
    """The file of the fleet's master key in a container, if the fleet has one."""


async def run(config: ServerConfig, control: RemoteCluster, deployment: Deployment) -> None:
    """Open the records, migrate them if necessary, and serve until SIGTERM or SIGINT."""
    with closing(Records(config.data_dir / aws.NAME / FILE)) as records:
        async with connect(control) as client:
            context = RdsContext(
                records=records,
                control=client,
                deployment=deployment,
                region=config.region,
                clock=time.time,
                peers=Peers(config.data_dir if config.is_local else None),
                own_secret_of=AccessKeys(config.keys).secret_of,
                emulator=Emulator(lambda: config.others or aws.others(config.data_dir)),
            )
            if records.format < FORMAT:
                await _migrate(context, config.data_dir)
            master_user.manage_first_password(context)
            await _serve(config, context)


async def _migrate(context: RdsContext, data_dir: Path) -> None:
    for _ in range(_MIGRATION_ATTEMPTS):
        with suppress(Unreachable, UnknownOutcome, NotNow):  # the control plane is starting, too
            return await Migration(context, data_dir).run()
        await asyncio.sleep(_MIGRATION_RETRY_S)
    return await Migration(context, data_dir).run()


async def _serve(config: ServerConfig, context: RdsContext) -> None:
    ended = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, ended.set)
    async with AsyncExitStack() as stack:
        log_key = LogKey.in_directory(config.data_dir)
        running = await stack.enter_async_context(
            services.running(context, config.data_dir / aws.NAME, log_key)
        )
        if config.master_key:
            keep_key = partial(log_encryption.keep_key, context, log_key, config.master_key)
            stack.callback(asyncio.create_task(services.keep_running(keep_key)).cancel)
        owner = "" if config.is_local else str(config.data_dir.absolute())
        backup = asyncio.create_task(services.keep_running(RecordsBackup(context, owner).run))
        stack.callback(backup.cancel)
        own = ports.Address(host=config.host, port=config.port, certificate=config.certificate)
        runners = [await _runner(stack, each) for each in _applications(config, context, running)]
        listeners = ports.Listeners(config.data_dir, own, context.peers, *runners)
        stack.callback(listeners.close)
        await listeners.start()
        if config.is_local:
            following = asyncio.create_task(services.keep_running(listeners.run))
            stack.callback(following.cancel)
        about = {"component": aws.NAME, "name": aws.NAME}
        async with served(config.host, config.metrics_port, running.metrics, about=about):
            await ended.wait()


def _applications(
    config: ServerConfig, context: RdsContext, running: services.Services
) -> tuple[web.Application, web.Application]:
    """Build two web applications: one for clients, one for requests forwarded by linked regions."""
    router = Router(context.region, context.peers, context.linked_regions)
    build = partial(
        application,
        running.handlers,
        context.root_secret_of,
        issued=running.issued,
        fleet_dir=context.deployment.fleet_dir,
    )
    return (
        build(unsigned=partial(router.route_unsigned, running.unsigned), route=router.route),
        build(unsigned=running.unsigned),
    )


async def _runner(stack: AsyncExitStack, served_application: web.Application) -> Runner:
    runner = Runner(served_application)
    await runner.setup()
    stack.push_async_callback(runner.cleanup)
    return runner


def _parameters(postgres: PostgresParameters) -> dict[str, EngineParameters]:
    others = {
        each.volume_engine: replace(postgres, installation=each.bundled, major=each)
        for each in MAJORS.values()
    }
    return {**others, POSTGRES: postgres, MYSQL: MysqlParameters()}


def _local(data_dir: Path) -> tuple[RemoteCluster, Deployment]:
    fleet = cluster.load(data_dir).fleet
    identity = None if fleet.insecure else Identity.load(fleet.command_tls_dir)
    return RemoteCluster(control_address=fleet.control_address, identity=identity), Deployment(
        password=fleet.master_password,
        fleet_dir=cluster.named_directory(fleet.directory),
        exposed=fleet.exposure.is_external,
        parameters=_parameters(PostgresParameters(fleet.engine_dir, fleet.postgres)),
        encrypts_every_volume=fleet.encrypted,
        has_archive=lambda: bool(cluster.load(data_dir).fleet.replicator_port),
        ensure_master_key=partial(ensure_key_for_records, data_dir),
        warehouse_address=partial(local_warehouse.address, data_dir),
        start_warehouse=partial(local_warehouse.ensure, data_dir),
        store_master_login=partial(master_login.store, data_dir),
        proxy_network=LoopbackProxies(fleet),
        proxy_runtime=DetachedProxies(fleet.directory),
        credential_faults=lambda name: CredentialFaults.of_cluster(
            cluster.directory_of(fleet.directory, "" if name == FIRST else name)
        ),
    )


def _placement(
    writer: tuple[str, int] | None,
    readers: str | None,
    global_host: str,
    endpoint: tuple[str, int] | None,
) -> Placement:
    host, port = writer or ("", 0)
    internal = "{}:{}".format(*(endpoint or (host, port))) if endpoint or writer else ""
    return Placement(
        writer_host=host,
        port=port,
        reader_host=readers or "",
        global_host=global_host,
        internal_endpoint=internal,
    )


_ADDRESS = Address()
_PORT = click.IntRange(1, 65535)


@click.command(context_settings={"auto_envvar_prefix": ENVIRONMENT_PREFIX})
@click.option(
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    help="The local fleet's directory. With --control: where the service keeps its records.",
)
@click.option("--host", default="127.0.0.1", show_default=True, help="Where to listen.")
@click.option("--port", required=True, type=_PORT, help="The port for all AWS services.")
@click.option("--metrics-port", type=_PORT, help="HTTP: probes, metrics.")
@click.option("--region", default=DEFAULT_REGION, show_default=True, help="The fleet's, for ARNs.")
@click.option(
    "--access-keys",
    type=click.Path(path_type=Path, dir_okay=False),
    help='Accepted key pairs: JSON, {"ACCESSKEYID": "SECRET"}.  [default: in --data-dir]',
)
@click.option(
    "--others", default="", metavar="URL", help="An emulator of AWS's other services, such as moto."
)
@click.option(
    "--control",
    metavar="HOST:PORT",
    help="The control plane of a fleet in containers. The options below need it.",
)
@click.option(
    "--writer", type=_ADDRESS, help="The first cluster's writer endpoint.  [default: the catalog's]"
)
@click.option(
    "--readers", metavar="HOST", help="The first cluster's reader endpoint, at the writer's port."
)
@click.option(
    "--global-host",
    default="",
    metavar="HOST",
    help="The first cluster's global endpoint, at the writer's port.",
)
@click.option(
    "--endpoint",
    type=_ADDRESS,
    help="The first cluster's writer endpoint, as this service reaches it.  [default: --writer]",
)
@click.option("--warehouse", default="", metavar="HOST:PORT", help="The warehouse, for zero-ETL.")
@click.option(
    "--proxy-ports", default="", metavar="FIRST-LAST", help="The ports for RDS Proxy's endpoints."
)
@click.option(
    "--proxy-hosts",
    default="",
    metavar="HOST,...",
    help="The host by which clients reach each of those.",
)
@click.option(
    "--public-url",
    default="",
    metavar="URL",
    help="This service's URL for SNS subscribers.  [default: the one that Subscribe was sent to]",
)
@click.option(
    "--password-file",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="The master user's initial password. After a rotation the new one is in --data-dir.",
)
@click.option(
    "--master-key",
    type=click.Path(path_type=Path, dir_okay=False),
    help="The fleet's master key. With it, the logs and statements of encrypted clusters are "
    "stored encrypted.",
)
@click.option(
    "--engine-dir",
    type=click.Path(path_type=Path),
    help="The directory of PostgreSQL's files.  [default: engine in --data-dir]",
)
@identity_options
def main(
    data_dir: Path,
    host: str,
    port: int,
    metrics_port: int | None,
    region: str,
    access_keys: Path | None,
    others: str,
    control: str | None,
    writer: tuple[str, int] | None,
    readers: str | None,
    global_host: str,
    endpoint: tuple[str, int] | None,
    warehouse: str,
    proxy_ports: str,
    proxy_hosts: str,
    public_url: str,
    password_file: Path | None,
    master_key: Path | None,
    engine_dir: Path | None,
    tls_dir: Path | None,
    insecure: bool,
) -> None:
    """Serve the APIs of RDS, its Data API and Secrets Manager for a fleet's clusters."""
    encrypt_stderr()
    logs.start("aws")
    config = ServerConfig(
        data_dir=data_dir,
        keys=access_keys or aws.keys_file(data_dir),
        host=host,
        port=port,
        metrics_port=metrics_port,
        region=region,
        is_local=control is None,
    )
    try:
        config = replace(config, others=others and aws.check_others(others))
        if control is None:
            uvloop.run(run(config, *_local(data_dir)))
            return
        if not password_file:
            raise BadUsage("--control needs --password-file, too")
        config = replace(config, master_key=master_key)
        identity = take_identity(tls_dir, insecure=insecure)
        if identity:
            config = replace(config, certificate=identity.public_context())
        deployment = Deployment(
            password=user_text.read_password(password_file),
            parameters=_parameters(PostgresParameters(engine_dir or data_dir / ENGINE)),
            manages_password=True,
            public_url=public_url,
            first_placement=_placement(writer, readers, global_host, endpoint),
            authority=identity.directory / AUTHORITY_FILE if identity else None,
            warehouse_address=lambda: warehouse,
            start_warehouse=(lambda: warehouse) if warehouse else no_warehouse,
            proxy_network=PublishedPorts(
                hosts=proxy_hosts.replace(",", " ").split(),
                listen_host=host,
                ports=parse_port_range(proxy_ports, "--proxy-ports", _MAX_PROXY_PORTS),
                certificates=str(identity.directory) if identity else "",
            ),
        )
        remote = RemoteCluster(control_address=control, identity=identity)
        uvloop.run(run(config, remote, deployment))
    except BorealError as error:
        _log.error("the AWS service cannot run", code=error.code, why=error.message)
        sys.exit(1)


if __name__ == "__main__":
    main()
