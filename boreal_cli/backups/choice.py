"""Finds the backup that a user means by a name or an id. Pure."""

from __future__ import annotations

import re
from collections.abc import Sequence

from boreal.archive.layout import BACKUPS
from boreal.errors import BadUsage
from boreal.names import FIRST
from boreal.operations.printable import printable
from boreal.operations.restore_windows import covers, time_text, windows_text
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.rpc.generated.replicator_pb2 import Backup, BackupListing

_SHOWN = 20


def named(listing: BackupListing, name: str) -> Backup:
    """The one backup, of a cluster or a snapshot, with this name or id. Raises BadUsage.

    Of a backup whose record is unreadable only the id is known.
    """
    unreadable = re.compile(rf"\b{BACKUPS}/{re.escape(name)}(?![\w-])")
    if name and any(map(unreadable.search, listing.problems)):
        known = (each for each in listing.backups if each.spec.uid == name)
        return next(known, Backup(spec=ClusterSpec(uid=name, name=name)))
    return _only(_matching(listing, listing.backups, name, "backup"), name)


def snapshot(listing: BackupListing, name: str) -> Backup:
    """The one snapshot with this name or id, which must be complete. Raises BadUsage."""
    snapshots = [each for each in listing.backups if each.spec.snapshot]
    return _restorable(_only(_matching(listing, snapshots, name, "snapshot"), name), 0)


def cluster(listing: BackupListing, name: str, unix_us: int) -> Backup:
    """Find the one cluster backup with this name or id that can restore the time `unix_us`, if not
    0.

    The default name is that of the archive's only cluster, or else the first cluster's. Raises
    BadUsage.
    """
    clusters = [each for each in listing.backups if not each.spec.snapshot]
    names = {each.spec.name for each in clusters}
    name = name or (names.pop() if len(names) == 1 else FIRST)
    found = _matching(listing, clusters, name, "backup of a cluster")
    at_that_time = [each for each in found if covers(each.windows, unix_us)]
    if unix_us and not at_that_time:
        raise BadUsage(
            f"{time_text(unix_us)} cannot be restored. The archive has:\n{_table(found)}"
        )
    return _restorable(_only(at_that_time or found, name), unix_us)


def preferring(listing: BackupListing, fleet: str, name: str, *, snapshot: bool) -> BackupListing:
    """Narrow a backup listing to the backups of `fleet`, if one of them is called `name`.

    `snapshot` says whether that must be a snapshot or a cluster. Several fleets can share an
    archive.
    """
    own = [each for each in listing.backups if each.fleet == fleet]
    if any(each.spec.name == name and each.spec.snapshot == snapshot for each in own):
        return BackupListing(url=listing.url, backups=own, problems=listing.problems)
    return listing


def _matching(
    listing: BackupListing, backups: Sequence[Backup], name: str, kind: str
) -> list[Backup]:
    by_id = [each for each in backups if each.spec.uid == name]
    if found := by_id or [each for each in backups if each.spec.name == name]:
        return found
    there = f"It has:\n{_table(listing.backups)}" if listing.backups else "It is empty"
    raise BadUsage(f"the archive {listing.url} has no {kind} {name[:80]!r}. {there}")


def _only(found: Sequence[Backup], name: str) -> Backup:
    if len(found) > 1:
        raise BadUsage(
            f"{len(found)} backups are named {name!r}; give one of these ids instead:\n"
            f"{_table(found)}"
        )
    return found[0]


def _restorable(backup: Backup, unix_us: int) -> Backup:
    if not (unix_us or backup.windows):
        raise BadUsage(
            f"the backup of {printable(backup.spec.name)} has no state to restore: its first base "
            "image is not complete, or objects are missing. `boreal backups verify` checks it"
        )
    return backup


def _table(backups: Sequence[Backup]) -> str:
    def row(backup: Backup) -> str:
        spec, windows = backup.spec, backup.windows
        taken = f" of {time_text(windows[0].to_unix_us)}" if windows else ", incomplete"
        what = f"snapshot{taken}" if spec.snapshot else windows_text(windows)
        return printable(f"  {spec.uid}  {spec.name}  {what}")

    more = [f"  and {len(backups) - _SHOWN} older ones"] if len(backups) > _SHOWN else []
    return "\n".join([*map(row, backups[-_SHOWN:]), *more])
