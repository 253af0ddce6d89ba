"""The verb that changes the master key."""

from __future__ import annotations

from pathlib import Path

import click

from boreal_cli.common import data_dir_option


@click.command("rotate-key")
@data_dir_option
@click.argument("file", type=click.Path(path_type=Path, dir_okay=False))
def rotate_key(data_dir: Path, file: Path) -> None:
    """Replace the fleet's master key by the one in FILE.

    FILE holds 32 random bytes as hex or base64, and must stay where it is. Afterwards volumes,
    snapshots and backups open with that key alone. The storage nodes of a running fleet restart one
    by one. If it is interrupted, run it again. For containers, see docs/encryption.md.
    """
    from boreal.operations.key_rotation import rotate
    from boreal_cli.summary import Terminal

    click.echo(rotate(data_dir, file, Terminal()))
