"""`boreal backups` and its subcommands."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.command_line.backup_options import ArchiveUrl, RetentionDays, master_key_option
from boreal.command_line.groups import ListByDefault
from boreal.errors import BadUsage
from boreal_cli.common import agrees, cluster_option, data_dir_option, place_if_any, place_of

_ARCHIVE = click.option(
    "--archive",
    "url",
    type=ArchiveUrl(),
    help="Use the archive at this URL or directory, with your own credentials. No fleet is "
    "needed.  [default: the fleet's archive]",
)


@click.group(cls=ListByDefault)
def backups() -> None:
    """List, verify and delete backups, and set their retention period.

    Backups are stored in the archive, which is an object store or a directory. Without a
    subcommand, this runs `boreal backups list`. See `boreal docs backups`.

    \b
    Examples:
      boreal backups
    """


@backups.command("list")
@data_dir_option
@_ARCHIVE
@click.option("--json", "as_json", is_flag=True, help="Print the result as JSON.")
def list_(data_dir: Path, url: str | None, as_json: bool) -> None:
    """List the backups and snapshots in the archive.

    For each backup, the list shows the periods that can be restored and any gaps between them.

    \b
    Examples:
      boreal backups list
      boreal backups list --archive s3://my-bucket/boreal --json

    \b
    --json prints one object:
      url, in_data_dir  the archive, and whether it is in the data directory
      backups           for each: name, id, snapshot, engine, fleet, retention_days,
                        windows and gaps (from, to), size_bytes, master_key (a
                        fingerprint), dropped_at, lag_bytes, error
      problems          objects that are missing, and records that cannot be read
    """
    import asyncio
    import json

    from boreal_cli.backups import manage, view
    from boreal_cli.table import room, show

    place = place_if_any(data_dir) if url else place_of(data_dir)
    report = asyncio.run(manage.report(place, url or ""))
    if as_json:
        click.echo(json.dumps(view.to_json(report), indent=2))
    else:
        show(view.to_lines(report, room()))


@backups.command()
@data_dir_option
@click.argument("name", required=False)
@_ARCHIVE
@master_key_option
def verify(data_dir: Path, name: str | None, url: str | None, master_key: Path | None) -> None:
    """Read every object of the backups and check that it is intact.

    NAME is the name or id of one backup; without it, all backups are checked. The command reports
    each damaged or missing object, and fails if it finds any.

    \b
    Examples:
      boreal backups verify
      boreal backups verify main --archive s3://my-bucket/boreal
    """
    import asyncio

    from boreal_cli.backups import manage

    place = place_if_any(data_dir) if url else place_of(data_dir)
    click.echo(asyncio.run(manage.verify(place, url or "", name or "", master_key)))


@backups.command()
@data_dir_option
@click.argument("name")
@_ARCHIVE
@click.option("--yes", is_flag=True, help="Do not ask for confirmation.")
@click.option(
    "--force",
    is_flag=True,
    help="Delete the backup even if the fleet that wrote it appears to be running. This "
    "requires --archive.",
)
def delete(data_dir: Path, name: str, url: str | None, yes: bool, force: bool) -> None:
    """Delete a backup or a snapshot from the archive.

    NAME is its name or id, as `boreal backups list` shows it. The command asks for confirmation. It
    refuses to delete a backup that the fleet is still writing or restoring.

    \b
    Examples:
      boreal backups delete staging
    """
    import asyncio

    from boreal.local.cluster import ClusterConfig
    from boreal.local.replicator import url_of
    from boreal.operations.printable import printable
    from boreal.operations.restore_windows import windows_text
    from boreal_cli.backups import archives, manage

    place = place_if_any(data_dir) if url else place_of(data_dir)
    if force and not url:
        raise BadUsage("--force needs --archive URL")
    if not force and isinstance(place, ClusterConfig) and url == url_of(place):
        url = None  # the fleet knows which backups it still writes
    backup = asyncio.run(manage.find(place, url or "", name))
    what = printable(f"the backup of {backup.spec.name} (id {backup.spec.uid})")
    if not yes and not agrees(f"Delete {what}, which restores {windows_text(backup.windows)}?"):
        raise BadUsage("nothing was deleted; answer y, or say --yes in a script")
    if force and url:
        asyncio.run(archives.Direct(url).delete(backup.spec.uid, force=True))
    else:
        asyncio.run(manage.delete(place, url or "", backup))
    click.echo(f"deleted {what}")


@backups.command()
@cluster_option
@click.argument("days", type=RetentionDays())
def retention(data_dir: Path, days: int) -> None:
    """Set a cluster's backup retention period.

    DAYS is how many days back the cluster can be restored, from 1 to 35. A value of 0 stops backing
    up the cluster.

    \b
    Examples:
      boreal backups retention 7
      boreal backups retention 0 --cluster staging
    """
    import asyncio

    from boreal_cli.backups import manage

    for line in asyncio.run(manage.set_retention(place_of(data_dir), days)):
        click.echo(line)
