"""The verbs about instances: readers come and go, the writer's role moves, clients are served."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.client.durations import Timeout
from boreal.names import DEFAULT_TIER, LAST_TIER, MAX_INSTANCES
from boreal_cli.capacity_options import parse_instance_capacity
from boreal_cli.common import cluster_option, not_empty, place_of


@click.command()
@cluster_option
@click.option(
    "--tier",
    type=click.IntRange(0, LAST_TIER),
    default=DEFAULT_TIER,
    show_default=True,
    help="Who takes over when the writer fails: 0 before 1, and so on.",
)
@click.option(
    "--capacity",
    metavar="VALUE",
    help="serverless, a fixed number of ACUs, or provisioned, which is unlimited.  "
    "[default: serverless if the cluster has a capacity range, else provisioned]",
)
def add_reader(data_dir: Path, tier: int, capacity: str | None) -> None:
    """Add an instance; return when it can be read from."""
    from boreal.operations.instances import add_reader as run
    from boreal_cli.summary import Terminal

    wanted = None if capacity is None else parse_instance_capacity(capacity)
    click.echo(run(place_of(data_dir), tier, Terminal(), wanted))


@click.command()
@cluster_option
@click.argument("name")
def remove_reader(data_dir: Path, name: str) -> None:
    """Stop an instance that is not the writer, for good."""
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
    help="The instance that is to be the writer.",
)
def failover(data_dir: Path, target: str) -> None:
    """Make another instance the writer, losing nothing; return when it serves.

    Without --target it is the reader of the lowest tier, and of those the one furthest ahead.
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
    help="Wait for so many readers, too.",
)
@click.option(
    "--timeout",
    "timeout_s",
    type=Timeout(),
    help="5min, or a number of seconds.  [default: 180, and longer on a busy machine]",
)
def wait(data_dir: Path, readers: int, timeout_s: float | None) -> None:
    """Return when SQL is served: a writer takes clients, or a secondary's reader does."""
    import asyncio

    from boreal_cli.wait import await_served

    click.echo(asyncio.run(await_served(place_of(data_dir), readers, timeout_s)))
