"""The verb that shows Performance Insights."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.client.durations import Duration
from boreal.command_line.given_options import not_empty
from boreal.names import FIRST
from boreal_cli.common import data_dir_option, place_of

BY = ("sql", "sql-text", "wait", "user", "host", "database", "application", "session-type")
"""The values of `--by`. They repeat the keys of `boreal.client.insights.DIMENSIONS`, so that other
verbs need not import that module.
"""
_LONGEST_WINDOW_S = 731 * 86400


@click.command()
@data_dir_option
@click.option(
    "--cluster",
    default="",
    metavar="NAME",
    callback=not_empty,
    help="Show the cluster with this DBClusterIdentifier.  [default: main, the first cluster]",
)
@click.option(
    "--instance",
    default="",
    metavar="NAME",
    callback=not_empty,
    help="Show this instance, such as db-2.  [default: the current writer, even after a failover]",
)
@click.option(
    "--by",
    type=click.Choice(BY),
    default="sql",
    show_default=True,
    help="Group the load by this dimension. `sql` groups statements that differ only in their "
    "literals, and `sql-text` keeps them apart.",
)
@click.option(
    "--window",
    "window_s",
    type=Duration(bare_seconds=True),
    default=60,
    help="Show the load in this most recent period, such as 15min or 7d.  [default: 1min]",
)
@click.option(
    "--limit",
    type=click.IntRange(1, 25),
    default=10,
    show_default=True,
    help="Show at most this many rows.",
)
@click.option("--enable", is_flag=True, help="Turn Performance Insights on if it is off.")
@click.option(
    "--once",
    is_flag=True,
    help="Print the report once and exit. This is the default if the output is not a terminal.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the report once, as JSON.")
def top(
    data_dir: Path,
    *,
    cluster: str,
    instance: str,
    by: str,
    window_s: int,
    limit: int,
    enable: bool,
    once: bool,
    as_json: bool,
) -> None:
    """Show the database load by wait event, and the statements that cause it.

    The load is the average number of active sessions, as Performance Insights measures it. With
    --control, first set the environment variables from that fleet's aws.env. See
    `boreal docs monitoring`.

    \b
    Examples:
      boreal top --enable
      boreal top --by user --window 15min --once

    \b
    --json prints one object:
      cluster, instance, resource_id, engine, writer, enabled
      load       the mean over the sampled time; null without samples
      period_s, times, points
                 the load in each period, which ends at that Unix time
      waits      for each wait event, the largest first: name, load, points
      by, top    for each row, the largest first: id, label, load, waits,
                 calls_per_s, latency_ms, rows_per_call
      limited    whether a server setting makes the last three unavailable
    A point is null where nothing was sampled.
    """
    from boreal_cli.top import Choice, run

    place = place_of(data_dir)
    choice = Choice(
        cluster=cluster or place.name or FIRST,
        instance=instance,
        by=by,
        window_s=min(window_s or _LONGEST_WINDOW_S, _LONGEST_WINDOW_S),
        limit=limit,
    )
    run(place, choice, enable=enable, once=once, as_json=as_json)
