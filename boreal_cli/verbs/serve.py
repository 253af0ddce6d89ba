"""The verb that runs a fleet in the foreground."""

from __future__ import annotations

import os
from pathlib import Path

import click

from boreal.command_line.capacity_options import capacity_option
from boreal.command_line.new_cluster_options import (
    like_aurora_option,
    locale_option,
    version_option,
)
from boreal.local import cluster
from boreal.local.exposure import EVERY_INTERFACE, Exposure
from boreal.model.capacity import CapacityRange
from boreal.names import ENVIRONMENT_PREFIX, HOST
from boreal_cli.common import data_dir_option
from boreal_cli.rehearsal_options import silent_option, stale_dns_option
from boreal_cli.verbs.fleet import (
    archive_option,
    engine_option,
    init_option,
    readers_option,
    region_option,
)

_PORT = click.IntRange(1, 65535)


@click.command(context_settings={"auto_envvar_prefix": ENVIRONMENT_PREFIX})
@data_dir_option
@engine_option
@version_option
@locale_option
@like_aurora_option
@init_option
@region_option
@readers_option
@capacity_option("the previous value, initially unlimited")
@archive_option
@click.option(
    "--host",
    default=HOST,
    show_default=True,
    help=f"Listen on this address. Use {EVERY_INTERFACE} to accept connections from other "
    "machines; only the SQL connections use TLS.",
)
@click.option(
    "--advertise",
    default="",
    metavar="HOST",
    help="Use this host name in the endpoints that the AWS API reports, and in the "
    f"certificates.  [default: {HOST}]",
)
@click.option(
    "--port",
    type=_PORT,
    help="Use this port for the writer endpoint. The reader endpoint and additional clusters "
    "use the following ports.  [default: the previous value, initially "
    f"{cluster.POSTGRES_PORT}]",
)
@click.option(
    "--instance-ports",
    default="",
    metavar="FIRST-LAST",
    help="Expose the first cluster's instances on this range of ports: db-1 on the first "
    "port, db-2 on the second, and so on.  [default: none]",
)
@click.option(
    "--aws-port",
    type=_PORT,
    default=7300,
    show_default=True,
    help="Serve the AWS API on this port.",
)
@click.option(
    "--health-port",
    type=_PORT,
    default=9101,
    show_default=True,
    help="Serve the HTTP health checks /ready and /alive on this port.",
)
@click.option(
    "--console-port", type=_PORT, help="Serve the web console on this port.  [default: no console]"
)
@click.option(
    "--rehearsal-port",
    type=click.IntRange(1, 65534),
    help="Also serve the first cluster on this port, through a writer endpoint that behaves "
    "like that of `boreal exec --addresses`. The matching reader endpoint uses the next "
    "port. --stale-dns and --silent apply to these two endpoints.  [default: none]",
)
@stale_dns_option
@silent_option
def serve(
    data_dir: Path,
    engine: str | None,
    engine_version: str | None,
    locale: str | None,
    like_aurora: bool | None,
    init: Path | None,
    region: str | None,
    readers: int | None,
    capacity: CapacityRange | None,
    archive: str | None,
    host: str,
    advertise: str,
    port: int | None,
    instance_ports: str,
    aws_port: int,
    health_port: int,
    console_port: int | None,
    rehearsal_port: int | None,
    stale_dns: float,
    silent: bool,
) -> None:
    """Run a cluster and the AWS API in the foreground, until Ctrl-C or SIGTERM.

    Every option can also be set by an environment variable: for example, --aws-port by
    $BOREAL_AWS_PORT. The master password is random unless you set $BOREAL_MASTER_PASSWORD. The AWS
    access key is random unless you set $BOREAL_ACCESS_KEY_ID and $BOREAL_SECRET_ACCESS_KEY. See
    `boreal docs one-container`.

    \b
    Examples:
      boreal serve
      boreal serve --readers 1 --console-port 7400
    """
    from boreal.operations.given_secrets import access_key, master_password
    from boreal.operations.rehearsal import Rehearsal
    from boreal.operations.up_options import UpOptions
    from boreal_cli.foreground import ServicePorts, run

    options = UpOptions(
        data_dir=data_dir,
        engine=engine,
        engine_version=engine_version,
        locale=locale,
        like_aurora=like_aurora,
        init_dir=init,
        region=region,
        readers=readers,
        capacity=capacity,
        archive_url=archive,
        postgres_port=port,
        exposure=Exposure(
            listen_host=host, advertised_host=advertise, instance_ports=instance_ports
        ),
        master_password=master_password(os.environ),
        aws_port=aws_port,
        access_key=access_key(os.environ),
    )
    at = ServicePorts(host=host, health=health_port, console=console_port, rehearsal=rehearsal_port)
    run(options, at, Rehearsal(stale_dns_s=stale_dns, silent=silent))
