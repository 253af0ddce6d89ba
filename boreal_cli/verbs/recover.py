"""The verb that rebuilds the control plane's state."""

from __future__ import annotations

from pathlib import Path

import click

from boreal_cli.backup_options import ArchiveUrl, master_key_option
from boreal_cli.common import data_dir_option, place_of


@click.command()
@data_dir_option
@click.option(
    "--force", is_flag=True, help="Also if storage nodes that are away may have a newer copy."
)
@click.option(
    "--archive",
    type=ArchiveUrl(),
    help="Add a lost fleet's secrets, IAM records and parameter groups from its archive.",
)
@master_key_option
@click.option(
    "--fleet", metavar="ID", default="", help="Which fleet's, if the archive has several."
)
def recover(
    data_dir: Path, force: bool, archive: str | None, master_key: Path | None, fleet: str
) -> None:
    """Rebuild a missing, damaged or older catalog from the storage nodes.

    It deletes nothing, and leaves a sound catalog as it is. A local fleet is started if it is down.
    If its AWS API has lost its directory, the secrets and IAM records come back from the archive.
    """
    from boreal_cli.aws_recovery import adopt
    from boreal_cli.backups.archives import access_to
    from boreal_cli.recovery import recover_fleet

    if (master_key or fleet) and not archive:
        raise click.UsageError("--master-key and --fleet need --archive")
    access = access_to(archive, master_key) if archive else None
    recover_fleet(place_of(data_dir), click.echo, force=force)
    if access is not None:
        adopt(place_of(data_dir), access, fleet, click.echo)
