"""The verb for the database server's settings."""

from __future__ import annotations

from pathlib import Path

import click

from boreal_cli.common import cluster_option, place_of
from boreal_cli.table import room, show


@click.command()
@cluster_option
@click.argument("changes", nargs=-1, metavar="[NAME=VALUE]...")
@click.option("--reset", multiple=True, metavar="NAME", help="Back to the default.")
@click.option("--json", "as_json", is_flag=True, help="For programs.")
def settings(
    data_dir: Path, changes: tuple[str, ...], reset: tuple[str, ...], as_json: bool
) -> None:
    """Change the server's settings on every instance, and list those that were changed.

    Most take effect at once. Of the others it is said which instances have to be restarted: the
    readers first, then `boreal failover`, then the former writer.
    """
    import asyncio

    from boreal.operations.settings import change_typed
    from boreal_cli.settings import to_json, to_lines

    found = asyncio.run(change_typed(place_of(data_dir), changes, reset))
    if as_json:
        import json

        click.echo(json.dumps(to_json(found), indent=2))
    elif found:
        show(to_lines(found, room()))
    else:
        click.echo("none was changed; `show all` (MySQL: `show variables`) lists what is in force")
