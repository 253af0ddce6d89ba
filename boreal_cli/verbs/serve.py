"""The verb that runs a fleet in the foreground."""

from __future__ import annotations

import os
from dataclasses import replace

import click

from boreal.command_line.capacity_options import capacity_option
from boreal.command_line.option_groups import option_group
from boreal.local.exposure import Exposure
from boreal.names import ENVIRONMENT_PREFIX
from boreal.operations.up_options import BackupOptions, RegionOptions, UpOptions
from boreal_cli.common import data_dir_option
from boreal_cli.fleet_options import (
    archive_option,
    first_server_options,
    init_option,
    readers_option,
    region_option,
)
from boreal_cli.listen_options import ListenOptions, listen_options
from boreal_cli.rehearsal_options import silent_option, stale_dns_option


@click.command(context_settings={"auto_envvar_prefix": ENVIRONMENT_PREFIX})
@data_dir_option
@first_server_options
@init_option
@option_group("regions", RegionOptions, region_option)
@readers_option
@capacity_option("the previous value, initially unlimited")
@option_group("backups", BackupOptions, archive_option)
@listen_options
@stale_dns_option
@silent_option
@option_group("options", UpOptions)
def serve(options: UpOptions, at: ListenOptions, stale_dns: float, silent: bool) -> None:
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
    from boreal_cli.foreground import run

    options = replace(
        options,
        postgres_port=at.port,
        exposure=Exposure(
            listen_host=at.host, advertised_host=at.advertise, instance_ports=at.instance_ports
        ),
        master_password=master_password(os.environ),
        aws_port=at.aws_port,
        access_key=access_key(os.environ),
    )
    run(options, at, Rehearsal(stale_dns_s=stale_dns, silent=silent))
