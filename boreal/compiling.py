"""TEMPORARY: the old entry points, until every loader uses `boreal.libraries`."""

from __future__ import annotations

import sys
from dataclasses import dataclass
from pathlib import Path

from boreal import libraries

PREPARED = Path(sys.prefix) / "lib" / "boreal"


@dataclass(frozen=True, slots=True, kw_only=True)
class Library:
    """A library of the wheel."""

    name: str
    what: str
    sources: tuple[Path, ...]
    headers: tuple[Path, ...]
    include: Path | None = None

    def build(self, into: Path) -> Path:  # noqa: ARG002
        """The built library."""
        return libraries.path(self.name.replace("lab-disk", "boreal_disk_faults"))


def compiler() -> list[str]:
    """See tests.support.compiler."""
    return ["cc"]
