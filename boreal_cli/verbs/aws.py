"""The verbs `aws-env` and `aws-keys`, which set up AWS's tools for a fleet."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.local import aws, aws_cli_rules, cluster
from boreal.model.regions import DEFAULT_REGION, check_region
from boreal.system import environment
from boreal.system.files import write_atomic
from boreal_cli.common import data_dir_option


@click.command("aws-env")
@data_dir_option
@click.option(
    "--like-aurora/--no-like-aurora",
    default=None,
    help="Choose whether the fleet's new clusters refuse what Aurora refuses, or only log it. "
    "Existing clusters keep their setting.  [default: the previous value, initially --like-aurora]",
)
@click.option(
    "--others",
    metavar="URL",
    help="Send calls for the AWS services that Boreal does not implement to the emulator at "
    "this URL, such as moto or LocalStack. The emulator also receives copies of IAM "
    "roles, and SNS messages for SQS queues. This applies until you pass --others ''.",
)
def aws_env(data_dir: Path, like_aurora: bool | None, others: str | None) -> None:
    """Print the environment variables that point the AWS CLI and SDKs at Boreal.

    The first call starts Boreal's AWS API, and from then on `boreal up` starts it too. The same
    variables work for linked fleets on this machine: select one with the AWS CLI's --region option.
    See `boreal docs aws`.

    \b
    Examples:
      eval "$(boreal aws-env)"
      eval "$(boreal aws-env --others http://127.0.0.1:5000)"
    """
    import asyncio

    from boreal.local.command_lines import control_plane_runs
    from boreal.operations.aws import serve
    from boreal.operations.clusters import check_running
    from boreal.operations.like_aurora import set_for_new_clusters
    from boreal.operations.program_environment import api_variables, overrides

    others = others and aws.check_others(others)
    config = cluster.load(data_dir)
    check_running(config)
    serve(config)
    for each in (config, *aws.linked(config.fleet.directory).values()):
        if like_aurora is not None and control_plane_runs(each):
            asyncio.run(set_for_new_clusters(each, asked=like_aurora))
        if others is not None and aws.port_of(each.fleet.directory):
            aws.set_others(each.fleet.directory, others)
    with overrides(api=api_variables(config)) as changes:
        click.echo(_commands(changes), nl=False)


def _commands(changes: environment.Overrides) -> str:
    """Format the changes to an environment as commands for a shell."""
    removed = " ".join(name for name, value in changes.items() if value is None)
    given = {name: value for name, value in changes.items() if value is not None}
    # The semicolon ends the command in `eval $(boreal aws-env)`, which joins the lines.
    return f"unset {removed};\n{aws.exports(given)}"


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
    script = environment.aws_overrides_script(*aws_cli_rules.DOMAINS)
    script += _commands({**dict.fromkeys(environment.COMPETING_AWS_VARIABLES), **variables})
    write_atomic(directory / "aws.env", script)
