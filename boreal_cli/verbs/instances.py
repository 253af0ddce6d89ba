"""The verbs that add and remove readers, fail over, and wait until instances serve."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.client.durations import Timeout
from boreal.command_line.capacity_options import parse_instance_capacity
from boreal.command_line.given_options import not_empty
from boreal.names import DEFAULT_TIER, LAST_TIER, MAX_INSTANCES
from boreal_cli.common import cluster_option, place_of


@click.command()
@cluster_option
@click.option(
    "--tier",
    type=click.IntRange(0, LAST_TIER),
    default=DEFAULT_TIER,
    show_default=True,
    help="Set the reader's failover priority. When the writer fails, a reader with the lowest "
    "tier is promoted.",
)
@click.option(
    "--capacity",
    metavar="VALUE",
    help="Set the reader's size: `serverless`, a fixed number of ACUs, or `provisioned` for "
    "no limit.  [default: serverless if the cluster has a capacity range, otherwise "
    "provisioned]",
)
def add_reader(data_dir: Path, tier: int, capacity: str | None) -> None:
    """Add a reader instance to a cluster.

    The command returns when the reader accepts queries. See `boreal docs readers`.

    \b
    Examples:
      boreal add-reader
      boreal add-reader --tier 0 --capacity 8
    """
    from boreal.operations.instances import add_reader as run
    from boreal_cli.summary import Terminal

    wanted = None if capacity is None else parse_instance_capacity(capacity)
    click.echo(run(place_of(data_dir), tier, Terminal(), wanted))


@click.command()
@cluster_option
@click.argument("name")
def remove_reader(data_dir: Path, name: str) -> None:
    """Stop a reader instance and remove it from its cluster.

    NAME is the reader's name, as `boreal status` shows it. To remove the writer, run `boreal
    failover` first.

    \b
    Examples:
      boreal remove-reader db-2
    """
    import asyncio

    from boreal.operations.instances import remove_reader as run
    from boreal_cli.summary import Terminal

    asyncio.run(run(place_of(data_dir), name, Terminal()))


@click.command()
@cluster_option
@click.option(
    "--target",
    default="",
    metavar="NAME",
    callback=not_empty,
    help="Promote this instance.",
)
def failover(data_dir: Path, target: str) -> None:
    """Promote a reader to be the writer, without losing any commit.

    The command returns when the new writer accepts connections. Without --target, it promotes the
    reader with the lowest tier, and among those the one that has replayed the most WAL. See
    `boreal docs failover`.

    The usual endpoints hide most of a failover from clients. To see how your application would fare
    on Aurora, use `boreal rehearse`.

    \b
    Examples:
      boreal failover
      boreal failover --target db-2
    """
    import asyncio

    from boreal.operations.instances import fail_over

    done = asyncio.run(fail_over(place_of(data_dir), target))
    click.echo(
        f"{done.writer} is the writer, epoch {done.epoch}; it took {done.took_ms / 1000:.2f} s"
    )


@click.command()
@cluster_option
@click.option(
    "--readers",
    type=click.IntRange(0, MAX_INSTANCES - 1),
    default=0,
    show_default=True,
    help="Also wait until this many readers accept connections.",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=Timeout(),
    help="Fail after this long. Give a duration such as 5min, or a number of seconds.  "
    "[default: 180 seconds, or longer on a busy machine]",
)
def wait(data_dir: Path, readers: int, timeout_s: float | None) -> None:
    """Wait until a cluster accepts connections.

    The command waits for the writer, or for a reader if the cluster is in a secondary region. It
    shows the last error after a few seconds. It fails if the timeout expires, and earlier if the
    cluster is down or stopped, has too few instances, or has one that keeps failing to start.

    \b
    Examples:
      boreal wait --readers 2 --timeout 5min
    """
    import asyncio

    from boreal_cli.wait import await_served

    click.echo(asyncio.run(await_served(place_of(data_dir), readers, timeout_s)))
