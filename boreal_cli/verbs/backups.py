"""`boreal backups` and its subcommands."""

from __future__ import annotations

from pathlib import Path

import click

from boreal.errors import BadUsage
from boreal_cli.backup_options import ArchiveUrl, RetentionDays, master_key_option
from boreal_cli.common import (
    ListByDefault,
    agrees,
    cluster_option,
    data_dir_option,
    place_if_any,
    place_of,
)

_ARCHIVE = click.option(
    "--archive",
    "url",
    type=ArchiveUrl(),
    help="Read this archive, with your own credentials; no fleet is needed.  "
    "[default: the fleet's]",
)


@click.group(cls=ListByDefault)
def backups() -> None:
    """List what can be restored from the archive; verify or delete backups, set their retention.

    `boreal backups [--archive URL] [--json]` is short for `boreal backups list`.
    """


@backups.command("list")
@data_dir_option
@_ARCHIVE
@click.option("--json", "as_json", is_flag=True, help="For programs; see below.")
def list_(data_dir: Path, url: str | None, as_json: bool) -> None:
    """List the backups of clusters, with their restore windows and gaps, and the snapshots.

    \b
    --json prints one object:
      url, in_data_dir  the archive, and whether it is lost with the fleet's disk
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
    """Read and check every object of all backups, or of the one with this name or id.

    Names each object that is damaged or missing, and fails if there is any.
    """
    import asyncio

    from boreal_cli.backups import manage

    place = place_if_any(data_dir) if url else place_of(data_dir)
    click.echo(asyncio.run(manage.verify(place, url or "", name or "", master_key)))


@backups.command()
@data_dir_option
@click.argument("name")
@_ARCHIVE
@click.option("--yes", is_flag=True, help="Do not ask; for scripts.")
@click.option("--force", is_flag=True, help="With --archive: even if its fleet seems to run.")
def delete(data_dir: Path, name: str, url: str | None, yes: bool, force: bool) -> None:
    """Delete the backup or the archived snapshot with this name or id. Asks first."""
    import asyncio

    from boreal.local.cluster import ClusterConfig
    from boreal.local.replicator import url_of
    from boreal.operations.printable import printable
    from boreal_cli.backups import archives, manage
    from boreal_cli.backups.windows import windows_text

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
    """Set how many days back a cluster's backup reaches: 1 to 35, or 0 to stop backing it up."""
    import asyncio

    from boreal_cli.backups import manage

    for line in asyncio.run(manage.set_retention(place_of(data_dir), days)):
        click.echo(line)
