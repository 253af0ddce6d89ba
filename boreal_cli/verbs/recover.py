"""The verb that rebuilds the control plane's state."""

from __future__ import annotations

from pathlib import Path

import click

from boreal_cli.common import data_dir_option, place_of


@click.command()
@data_dir_option
@click.option(
    "--force", is_flag=True, help="Also if storage nodes that are away may have a newer copy."
)
def recover(data_dir: Path, force: bool) -> None:
    """Rebuild a missing, damaged or older catalog from the storage nodes.

    It deletes nothing, and leaves a sound catalog as it is. A local fleet is started if it is down.
    """
    from boreal_cli.recovery import recover_fleet

    recover_fleet(place_of(data_dir), click.echo, force=force)
