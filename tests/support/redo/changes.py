"""Records that a real workload logged, with the pages they met: to be tried on others."""

from __future__ import annotations

from collections.abc import Callable
from typing import NamedTuple

from boreal.engines.postgres.redo.dispatch import RmgrRedo
from boreal.engines.postgres.wal import BlockRef, Rmgr, WalRecord


class Change(NamedTuple):
    """A record, a block of it, and the page before."""

    before: bytes
    record: WalRecord
    block: BlockRef

    def apply(self) -> bytearray:
        """The page after."""
        after = bytearray(self.before)
        RmgrRedo().apply(after, self.record, self.block)
        return after

    def with_data(self, data: bytes) -> Change:
        """The same, but the block's data."""
        return self._replace(block=self.block._replace(data=data))

    def with_main_data(self, main_data: bytes) -> Change:
        """The same, but the record's main data."""
        return self._replace(record=self.record._replace(main_data=main_data))


class Collecting(RmgrRedo):
    """Keeps a resource manager's last change of each kind of record and block.

    One to a page that was there is preferred to one that makes its page.
    """

    def __init__(
        self, rmgr: Rmgr, kind_of: Callable[[WalRecord], int] = lambda record: record.info
    ) -> None:
        super().__init__()
        self._rmgr = rmgr
        self._kind_of = kind_of
        self.changes: dict[tuple[int, int], Change] = {}

    def apply(self, page: bytearray, record: WalRecord, block: BlockRef) -> None:
        """See `BlockRedo.apply`."""
        if record.rmgr is self._rmgr:
            kind = (self._kind_of(record), block.id)
            if not block.will_init or kind not in self.changes:
                self.changes[kind] = Change(bytes(page), record, block)
        super().apply(page, record, block)
