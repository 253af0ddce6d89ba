"""`boreal storage` and its subcommands."""

from __future__ import annotations

import math
import sys
from collections.abc import Callable, Coroutine
from pathlib import Path
from typing import TYPE_CHECKING, Any

import click

from boreal.client.durations import Timeout
from boreal.command_line.given_options import not_empty
from boreal.command_line.groups import ListByDefault
from boreal.errors import BadUsage
from boreal.names import ZONE_NAMES
from boreal.operations.interrupt import on_interrupt
from boreal_cli.common import data_dir_option, place_of

if TYPE_CHECKING:
    from boreal.client.control import Place

_JSON = click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
_GONE = click.option(
    "--gone",
    is_flag=True,
    help="Declare that the node is destroyed and will never return. Three intact copies are "
    "then enough to proceed. If the node does return with its data, reads can be stale.",
)


def _waiting_options(verb: Callable[..., Any]) -> Callable[..., Any]:
    wait = click.option(
        "--wait/--no-wait",
        default=True,
        help="Choose whether to wait until the operation has finished.  [default: wait]",
    )
    timeout = click.option(
        "--timeout",
        "timeout_s",
        type=Timeout(),
        default=math.inf,
        metavar="TIME",
        help="Stop waiting and fail after this long. The operation continues in the background.  "
        "[default: no limit]",
    )
    return wait(timeout(verb))


def _fleet(data_dir: Path) -> Place:
    from boreal.local.cluster import fleet_of

    return place_of(fleet_of(data_dir))


@click.group(cls=ListByDefault)
def storage() -> None:
    """List, add, drain, replace and scrub storage nodes.

    The clusters stay available during these operations. Without a subcommand, this runs
    `boreal storage list`. See `boreal docs storage`.

    \b
    Examples:
      boreal storage
    """


@storage.command("list")
@data_dir_option
@_JSON
def list_(data_dir: Path, as_json: bool) -> None:
    """List the storage nodes, and any transfers of data between them.

    \b
    Examples:
      boreal storage list

    \b
    --json prints one object:
      nodes    for each: name, id, zone, state (active, draining, removed), alive,
               silent_ms, keeps_pages, groups, volumes, unhealthy_volumes,
               used_bytes, free_bytes, total_bytes, blocked, and scrub (running,
               checked_bytes, total_bytes, finished_at, damages)
      changes  for each: clusters, leaving, joining, step (copying, announced,
               joining), copied_bytes, total_bytes, waiting_for
    """
    import asyncio
    import json

    from boreal.client.control import connect
    from boreal.operations.storage import listing
    from boreal_cli.storage import view
    from boreal_cli.table import room, show

    async def ask(place: Place) -> dict[str, Any]:
        async with connect(place) as remote:
            return view.to_json(await listing.fetch(remote, place))

    report = asyncio.run(ask(_fleet(data_dir)))
    if as_json:
        click.echo(json.dumps(report, indent=2))
    else:
        show(view.to_lines(report, room()))


@storage.command()
@data_dir_option
@click.option(
    "--zone",
    type=click.Choice(ZONE_NAMES),
    help="Put the node in this zone.  [default: the zone with the fewest nodes]",
)
def add(data_dir: Path, zone: str | None) -> None:
    """Start another storage node on this machine, and print its name.

    The node is used for new clusters, and receives the data of nodes in its zone that are drained
    or lost. Existing clusters are not rebalanced.

    \b
    Examples:
      boreal storage add --zone a
    """
    import asyncio

    from boreal.operations.storage import changes
    from boreal_cli.summary import Terminal

    place = _fleet(data_dir)
    with on_interrupt(
        lambda: f"interrupted. `boreal status{changes.where(place)}` shows the nodes"
    ):
        click.echo(asyncio.run(changes.add(place, zone or "", Terminal(err=True))).name)


@storage.command()
@data_dir_option
@click.argument("node")
@click.option(
    "--to",
    "target",
    default="",
    metavar="NODE",
    callback=not_empty,
    help="Move the data to this node.  [default: the nodes with the most free space]",
)
@_GONE
@click.option(
    "--cancel",
    is_flag=True,
    help="Cancel the drain and keep the node. Data that has already been moved is not moved back.",
)
@_waiting_options
def drain(
    data_dir: Path, node: str, target: str, gone: bool, cancel: bool, wait: bool, timeout_s: float
) -> None:
    """Move a storage node's data to other nodes in its zone, and remove it from the fleet.

    NODE is the name of the storage node. In a local fleet, the drained node is then stopped and its
    directory is deleted.

    \b
    Examples:
      boreal storage drain sn-1
      boreal storage drain sn-1 --cancel
    """
    import asyncio

    from boreal.operations.storage import changes

    if cancel and (target or gone):
        raise BadUsage("--cancel cannot be combined with --to or --gone")
    place = _fleet(data_dir)
    if cancel:
        was = asyncio.run(changes.cancel(place, node))
        click.echo(f"{node} stays in the fleet" if was else f"{node} was not being drained")
        return
    _drain(place, node, changes.drain(place, node, target=target, gone=gone), wait, timeout_s)


@storage.command()
@data_dir_option
@click.argument("node")
@_GONE
@_waiting_options
def replace(data_dir: Path, node: str, gone: bool, wait: bool, timeout_s: float) -> None:
    """Replace a storage node with a new one on this machine.

    The command starts a new node, and drains the node named NODE to it. If it is interrupted, run
    it again; it does not add a second node.

    \b
    Examples:
      boreal storage replace sn-1
    """
    from boreal.operations.storage import changes
    from boreal_cli.summary import Terminal

    place = _fleet(data_dir)
    _drain(place, node, changes.replace(place, node, Terminal(), gone=gone), wait, timeout_s)


def _drain(
    place: Place, node: str, begin: Coroutine[Any, Any, None], wait: bool, timeout_s: float
) -> None:
    import asyncio

    from boreal.operations.storage import changes
    from boreal_cli.summary import Terminal

    with on_interrupt(lambda: "interrupted. Run the command again to continue"):
        asyncio.run(begin)
    if not wait:
        click.echo(changes.goes_on(place, node))
        return
    with on_interrupt(lambda: f"interrupted, but {changes.goes_on(place, node)}"):
        asyncio.run(changes.await_removed(place, node, Terminal(), timeout_s))


@storage.command()
@data_dir_option
@click.argument("nodes", metavar="[NODE]...", nargs=-1)
@_waiting_options
@_JSON
def scrub(
    data_dir: Path, nodes: tuple[str, ...], wait: bool, timeout_s: float, as_json: bool
) -> None:
    """Check the storage nodes' data now, and repair any damage from other nodes.

    Each NODE is the name of a storage node; without any, all nodes are checked. The command fails
    if damage remains, or if a node was unreachable and could not be checked.

    \b
    Examples:
      boreal storage scrub
      boreal storage scrub sn-1 sn-2 --no-wait

    \b
    --json prints one object:
      sound  whether every node was checked, and no damage remains
      nodes  for each: name, complete, checked_bytes, and damages (volume, kind,
             what, repaired, why_not, found_at)
    """
    import asyncio
    import json

    from boreal.operations.storage import changes
    from boreal_cli.storage import view
    from boreal_cli.storage.scrub import run
    from boreal_cli.table import room, show

    if as_json and not wait:
        raise BadUsage("--json prints the result, so it does not go with --no-wait")
    place = _fleet(data_dir)
    goes_on = f"the scrub goes on; `boreal storage list{changes.where(place)}` shows it"
    with on_interrupt(lambda: f"interrupted, but {goes_on}"):
        report = view.scrub_json(asyncio.run(run(place, nodes, wait=wait, timeout_s=timeout_s)))
    if not wait:
        click.echo(goes_on)
    elif as_json:
        click.echo(json.dumps(report, indent=2))
    else:
        show(view.scrub_lines(report, room()))
    if not report["sound"]:
        sys.exit(1)
