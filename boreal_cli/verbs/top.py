"""The verb that shows Performance Insights."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.client.durations import Duration
from boreal.names import FIRST
from boreal_cli.common import data_dir_option, not_empty, place_of

BY = ("sql", "sql-text", "wait", "user", "host", "database", "application", "session-type")
"""The keys of `boreal.client.insights.DIMENSIONS`, which other verbs need not import."""
_LONGEST_WINDOW_S = 731 * 86400


@click.command()
@data_dir_option
@click.option(
    "--cluster",
    default="",
    metavar="NAME",
    callback=not_empty,
    help="Its DBClusterIdentifier.  [default: the first one]",
)
@click.option(
    "--instance",
    default="",
    metavar="NAME",
    callback=not_empty,
    help="Such as db-2.  [default: the writer, also after a failover]",
)
@click.option(
    "--by",
    type=click.Choice(BY),
    default="sql",
    show_default=True,
    help="What to rank. `sql` is without literals, `sql-text` with them.",
)
@click.option(
    "--window",
    "window_s",
    type=Duration(bare_seconds=True),
    default=60,
    help="How far to look back, such as 15min or 7d.  [default: 1min]",
)
@click.option(
    "--limit", type=click.IntRange(1, 25), default=10, show_default=True, help="Rows in the table."
)
@click.option("--enable", is_flag=True, help="Switch Performance Insights on if it is off.")
@click.option("--once", is_flag=True, help="Print once and exit, as without a terminal.")
@click.option("--json", "as_json", is_flag=True, help="Print one object, for programs.")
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

    Load is the mean number of active sessions, from Performance Insights. With --control it needs
    the variables of that cluster's aws.env.

    \b
    --json prints one object:
      cluster, instance, resource_id, engine, writer, enabled
      load       the mean over the sampled time; null without samples
      period_s, times, points
                 the load in each period, which ends at that Unix time
      waits      for each wait event, the largest first: name, load, points
      by, top    for each row, the largest first: id, label, load, waits,
                 calls_per_s, latency_ms, rows_per_call
      limited    whether a setting of the server prevents those three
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
