"""The verb `capacity`, which shows or changes a cluster's serverless capacity range."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.client.durations import Duration
from boreal.command_line.capacity_options import parse_instance_capacity
from boreal.command_line.given_options import not_empty
from boreal.errors import BadUsage
from boreal.model.capacity import CapacityRange
from boreal_cli.common import cluster_option, place_of


@click.command()
@cluster_option
@click.argument("value", required=False)
@click.option(
    "--instance",
    metavar="NAME",
    callback=not_empty,
    help="Change only this instance. VALUE is then `serverless`, a fixed number of ACUs, or "
    "`provisioned`, which stops scaling and keeps the instance's size.",
)
@click.option(
    "--pause-after",
    type=Duration(bare_seconds=True),
    metavar="TIME",
    help="Pause the cluster after it has had no connections for this long. This requires a "
    "range as VALUE.  [default: if MIN is 0, the previous value or 5min; otherwise "
    "never]",
)
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def capacity(
    data_dir: Path, value: str | None, instance: str | None, pause_after: int | None, as_json: bool
) -> None:
    """Show or change the capacity range of a cluster's serverless instances.

    The CPU and memory of a serverless instance scale with its load, within this range. VALUE is
    MIN:MAX in Aurora capacity units (ACUs); one ACU is 2 GiB of memory and a quarter of a CPU.
    Without VALUE, the command shows the current capacity.

    Setting a cluster's first range makes all its instances serverless. The value `none` removes the
    range, and fixes the instances at its maximum. Changing the range does not restart any instance.
    See `boreal docs scaling`.

    \b
    Examples:
      boreal capacity 0.5:16
      boreal capacity 0:8 --pause-after 10min
      boreal capacity serverless --instance db-2
    """
    import asyncio
    import json

    from boreal.operations.capacity import set_capacity, set_instance_capacity
    from boreal_cli import capacity as run
    from boreal_cli.table import room, show

    if instance and value is None:
        raise BadUsage("--instance needs a value: serverless, provisioned or a number of ACUs")
    if pause_after is not None and (instance or value is None):
        raise BadUsage("--pause-after goes with the cluster's range, such as 0:16")
    place = place_of(data_dir)
    if instance and value is not None:
        asyncio.run(set_instance_capacity(place, instance, parse_instance_capacity(value)))
    elif value is not None:
        wanted = None if value == "none" else CapacityRange.parse(value)
        asyncio.run(set_capacity(place, wanted, pause_after))
    found = asyncio.run(run.report(place))
    if as_json:
        click.echo(json.dumps(found, indent=2))
    else:
        show(run.to_lines(found, room()))
