"""Dispatches a block reference to its full-page image or to its resource manager's redo.

After-images are not needed. Earlier releases added one to each GIN and SP-GiST record, and those
are still applied, because existing indexes list such records as bases. For all other records an
after-image is only a consistency check, as in PostgreSQL, and is ignored.
"""

from __future__ import annotations

import struct
from collections.abc import Callable
from typing import Final, NamedTuple

from boreal.engines.majors import ORIGINAL, Major
from boreal.engines.postgres.pages.layout import is_zero
from boreal.engines.postgres.redo import Step, brin, btree, generic, gin, gist, native, seq, spgist
from boreal.engines.postgres.redo import hash as hash_index
from boreal.engines.postgres.redo.items import RedoMismatch
from boreal.engines.postgres.wal import BlockRef, Rmgr, WalRecord, XlogInfo
from boreal.errors import CorruptWal, IngestStopped
from boreal.types import PAGE_BYTES, Fork, format_lsn

_LSN = struct.Struct("<II")
_WITH_AFTER_IMAGES: Final = frozenset((Rmgr.GIN, Rmgr.SPGIST))
"""The resource managers for which redo restores a record's image of the page after the change, if
the record has one.
"""
_MISMATCH_ERRORS: Final = (RedoMismatch, struct.error, LookupError, ValueError)
"""The exceptions raised when a record does not fit its page."""


def _c_only(_page: bytearray, record: WalRecord, _block: BlockRef) -> None:
    """Raise RedoMismatch: the Python fallback for a resource manager whose redo is entirely in
    C.
    """
    raise RedoMismatch(f"there is no {record.rmgr.name} record {record.info:#04x}")


class _Manager(NamedTuple):
    """The functions that redo the records of one resource manager."""

    apply: Callable[[bytearray, WalRecord, BlockRef], object] = _c_only
    changes: Callable[[WalRecord, BlockRef], bool] | None = None
    """A predicate for whether a record changes a block, as opposed to only locking it."""
    after_image: Callable[[bytearray, WalRecord, BlockRef], object] | None = None
    """A function for what PostgreSQL's redo still does to a page after restoring it from an
    image.
    """


def _heap_changes(_record: WalRecord, block: BlockRef) -> bool:
    """Whether a heap record's redo changes the block, which is so for all but a cleared map page.

    From 18.6, a record that clears visibility bits also registers the map's page. `effects` clears
    them in either form, and the page keeps its LSN. Only VISIBLE, which sets bits, has the map as
    block 0.
    """
    return block.id == 0 or block.page.relation.fork is not Fork.VM


_MANAGERS: Final[dict[Rmgr, _Manager]] = {
    Rmgr.HEAP2: _Manager(changes=_heap_changes),
    Rmgr.HEAP: _Manager(changes=_heap_changes),
    Rmgr.BTREE: _Manager(btree.apply),
    Rmgr.HASH: _Manager(hash_index.apply, changes=hash_index.changes),
    Rmgr.GIN: _Manager(gin.apply),
    Rmgr.GIST: _Manager(gist.apply, after_image=gist.after_image),
    Rmgr.SPGIST: _Manager(spgist.apply),
    Rmgr.SEQ: _Manager(seq.apply),
    Rmgr.BRIN: _Manager(brin.apply),
    Rmgr.GENERIC: _Manager(generic.apply),
}


class RmgrRedo:
    """A `BlockRedo` that restores a block from its full-page image or calls its resource manager's
    redo.
    """

    def __init__(self, major: Major = ORIGINAL) -> None:
        self._major = major

    def step(self, record: WalRecord, block: BlockRef) -> Step:
        """Classify what `record` does to `block`. Raises IngestStopped for a record whose redo
        Boreal does not implement.
        """
        if block.apply_image:
            # A compressed one is only met if a superuser turned wal_compression on.
            return Step.UNKNOWN if block.compressed else Step.BASE
        if _has_after_image(record, block):
            return Step.BASE
        manager = _MANAGERS.get(record.rmgr)
        if manager is None:
            return _step_without_redo(record, block)
        if block.will_init:
            return Step.BASE
        changes = manager.changes is None or manager.changes(record, block)
        if not self._major.stamps_idle_squeeze and hash_index.is_idle_squeeze(record, block):
            changes = False
        return Step.CHANGE if changes else Step.NOTHING

    def apply(self, page: bytearray, record: WalRecord, block: BlockRef) -> None:
        """Apply `record` to `page` in place, and set the page's LSN.

        Raises CorruptWal where the record does not fit the page; `page` is then of no use.
        """
        if block.apply_image or _has_after_image(record, block):
            _restore(page, record, block)
        else:
            _redo(page, record, block, self._major)
        if len(page) != PAGE_BYTES:
            raise _mismatch(record, block, f"the page got {len(page)} bytes long")


def _step_without_redo(record: WalRecord, block: BlockRef) -> Step:
    """Classify a block reference that has no image, and whose resource manager has no redo in
    Boreal.

    An FPI_FOR_HINT record changes nothing. Raises IngestStopped for any other record.
    """
    if record.rmgr == Rmgr.XLOG and record.info == XlogInfo.FPI_FOR_HINT:
        # Nothing but hint bits: the writer leaves the image out when it is not needed.
        return Step.NOTHING
    raise IngestStopped(
        f"the {record.rmgr.name} record {record.info:#04x} at {format_lsn(record.start)} names "
        f"{block.page}, which such a record does not do",
        lsn=record.start,
    )


def _has_after_image(record: WalRecord, block: BlockRef) -> bool:
    """Whether the record has an image of the page as it is after the change, to be applied as it
    is.
    """
    return record.rmgr in _WITH_AFTER_IMAGES and block.has_image and not block.compressed


def _restore(page: bytearray, record: WalRecord, block: BlockRef) -> None:
    """Restore a page from the record's full-page image, and set its LSN.

    An all-zero page gets no LSN (PageIsNew in XLogReadBufferForRedoExtended, xlogutils.c).
    """
    page[:] = block.restore_image()
    if is_zero(page):
        return
    _LSN.pack_into(page, 0, record.end >> 32, record.end & 0xFFFFFFFF)
    manager = _MANAGERS.get(record.rmgr)
    if manager is not None and manager.after_image is not None:
        manager.after_image(page, record, block)


def _redo(page: bytearray, record: WalRecord, block: BlockRef, major: Major) -> None:
    manager = _MANAGERS.get(record.rmgr)
    if manager is None:
        raise _mismatch(record, block, "such a record does not change pages")
    outcome = native.Outcome.UNSUPPORTED
    if record.rmgr in native.RMGRS:
        outcome, why = native.redo(page, record, block, major)
        if outcome is native.Outcome.MISMATCH:
            raise _mismatch(record, block, why)
    if outcome is native.Outcome.UNSUPPORTED:
        try:
            manager.apply(page, record, block)
        except _MISMATCH_ERRORS as error:
            raise _mismatch(record, block, str(error)) from error
    if outcome is not native.Outcome.UNCHANGED:
        _LSN.pack_into(page, 0, record.end >> 32, record.end & 0xFFFFFFFF)


def _mismatch(record: WalRecord, block: BlockRef, why: str) -> CorruptWal:
    return CorruptWal(
        f"the {record.rmgr.name} record {record.info:#04x} at {format_lsn(record.start)} does not "
        f"fit its block {block.id}, {block.page}: {why}",
        lsn=record.start,
    )
