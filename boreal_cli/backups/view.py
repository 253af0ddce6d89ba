"""What `boreal backups` prints, for people and for programs."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Final

from boreal.engines import POSTGRES
from boreal.model.sizes import size
from boreal.operations.printable import printable
from boreal.operations.restore_windows import days, ends, local_time, time_text, windows_json
from boreal.rpc.generated.catalog_pb2 import CatalogEntry
from boreal.rpc.generated.replicator_pb2 import Backup, BackupListing
from boreal.system.advice import advice
from boreal_cli.table import Cell, Column, Line, line, table

IN_DATA_DIR: Final = (
    "The archive is in the data directory: it does not survive the loss of that disk.\n"
    "`boreal up --archive URL` keeps backups elsewhere; in containers, BOREAL_ARCHIVE does."
)
_COLUMNS: Final = (
    Column("name"),
    Column("id"),
    Column("kind"),
    Column("engine", spare=3),
    Column("kept", spare=1),
    Column("size", spare=2, right=True),
    Column("restorable from"),
    Column("to"),
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Report:
    """The data of `boreal backups`: an archive's backups, and the fleet's catalog entries
    for them.
    """

    listing: BackupListing
    entries: Sequence[CatalogEntry] = ()
    """The fleet's clusters and snapshots that are backed up; empty if no fleet was asked."""
    key_files: Mapping[str, Path] = field(default_factory=dict)
    """The file of a local fleet's master key, by the key's fingerprint."""

    @property
    def backups(self) -> list[Backup]:
        """The archive's backups, and an empty one for each catalog entry that has not been archived
        yet.
        """
        known = {each.spec.uid for each in self.listing.backups}
        new = (Backup(spec=each.spec) for each in self.entries if each.spec.uid not in known)
        return [*self.listing.backups, *new]

    def entry_of(self, backup: Backup) -> CatalogEntry | None:
        """The catalog entry of a backup's cluster or snapshot, if this fleet is backing that up."""
        return next((each for each in self.entries if each.spec.uid == backup.spec.uid), None)

    def key_for(self, backup: Backup) -> str:
        """The fingerprint of a master key that opens the backup: the fleet's, else the latest."""
        keys = (backup.master_key, *backup.later_master_keys)
        return next((key for key in keys if key in self.key_files), keys[-1])

    def retention_days(self, backup: Backup) -> int:
        """A backup's retention period: the catalog's value, which is newer, or else the
        archive's.
        """
        return (self.entry_of(backup) or backup).spec.backup_retention_days


def to_lines(report: Report, width: int) -> list[Line]:
    """Format a table with a row for each restore window and each gap, then warnings and errors."""
    listing = report.listing
    rows = [row for backup in report.backups for row in _rows(report, backup)]
    none = advice(
        "no backups; `boreal up --archive URL` or `boreal backups retention DAYS` starts them"
    )
    notes = [line(Cell(printable(text), style)) for text, style in _notes(report)]
    return [
        line(Cell("archive ", "dim"), printable(listing.url)),
        line(),
        *(table(_COLUMNS, rows, width) if rows else [line(none)]),
        *([line(), *notes] if notes else []),
    ]


def _rows(report: Report, backup: Backup) -> Iterator[tuple[Cell | str, ...]]:
    spec = backup.spec
    about: tuple[Cell | str, ...] = (
        Cell(printable(spec.name), "bold"),
        printable(spec.uid),
        "snapshot" if spec.snapshot else "dropped" if backup.dropped_unix_ms else "cluster",
        printable(spec.engine or POSTGRES),
        "until deleted" if spec.snapshot else days(report.retention_days(backup)),
        size(backup.size_bytes),
    )
    blank = ("",) * len(about)
    if not backup.windows:
        yield (*about, Cell("nothing yet", "yellow"), "")
    elif spec.snapshot:
        yield (*about, time_text(backup.windows[0].to_unix_us), "")
    else:
        yield (*about, *ends(backup.windows[0]))
        for window in backup.windows[1:]:
            yield (*blank, Cell("gap: not restorable", "bold red"), "")
            yield (*blank, *ends(window))


def _notes(report: Report) -> Iterator[tuple[str, str]]:
    if report.listing.in_data_dir and report.backups:
        yield advice(IN_DATA_DIR), "yellow"
    for key in sorted({report.key_for(each) for each in report.backups} - {""}):
        names = sorted({each.spec.name for each in report.backups if report.key_for(each) == key})
        where = f" ({report.key_files[key]})" if key in report.key_files else ""
        text = (
            f"A restore of {', '.join(names)} needs the master key with the fingerprint {key}"
            f"{where}.\nThe key is not in the archive: keep a copy of it on another machine."
        )
        yield text, "yellow"
    for entry in report.entries:
        if entry.state.backup.error:
            yield f"The backup of {entry.spec.name} fails: {entry.state.backup.error}", "bold red"
    for problem in report.listing.problems:
        yield f"Damaged or missing: {problem}", "bold red"


def to_json(report: Report) -> dict[str, Any]:
    """The report as JSON. A field is null where nothing is known, or there is nothing."""
    return {
        "url": report.listing.url,
        "in_data_dir": report.listing.in_data_dir,
        "backups": [_backup_json(report, each) for each in report.backups],
        "problems": list(report.listing.problems),
    }


def _backup_json(report: Report, backup: Backup) -> dict[str, Any]:
    spec, entry, dropped_ms = backup.spec, report.entry_of(backup), backup.dropped_unix_ms
    return {
        "name": spec.name,
        "id": spec.uid,
        "snapshot": spec.snapshot,
        "engine": spec.engine or POSTGRES,
        "fleet": backup.fleet or None,
        "retention_days": None if spec.snapshot else report.retention_days(backup),
        **windows_json(backup.windows),
        "size_bytes": backup.size_bytes,
        "master_key": report.key_for(backup) or None,
        "dropped_at": local_time(dropped_ms * 1000).isoformat() if dropped_ms else None,
        "lag_bytes": entry.state.backup.lag_bytes if entry else None,
        "error": (entry.state.backup.error or None) if entry else None,
    }
