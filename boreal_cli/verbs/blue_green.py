"""`boreal blue-green` and its subcommands."""

from __future__ import annotations

import json
import math
from pathlib import Path
from typing import TYPE_CHECKING

import click

from boreal.client.durations import Timeout
from boreal.command_line.capacity_options import capacity_option
from boreal.command_line.given_options import not_empty
from boreal.command_line.groups import ListByDefault
from boreal.model.capacity import CapacityRange
from boreal.system.advice import advice
from boreal_cli.common import agrees, cluster_option, data_dir_option, place_of, restart_option
from boreal_cli.table import room, show

if TYPE_CHECKING:
    from boreal.rpc.generated.catalog_pb2 import CatalogEntry

_JSON = click.option(
    "--json",
    "as_json",
    is_flag=True,
    help="Print the deployment as JSON, with the fields of `boreal blue-green list`.",
)


@click.group("blue-green", cls=ListByDefault)
def blue_green() -> None:
    """Test a change on a replicated copy of a cluster, then switch over to the copy.

    The existing cluster is called blue. Its copy, green, is kept current by replication, and can
    have a newer version, different settings or a different capacity. Without a subcommand, this
    runs `boreal blue-green list`. See `boreal docs blue-green`.

    \b
    Examples:
      boreal blue-green
    """


@blue_green.command("list")
@data_dir_option
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def list_(data_dir: Path, as_json: bool) -> None:
    """List the blue/green deployments with their status and replication lag.

    \b
    Examples:
      boreal blue-green list

    \b
    --json prints a list with one object for each deployment:
      id, blue, green, status (as AWS names it), step, error, lag_bytes, problem,
      comparison (the progress of the table comparison), not_compared (what the
      last switchover did not compare)
    """
    import asyncio

    from boreal_cli import blue_green as deployments

    found = asyncio.run(deployments.find(place_of(data_dir)))
    if as_json:
        click.echo(json.dumps([deployments.to_json(each) for each in found], indent=2))
    elif found:
        show(deployments.to_lines(found, room()))
    else:
        click.echo(advice("none; `boreal blue-green create` makes one"))


@blue_green.command()
@cluster_option
@click.option(
    "--green",
    metavar="NAME",
    callback=not_empty,
    help="Give the green cluster this name.  [default: blue's name followed by -green]",
)
@click.option(
    "--to",
    default="",
    metavar="BUILD",
    callback=not_empty,
    help="Upgrade green to this version, such as 18, or to a build that `boreal engines` "
    "lists.  [default: blue's version]",
)
@click.option(
    "--setting",
    "settings",
    multiple=True,
    metavar="NAME=VALUE",
    help="Change a server setting on green, which inherits the others from blue. You can "
    "repeat this option.",
)
@capacity_option(default="blue's range")
@restart_option
@_JSON
def create(
    *,
    data_dir: Path,
    green: str | None,
    to: str,
    settings: tuple[str, ...],
    capacity: CapacityRange | None,
    yes: bool,
    as_json: bool,
) -> None:
    """Create a green copy of a cluster and start replicating to it.

    The command clones the cluster, and upgrades the clone if you pass --to. If replication would
    miss some of the cluster's changes, it refuses and gives the reason. It first turns on logical
    replication or the binlog, as Aurora requires, and asks before it restarts the cluster for that.

    \b
    Examples:
      boreal blue-green create --to 18 --setting work_mem=16MB
    """
    import asyncio

    from boreal_cli import blue_green as deployments
    from boreal_cli.summary import Terminal

    place, terminal = place_of(data_dir), Terminal(err=as_json)
    options = deployments.Green(name=green, to=to, settings=settings, capacity=capacity)
    with deployments.explaining_interrupts():
        entry = asyncio.run(
            deployments.create(place, options, lambda x: yes or agrees(x), terminal)
        )
    name = entry.spec.blue_green.green.name
    text = advice(
        f"{name} follows {entry.spec.name}. `boreal blue-green switchover` lets it take over"
    )
    _report(entry, text, as_json=as_json)


@blue_green.command()
@cluster_option
@click.option(
    "--timeout",
    "timeout_s",
    type=Timeout(),
    help="Cancel the switchover and leave blue unchanged if it takes longer than this. The "
    "time for the first comparison of the tables is not counted.  [default: 5min]",
)
@_JSON
def switchover(data_dir: Path, timeout_s: float | None, as_json: bool) -> None:
    """Switch a cluster over to its green copy.

    First, every table is compared while writes continue. Then all sessions are closed and writes
    stall for some seconds. Blue keeps its name and endpoints, and takes over green's data, version,
    settings and instance sizes. Green receives blue's former state, and is read-only.

    \b
    Examples:
      boreal blue-green switchover --timeout 2min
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
@click.option(
    "--with-green",
    is_flag=True,
    help="Also delete the green cluster and its data. After a switchover this is refused; use "
    "`boreal drop` instead.",
)
def delete(data_dir: Path, with_green: bool) -> None:
    """End a blue/green deployment, and keep green as an independent cluster.

    Before a switchover, green becomes writable, unless blue is itself set to be read-only. After a
    switchover, green holds blue's former state and stays read-only.

    This command also cancels a switchover that is still comparing the tables.

    \b
    Examples:
      boreal blue-green delete
      boreal blue-green delete --with-green
    """
    import asyncio

    from boreal_cli import blue_green as deployments

    asyncio.run(deployments.delete(place_of(data_dir), with_green=with_green))
    click.echo("the deployment is deleted")


def _report(entry: CatalogEntry, text: str, *, as_json: bool) -> None:
    from boreal_cli.blue_green import to_json

    click.echo(json.dumps(to_json(entry), indent=2) if as_json else text)
