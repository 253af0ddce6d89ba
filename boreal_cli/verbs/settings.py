"""The verb for the database server's settings."""

from __future__ import annotations

from pathlib import Path

import click

from boreal_cli.common import agree_to_slot_loss, cluster_option, place_of
from boreal_cli.table import room, show


@click.command()
@cluster_option
@click.argument("changes", nargs=-1, metavar="[NAME=VALUE]...")
@click.option(
    "--reset",
    multiple=True,
    metavar="NAME",
    help="Reset this setting to its default. You can repeat this option.",
)
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
@click.option("--yes", is_flag=True, help="Drop logical replication slots without asking.")
def settings(
    data_dir: Path, changes: tuple[str, ...], reset: tuple[str, ...], as_json: bool, yes: bool
) -> None:
    """List or change the database server's settings on all instances of a cluster.

    Each NAME=VALUE changes one setting. The command then lists all the settings that have been
    changed for the cluster.

    Most changes take effect immediately. For the others, the list names the instances that need a
    restart. To keep the downtime short, restart the readers, run `boreal failover`, and then
    restart the former writer. See `boreal docs settings`.

    \b
    Examples:
      boreal settings work_mem=64MB
      boreal settings --reset work_mem
    """
    import asyncio

    from boreal.operations.logical_slots import dropped_by_settings
    from boreal.operations.settings import change_typed
    from boreal_cli.settings import to_json, to_lines

    if not yes:
        slots = asyncio.run(dropped_by_settings(place_of(data_dir), changes, reset))
        agree_to_slot_loss("Turning logical replication off", slots)
    found = asyncio.run(change_typed(place_of(data_dir), changes, reset))
    if as_json:
        import json

        click.echo(json.dumps(to_json(found), indent=2))
    elif found:
        show(to_lines(found, room()))
    else:
        click.echo(
            "no setting was changed; `show all` (MySQL: `show variables`) lists the current values"
        )
