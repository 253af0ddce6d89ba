"""The verbs `aws-env` and `aws-keys`, which set up AWS's tools for a fleet."""

from __future__ import annotations

import os
import sys
from collections.abc import Mapping
from pathlib import Path

import click

from boreal.errors import BadUsage
from boreal.local import aws, aws_cli_rules, cluster
from boreal.model.regions import DEFAULT_REGION, check_region
from boreal.system import environment
from boreal.system.files import write_atomic
from boreal_cli.common import data_dir_option

_STRICT = (
    "Strict mode is on for all clients: the Data API is off unless enabled, and does not coerce "
    "strings. `boreal aws-env --no-strict` switches back."
)
_LENIENT = "Strict mode is off: the Data API is on unless disabled, and coerces strings."
_LIKE_AURORA = (
    "--like-aurora is on for all clients: new clusters have Aurora's refusals and defaults, and "
    "strict mode is on. Existing clusters keep their mode. `boreal aws-env --no-like-aurora` "
    "switches back."
)
_NOT_LIKE_AURORA = "--like-aurora is off: new clusters accept SQL that Aurora refuses."
_UNSET = f"unset {' '.join(environment.COMPETING_AWS_VARIABLES)};\n"
"""The semicolon ends the command in `eval $(boreal aws-env)`, which joins the lines."""


@click.command("aws-env")
@data_dir_option
@click.option(
    "--strict/--no-strict",
    default=None,
    help="Use AWS's stricter defaults: for example, the Data API is off unless it is enabled, "
    "and does not convert strings to other types. This applies to all clients until you "
    "pass --no-strict.",
)
@click.option(
    "--like-aurora/--no-like-aurora",
    default=None,
    help="Give the clusters that the AWS API creates Aurora's refusals and defaults. This "
    "includes --strict, and applies to all clients until you pass --no-like-aurora. Existing "
    "clusters keep their mode.",
)
@click.option(
    "--others",
    metavar="URL",
    help="Send calls for the AWS services that Boreal does not implement to the emulator at "
    "this URL, such as moto or LocalStack. The emulator also receives copies of IAM "
    "roles, and SNS messages for SQS queues. This applies until you pass --others ''.",
)
def aws_env(
    data_dir: Path, strict: bool | None, like_aurora: bool | None, others: str | None
) -> None:
    """Print the environment variables that point the AWS CLI and SDKs at Boreal.

    The first call starts Boreal's AWS API, and from then on `boreal up` starts it too. The same
    variables work for linked fleets on this machine: select one with the AWS CLI's --region option.
    See docs/aws.md.

    \b
    Examples:
      eval "$(boreal aws-env)"
      eval "$(boreal aws-env --strict --others http://127.0.0.1:5000)"
    """
    from boreal.engines import locales
    from boreal.local.command_lines import control_plane_runs
    from boreal.operations.aws import serve
    from boreal.operations.clusters import check_knows_like_aurora

    others = others and aws.check_others(others)
    config = cluster.load(data_dir)
    if not control_plane_runs(config):
        raise BadUsage(config.down_message)
    if like_aurora:
        check_knows_like_aurora(config)
    serve(config)
    _check_modes(config.fleet.directory, strict=strict, like_aurora=like_aurora)
    linked = (each.fleet.directory for each in aws.linked(config.fleet.directory).values())
    for fleet in filter(aws.port_of, (config.fleet.directory, *linked)):
        _store_options(fleet, strict=strict, like_aurora=like_aurora, others=others)
    if sys.stderr.isatty():  # only for people: scripts often evaluate both streams
        for notice in _mode_notices(config.fleet.directory, strict=strict, like_aurora=like_aurora):
            click.echo(notice, err=True)
    if not locales.encoding_of(locales.AURORA):  # as a comment, which is harmless in an `eval`
        click.echo(f"# warning: in clusters of the AWS API, {locales.FALLBACK}", err=True)
    click.echo(_UNSET + aws.exports(_aws_variables(config)), nl=False)


def _store_options(
    fleet: Path, *, strict: bool | None, like_aurora: bool | None, others: str | None
) -> None:
    """Store the options of a fleet's AWS API. One that is None keeps its value."""
    if strict is not None:
        aws.set_strict(fleet, strict=strict)
    if like_aurora is not None:
        aws.set_like_aurora(fleet, like_aurora=like_aurora)
    if others is not None:
        aws.set_others(fleet, others)


def _check_modes(fleet: Path, *, strict: bool | None, like_aurora: bool | None) -> None:
    """Raise BadUsage if strict mode is to be off while --like-aurora is on."""
    if strict is False and (aws.is_like_aurora(fleet) if like_aurora is None else like_aurora):
        raise BadUsage(
            "--like-aurora includes --strict; turn both off with --no-like-aurora --no-strict"
        )


def _mode_notices(fleet: Path, *, strict: bool | None, like_aurora: bool | None) -> list[str]:
    """Describe the AWS API's strict and like-Aurora modes, if they are on or were just
    turned off.
    """
    if aws.is_like_aurora(fleet):
        return [_LIKE_AURORA]
    notices = [] if like_aurora is None else [_NOT_LIKE_AURORA]
    if aws.is_strict(fleet):
        return [*notices, _STRICT]
    return [*notices, _LENIENT] if notices or strict is not None else []


def _aws_variables(config: cluster.ClusterConfig) -> dict[str, str]:
    """The variables that point AWS's tools at the fleet's AWS API. It is started if necessary."""
    from boreal.operations.aws import serve

    variables = serve(config).environment(config.fleet.region)
    if emulator := aws.others(config.fleet.directory):
        variables = aws.beside(variables, emulator)
    rules = aws_cli_rules.write(config.fleet.directory / aws.NAME, variables)
    users = os.environ.get("AWS_DATA_PATH", "").split(os.pathsep)
    paths = dict.fromkeys(filter(None, (str(rules), str(aws_cli_rules.REFUSING), *users)))
    variables["AWS_DATA_PATH"] = os.pathsep.join(paths)
    return variables | environment.aws_overrides(*aws_cli_rules.DOMAINS)


def with_aws_variables(
    inherited: Mapping[str, str], config: cluster.ClusterConfig
) -> dict[str, str]:
    """Change a program's environment as `boreal aws-env` changes a shell's."""
    competing = environment.COMPETING_AWS_VARIABLES
    kept = {name: value for name, value in inherited.items() if name not in competing}
    return kept | _aws_variables(config)


@click.command("aws-keys")
@click.argument("directory", type=click.Path(path_type=Path, exists=True, file_okay=False))
@click.option(
    "--url", required=True, help="Give the URL at which clients reach the fleet's AWS API."
)
@click.option(
    "--authority",
    required=True,
    type=click.Path(path_type=Path, exists=True, dir_okay=False),
    help="Give the certificate (ca.crt) of the authority that signed the fleet's certificates.",
)
@click.option(
    "--region",
    envvar="BOREAL_REGION",
    default=DEFAULT_REGION,
    show_default=True,
    help="Give the name of the fleet's region. You can also set $BOREAL_REGION.",
)
def aws_keys(directory: Path, url: str, authority: Path, region: str) -> None:
    """Create an AWS access key for a remote fleet, such as one in containers.

    The command writes to DIRECTORY. access-keys.json is for the fleet's processes, and is kept if
    it already exists. aws.env sets the environment variables for the AWS CLI and SDKs when you
    source it in a shell. It refers to the directory aws-cli-rules.

    \b
    Examples:
      boreal aws-keys secrets --url https://db.example.com:7300 --authority ca.crt
    """
    keys = directory / aws.KEYS
    if not keys.exists():
        aws.make_keys(keys)
    variables = aws.environment(url, *aws.first_key(keys), check_region(region))
    variables["AWS_CA_BUNDLE"] = str(authority.absolute())
    variables["AWS_DATA_PATH"] = str(aws_cli_rules.write(directory, variables))
    overrides = environment.aws_overrides_script(*aws_cli_rules.DOMAINS)
    write_atomic(directory / "aws.env", overrides + _UNSET + aws.exports(variables))
