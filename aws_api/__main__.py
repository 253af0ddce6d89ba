"""`python -m aws_api`: the process that AWS's command line and SDKs talk to."""

from __future__ import annotations

import asyncio
import signal
import ssl
import sys
import time
from collections.abc import Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any

import click
import uvloop
from aiohttp import web

from aws_api import disk, sts
from aws_api.data.api import DataApi
from aws_api.fleet import Fleet
from aws_api.local import Local
from aws_api.outside import Doors, Outside
from aws_api.rds import master, migration
from aws_api.rds.adoption import keep_company
from aws_api.rds.context import RdsContext
from aws_api.rds.service import Rds
from aws_api.records import Records
from aws_api.secrets.service import SecretsManager
from aws_api.targets import target
from aws_api.wire.connections import Runner
from aws_api.wire.server import Handler, application
from boreal.access_keys import AccessKeys
from boreal.errors import BadUsage, BorealError
from boreal.local import aws, cluster
from boreal.local.cluster import ENGINE
from boreal.names import ENVIRONMENT_PREFIX
from boreal.observability import logs
from boreal.observability.metrics import served
from boreal.rpc.options import identity_options, take_identity

_RECORDS = "records.sqlite"
_FINISH_S = 5.0

_log = logs.Log()


class Address(click.ParamType[tuple[str, int]]):
    """HOST:PORT."""

    name = "HOST:PORT"

    def convert(
        self, value: Any, param: click.Parameter | None, ctx: click.Context | None
    ) -> tuple[str, int]:
        """Take it apart."""
        host, _, port = str(value).rpartition(":")
        if not host or not port.isdecimal():
            self.fail(f"{value!r} is not HOST:PORT", param, ctx)
        return host, int(port)


def _is_encrypted(data_dir: Path) -> bool:
    """Whether what the storage nodes keep is: by themselves, or by the disk below them."""
    return cluster.load(data_dir).encrypted or disk.is_encrypted(data_dir)


@dataclass(frozen=True, slots=True, kw_only=True)
class Site:
    """Where it listens, and what it keeps."""

    data_dir: Path
    keys: Path
    """Who may call."""
    host: str
    port: int
    metrics_port: int | None = None
    region: str = aws.REGION
    certificate: ssl.SSLContext | None = None
    """None: clients talk unencrypted."""
    strict: bool = False
    """AWS's defaults hold, whatever `boreal aws-env` chose."""


async def serve(site: Site, fleet: Fleet, encrypted: Callable[[], bool]) -> None:
    """Serve until SIGTERM or SIGINT."""
    records = Records(site.data_dir / aws.NAME / _RECORDS)
    context = RdsContext(
        records=records,
        fleet=fleet,
        region=site.region,
        clock=time.time,
        encrypted=encrypted,
        strict=lambda: site.strict or aws.is_strict(site.data_dir),
    )
    rds, data = Rds(context), DataApi(partial(target, context), strict=context.strict)
    secrets = SecretsManager(context)
    if records.outdated:
        await migration.upgrade(context)
    rds.resume()
    services: dict[str, Handler] = {
        "rds": rds,
        "rds-data": data,
        "secretsmanager": secrets,
        "sts": sts.answer,
    }
    runner = Runner(application(services, AccessKeys(site.keys).secret_of))
    await runner.setup()
    ended = asyncio.Event()
    for number in (signal.SIGTERM, signal.SIGINT):
        asyncio.get_running_loop().add_signal_handler(number, ended.set)
    chores = [
        asyncio.create_task(rds.keep_backups()),
        asyncio.create_task(secrets.rotate_on_schedule()),
        asyncio.create_task(master.keep_passwords(context)),
    ]
    if not fleet.makes_instances:
        chores.append(asyncio.create_task(keep_company(context)))
    about = {"component": aws.NAME, "name": aws.NAME}
    try:
        try:
            listening = web.TCPSite(runner, site.host, site.port, ssl_context=site.certificate)
            await listening.start()
        except OSError as error:
            raise BadUsage(f"cannot listen on {site.host}:{site.port}: {error.strerror}") from error
        _log.info("AWS's API is served", host=site.host, port=site.port, region=site.region)
        async with served(site.host, site.metrics_port, list, about=about):
            await ended.wait()
    finally:
        for each in chores:
            each.cancel()
        await runner.cleanup()
        await data.close()
        # What is longer under way goes on at the next start.
        await asyncio.wait([asyncio.create_task(context.finish())], timeout=_FINISH_S)
        records.close()


_ADDRESS = Address()
_PORT = click.IntRange(1, 65535)


@click.command(context_settings={"auto_envvar_prefix": ENVIRONMENT_PREFIX})
@click.option(
    "--data-dir",
    required=True,
    type=click.Path(path_type=Path, exists=True, file_okay=False),
    help="The cluster's directory; of one that runs in containers, where to keep what it is told.",
)
@click.option("--host", default="127.0.0.1", show_default=True, help="Where to listen.")
@click.option("--port", required=True, type=_PORT, help="For all services.")
@click.option("--metrics-port", type=_PORT, help="HTTP: probes, metrics.")
@click.option("--region", default=aws.REGION, show_default=True, help="In ARNs.")
@click.option(
    "--access-keys",
    type=click.Path(path_type=Path, dir_okay=False),
    help='Who may call: JSON, {"ACCESSKEYID": "SECRET"}.  [default: in --data-dir]',
)
@click.option(
    "--strict",
    is_flag=True,
    help="Behave as AWS does: the Data API is off unless enabled, and does not coerce strings.",
)
@click.option(
    "--control",
    metavar="HOST:PORT",
    help="The control plane of a cluster that runs in containers. The options below are for those.",
)
@click.option("--writer", type=_ADDRESS, help="Where clients find the writer.")
@click.option("--readers", metavar="HOST", help="... and the readers, at the same port.")
@click.option(
    "--endpoint", type=_ADDRESS, help="Where this service finds the writer.  [default: --writer]"
)
@click.option(
    "--password-file",
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="What the master user was made with. Once it is rotated, the new one is in --data-dir.",
)
@click.option(
    "--engine-dir",
    type=click.Path(path_type=Path),
    help="Where PostgreSQL is laid out.  [default: engine in --data-dir]",
)
@identity_options
def main(
    data_dir: Path,
    host: str,
    port: int,
    metrics_port: int | None,
    region: str,
    access_keys: Path | None,
    strict: bool,
    control: str | None,
    writer: tuple[str, int] | None,
    readers: str | None,
    endpoint: tuple[str, int] | None,
    password_file: Path | None,
    engine_dir: Path | None,
    tls_dir: Path | None,
    insecure: bool,
) -> None:
    """Answer the calls of RDS, its Data API and Secrets Manager for the clusters here, or for one
    that runs in containers.
    """
    logs.configure("aws")
    site = Site(
        data_dir=data_dir,
        keys=access_keys or aws.keys_file(data_dir),
        host=host,
        port=port,
        metrics_port=metrics_port,
        region=region,
        strict=strict,
    )
    try:
        if control is None:
            uvloop.run(serve(site, Local(data_dir), partial(_is_encrypted, data_dir)))
            return
        if not (writer and readers and password_file):
            raise BadUsage("--control wants --writer, --readers and --password-file, too")
        who = take_identity(tls_dir, insecure=insecure)
        doors = Doors(
            control=control,
            writer=writer[0],
            readers=readers,
            port=writer[1],
            endpoint=endpoint or writer,
        )
        password = password_file.read_text().strip()
        fleet = Outside(doors, who, password, engine_dir or data_dir / ENGINE)
        site = replace(site, certificate=who.public_context() if who else None)
        uvloop.run(serve(site, fleet, lambda: False))
    except BorealError as error:
        _log.error("the AWS service cannot run", code=error.code, why=error.message)
        sys.exit(1)


if __name__ == "__main__":
    main()
