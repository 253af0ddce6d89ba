"""Carries out `boreal backups`: lists, verifies and deletes backups, and sets their retention."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Final

from boreal.client.control import Place, connect, of_control_plane
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.errors import BadUsage, CorruptData, NotNow, UnknownOutcome
from boreal.local.cluster import ClusterConfig
from boreal.model.plurals import counted
from boreal.model.sizes import size
from boreal.operations.printable import printable
from boreal.operations.restore_windows import days
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.replicator_pb2 import Backup, Verification
from boreal.system.advice import advice
from boreal_cli.backups import choice
from boreal_cli.backups.archives import fingerprint, is_in_data_dir, opened
from boreal_cli.backups.progress import progress_bar
from boreal_cli.backups.view import IN_DATA_DIR, Report

_LAST_UPLOAD_S: Final = 20.0
_POLL_S: Final = 0.2


async def report(place: Place | None, url: str) -> Report:
    """Collect the data that `boreal backups` shows for the archive at `url`, by default the
    fleet's.
    """
    async with opened(place, url, None) as backups:
        listing, entries = await backups.listing(), await backups.entries()
    if not isinstance(place, ClusterConfig):
        return Report(listing=listing, entries=entries)
    listing.in_data_dir = is_in_data_dir(listing.url, place)
    keys = {each.master_key for each in listing.backups} - {""}
    at_hand = (
        {fingerprint(place.fleet.master_key_file): place.fleet.master_key_file} if keys else {}
    )
    return Report(listing=listing, entries=entries, key_files=at_hand)


async def find(place: Place | None, url: str, name: str) -> Backup:
    """Find the backup with this name or id. Raises BadUsage."""
    async with opened(place, url, None) as backups:
        return choice.named(await backups.listing(), name)


async def delete(place: Place | None, url: str, backup: Backup) -> None:
    """Delete a backup. Raises BadUsage if the fleet still writes it."""
    timeout = LoadAwareTimeout(_LAST_UPLOAD_S)
    async with opened(place, url, None) as backups:
        while True:
            try:
                return await backups.delete(backup.spec.uid)
            except NotNow:  # its cluster has just been dropped
                if timeout.is_over():
                    raise
            await asyncio.sleep(_POLL_S)


async def verify(place: Place | None, url: str, name: str, key_file: Path | None) -> str:
    """Check one backup, or all, and print each problem. Return a summary, or raise CorruptData."""
    last, problems = Verification(), 0
    async with opened(place, url, key_file) as backups:
        listing = await backups.listing()
        uid = choice.named(listing, name).spec.uid if name else ""
        if not (listing.backups or listing.problems):
            raise BadUsage(f"the archive {listing.url} has no backups to verify")
        with progress_bar(in_bytes=False) as show:
            async for last in backups.verify(uid):
                show("objects", last.objects, last.total_objects)
                problems += len(last.problems)
                for problem in last.problems:
                    print(printable(problem))  # noqa: T201 - the bar redirects only sys.stdout
    checked = f"{last.objects:,} objects ({size(last.size_bytes)})"
    if not last.done:
        raise UnknownOutcome(f"the check ended after {checked}; run it again")
    if problems:
        raise CorruptData(f"{counted(problems, 'problem')} in {checked}")
    return f"{checked} checked: all are intact"


async def set_retention(place: Place, count: int) -> list[str]:
    """Change a cluster's retention period; return what to tell the user."""

    def change(spec: ClusterSpec) -> None:
        spec.backup_retention_days = count

    async with connect(place) as control:
        name = (await of_control_plane(control.catalog.update(place.name, change), place)).spec.name
    if not count:
        return [f"{name} is no longer backed up; `boreal backups` shows what the archive still has"]
    local = isinstance(place, ClusterConfig) and not place.fleet.archive_url
    return [
        f"{name} is backed up, with a retention period of {days(count)}",
        *([advice(IN_DATA_DIR)] if local else []),
    ]
