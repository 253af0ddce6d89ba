"""The verb that rebuilds the control plane's state."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.command_line.backup_options import ArchiveUrl, master_key_option
from boreal_cli.common import data_dir_option, place_of


@click.command()
@data_dir_option
@click.option(
    "--force",
    is_flag=True,
    help="Recover even if storage nodes that are unreachable may have a newer copy of the catalog.",
)
@click.option(
    "--archive",
    type=ArchiveUrl(),
    help="Also add the secrets, IAM records and parameter groups of a lost fleet from the "
    "archive at this URL or directory.",
)
@master_key_option
@click.option(
    "--fleet",
    metavar="ID",
    default="",
    help="If the archive is shared by several fleets, use the records of the fleet with this id.",
)
def recover(
    data_dir: Path, force: bool, archive: str | None, master_key: Path | None, fleet: str
) -> None:
    """Rebuild a missing, damaged or outdated catalog from the storage nodes.

    The catalog is the control plane's record of the fleet's clusters, instances and snapshots. The
    command deletes nothing, and does not change a catalog that is intact. It starts a local fleet
    that is down.

    If the directory of the fleet's AWS API is lost, the secrets and IAM records are also recovered,
    from the archive. See `boreal docs durability`.

    \b
    Examples:
      boreal recover
      boreal recover --archive s3://my-bucket/boreal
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
