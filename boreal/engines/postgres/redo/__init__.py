"""A reimplementation of PostgreSQL's redo, one block reference at a time. No I/O.

`BlockRedo.step` classifies each block reference when its record is indexed. Materialization later
calls `apply` for each record in a page's redo chain.
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Protocol

from boreal.engines.postgres.wal import BlockRef, WalRecord


class Step(Enum):
    """What a record does to one page that it references."""

    BASE = auto()
    """The whole page is in the record; whatever was there before does not matter."""
    CHANGE = auto()
    """Redo needs the previous page."""
    NOTHING = auto()
    """The page stays as it is."""
    UNKNOWN = auto()
    """Redo is impossible: the page is refused until its next base."""


class BlockRedo(Protocol):
    """Redo of a single block reference."""

    def step(self, record: WalRecord, block: BlockRef) -> Step:
        """Classify what `record` does to `block`.

        Raises IngestStopped for a record that a Boreal writer must not produce: indexing past it
        could yield wrong pages.
        """

    def apply(self, page: bytearray, record: WalRecord, block: BlockRef) -> None:
        """Change `page` (8 KiB) in place from before `record` to after it.

        Called only where `step` said BASE (then `page` may hold anything) or CHANGE.
        """
