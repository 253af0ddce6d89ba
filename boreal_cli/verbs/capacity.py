"""The verb about a cluster's capacity."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.client.durations import Duration
from boreal.errors import BadUsage
from boreal.model.capacity import CapacityRange
from boreal_cli.capacity_options import parse_instance_capacity
from boreal_cli.common import cluster_option, not_empty, place_of


@click.command()
@cluster_option
@click.argument("value", required=False)
@click.option(
    "--instance",
    metavar="NAME",
    callback=not_empty,
    help="Change only this instance. VALUE is then serverless, a fixed number of ACUs, or "
    "provisioned, which keeps its size.",
)
@click.option(
    "--pause-after",
    type=Duration(bare_seconds=True),
    metavar="TIME",
    help="With a range: pause once nobody has been connected for so long.  "
    "[default: 5min or as before with a MIN of 0, else never]",
)
@click.option("--json", "as_json", is_flag=True, help="For programs.")
def capacity(
    data_dir: Path, value: str | None, instance: str | None, pause_after: int | None, as_json: bool
) -> None:
    """Show or change the range within which the instances' CPU and memory follow their load.

    VALUE is MIN:MAX in ACUs (2 GiB and a quarter of a CPU each), such as 0.5:16. A cluster's first
    range makes all its instances serverless. `none` removes the range, and they keep the size of
    its maximum. No instance restarts.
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
