"""The verb that changes the master key."""

from __future__ import annotations

from pathlib import Path

import click

from boreal_cli.common import data_dir_option


@click.command("rotate-key")
@data_dir_option
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
def rotate_key(data_dir: Path, file: Path) -> None:
    """Replace the fleet's master encryption key.

    FILE contains the new key, 32 random bytes as hex or base64, and must remain at that path.
    Afterwards, only the new key is needed to decrypt the fleet's volumes, snapshots and backups.

    If the fleet is running, its storage nodes are restarted one at a time. If the command is
    interrupted, run it again. For containers, see `boreal docs keys`.

    \b
    Examples:
      openssl rand -hex 32 > new.key && boreal rotate-key new.key
    """
    from boreal.operations.key_rotation import rotate
    from boreal_cli.summary import Terminal

    click.echo(rotate(data_dir, file, Terminal()))
