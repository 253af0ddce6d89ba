"""`boreal blue-green` and its subcommands."""

from __future__ import annotations

import json
import math
from pathlib import Path
from typing import TYPE_CHECKING

import click

from boreal.client.durations import Timeout
from boreal.model.capacity import CapacityRange
from boreal_cli.capacity_options import capacity_option
from boreal_cli.common import ListByDefault, cluster_option, data_dir_option, not_empty, place_of
from boreal_cli.table import room, show

if TYPE_CHECKING:
    from boreal.rpc.generated.catalog_pb2 import CatalogEntry

_JSON = click.option("--json", "as_json", is_flag=True, help="For programs, as `list` has it.")


@click.group("blue-green", cls=ListByDefault)
def blue_green() -> None:
    """Try a change on a copy of a cluster, and then let the copy take the cluster's place.

    The cluster is blue. Its copy, green, follows it by replication, and may have a newer version,
    other settings or another capacity. `boreal blue-green` is short for `boreal blue-green list`.
    """


@blue_green.command("list")
@data_dir_option
@click.option("--json", "as_json", is_flag=True, help="For programs; see below.")
def list_(data_dir: Path, as_json: bool) -> None:
    """List the deployments.

    \b
    --json prints a list, with for each:
      id, blue, green, status (as AWS names it), step, error, lag_bytes, problem,
      comparison (its progress), not_compared (by the last switchover)
    """
    import asyncio

    from boreal_cli import blue_green as deployments

    found = asyncio.run(deployments.find(place_of(data_dir)))
    if as_json:
        click.echo(json.dumps([deployments.to_json(each) for each in found], indent=2))
    elif found:
        show(deployments.to_lines(found, room()))
    else:
        click.echo("none; `boreal blue-green create` makes one")


@blue_green.command()
@cluster_option
@click.option(
    "--green", metavar="NAME", callback=not_empty, help="Green's name.  [default: BLUE-green]"
)
@click.option(
    "--to",
    default="",
    metavar="BUILD",
    callback=not_empty,
    help="Green's version, such as 18, or another one that `boreal engines` lists.  [default: "
    "blue's]",
)
@click.option(
    "--setting",
    "settings",
    multiple=True,
    metavar="NAME=VALUE",
    help="A server setting of green, besides those that it inherits.",
)
@capacity_option(default="as blue")
@_JSON
def create(
    *,
    data_dir: Path,
    green: str | None,
    to: str,
    settings: tuple[str, ...],
    capacity: CapacityRange | None,
    as_json: bool,
) -> None:
    """Clone a cluster as green, upgrade that, and have it follow.

    It is refused, with the reason, if replication would miss some of the cluster's changes.
    """
    import asyncio

    from boreal_cli import blue_green as deployments
    from boreal_cli.summary import Terminal

    options = deployments.Green(name=green, to=to, settings=settings, capacity=capacity)
    with deployments.explaining_interrupts():
        entry = asyncio.run(deployments.create(place_of(data_dir), options, Terminal(err=as_json)))
    name = entry.spec.blue_green.green.name
    text = f"{name} follows {entry.spec.name}. `boreal blue-green switchover` lets it take over"
    _report(entry, text, as_json=as_json)


@blue_green.command()
@cluster_option
@click.option(
    "--timeout",
    "timeout_s",
    type=Timeout(),
    help="Give up, with blue as it was, if it takes longer. The comparison of the tables does "
    "not count.  [default: 5min]",
)
@_JSON
def switchover(data_dir: Path, timeout_s: float | None, as_json: bool) -> None:
    """Give green's data, version, settings and sizes to blue, which keeps its endpoints.

    First every table is compared, while writes go on. Then writes stall for some seconds, and all
    sessions end. Green gets blue's former state.
    """
    import asyncio

    from boreal_cli import blue_green as deployments
    from boreal_cli.summary import Terminal

    whole_s = min(math.ceil(timeout_s or 0), 2**32 - 1)
    with deployments.explaining_interrupts():
        entry = asyncio.run(
            deployments.switch_over(place_of(data_dir), whole_s, Terminal(err=as_json))
        )
    name = entry.spec.blue_green.green.name
    text = (
        f"{entry.spec.name} runs {entry.state.engine_version}. {name} has its former state; "
        f"`boreal drop {name}` deletes that"
    )
    _report(entry, text, as_json=as_json)


@blue_green.command()
@cluster_option
@click.option("--with-green", is_flag=True, help="Delete the green cluster and its data, too.")
def delete(data_dir: Path, with_green: bool) -> None:
    """End a deployment. Green stays as a cluster of its own, and takes writes.

    This also cancels a switchover that is still comparing the tables.
    """
    import asyncio

    from boreal_cli import blue_green as deployments

    asyncio.run(deployments.delete(place_of(data_dir), with_green=with_green))
    click.echo("the deployment is deleted")


def _report(entry: CatalogEntry, text: str, *, as_json: bool) -> None:
    from boreal_cli.blue_green import to_json

    click.echo(json.dumps(to_json(entry), indent=2) if as_json else text)
