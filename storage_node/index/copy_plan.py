"""The stored plan for copying a volume's pages from peers.

Its file exists from before the first page is copied until the copy is complete.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from google_crc32c import value

from boreal.errors import CorruptData
from boreal.system.files import sync_directory
from boreal.types import Lsn, VolumeId
from storage_node.disk import write_durably

_FILE: Final = "copy.plan"
_FORMAT: Final = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class CopyPlan:
    """The plan of which page versions a rebuild copies from peers. It never changes, so the copying
    can continue from any peer.
    """

    lsn: Lsn
    """The lowest LSN that will be readable once the pages are copied from the peers. The WAL is
    indexed from there on.
    """
    pins: Mapping[VolumeId, Lsn]
    """The LSNs that branches and readers have pinned on the peers, by the name of the pin."""
    base: tuple[VolumeId, Lsn, bool] | None
    """The fields of the volume's `storage_node.log.state_file.Base`, if it has a base volume."""
    size_bytes: int
    """The total size of the volume's pages as of `lsn`."""
    holder: str
    """The name under which this node pins pages on the peers while it copies them."""

    @property
    def points(self) -> list[Lsn]:
        """The LSNs whose pages are copied, ascending. Pins after `lsn` are materialized from
        WAL.
        """
        return [*sorted({lsn for lsn in self.pins.values() if lsn < self.lsn}), self.lsn]


def is_being_copied(directory: Path) -> bool:
    """Whether the copying of pages from peers into `directory`, a volume's `pages/`, is
    unfinished.
    """
    return (directory / _FILE).exists()


def write_plan(directory: Path, plan: CopyPlan) -> None:
    """Durably store the plan for copying a volume's pages from peers."""
    directory.mkdir(exist_ok=True)
    sync_directory(directory.parent)
    body = json.dumps({"format": _FORMAT, "plan": asdict(plan)}).encode()
    write_durably(directory / _FILE, b"%08x %s" % (value(body), body))


def read_plan(directory: Path) -> CopyPlan | None:
    """Read the plan for copying a volume's pages from peers; None unless such a copy is unfinished.

    Raises CorruptData if it is damaged, or a later release wrote it.
    """
    path = directory / _FILE
    try:
        crc, _, body = path.read_bytes().partition(b" ")
    except FileNotFoundError:
        return None
    if crc != b"%08x" % value(body):
        raise CorruptData(f"{path} does not match its checksum")
    content = json.loads(body)
    if content["format"] != _FORMAT:
        raise CorruptData(f"{path} has format {content['format']}, which a later release wrote")
    fields = content["plan"]
    return CopyPlan(**fields | {"base": fields["base"] and tuple(fields["base"])})


def remove_plan(directory: Path) -> None:
    """Durably delete the plan for copying a volume's pages, which marks the copy as complete."""
    (directory / _FILE).unlink()
    sync_directory(directory)
