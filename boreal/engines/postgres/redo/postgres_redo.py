"""PostgreSQL's redo for a storage node: indexes WAL records and applies them to pages."""

from __future__ import annotations

from typing import Final

from boreal.engines.interface import EntryKind, IndexWriter
from boreal.engines.majors import ORIGINAL, Major
from boreal.engines.native_redo import BatchRedo, SegmentAt
from boreal.engines.postgres.pages import visibility
from boreal.engines.postgres.redo import BlockRedo, Step
from boreal.engines.postgres.redo.native import batch_redo
from boreal.engines.postgres.wal import (
    BlockRef,
    DatabaseCopied,
    DatabaseCreated,
    Effect,
    RelationCreated,
    RelationDropped,
    RelationTruncated,
    VisibilityCleared,
    WalRecord,
    effects,
)
from boreal.errors import CorruptWal, RedoFailed
from boreal.types import Fork, PageKey, RelationFork, format_lsn

_KINDS: Final = {
    Step.BASE: EntryKind.BASE,
    Step.CHANGE: EntryKind.CHANGE,
    Step.UNKNOWN: EntryKind.UNKNOWN,
}
_STORED_FORKS: Final = (Fork.MAIN, Fork.VM, Fork.INIT)
"""The forks that storage keeps. The free space map is not WAL-logged, so it comes with the
bundle.
"""


class PostgresRedo:
    """Indexes PostgreSQL's WAL records and applies them to pages
    (`boreal.engines.interface.Redo`).
    """

    def __init__(self, blocks: BlockRedo, major: Major = ORIGINAL) -> None:
        self._blocks, self._major = blocks, major

    def index(self, record: WalRecord, into: IndexWriter) -> None:
        """Index a record under every page that it changes and every fork that it creates, resizes
        or drops.
        """
        for block in record.blocks:
            if block.page.relation.fork is Fork.FSM:
                continue
            kind = _KINDS.get(self._blocks.step(record, block))
            if kind is not None:
                into.add(block.page, record.start, kind)
            into.extend(block.page, record.end)
        for effect in effects(record):
            _index_effect(into, record, effect)

    def apply(self, page: bytearray, key: PageKey, record: WalRecord, kind: EntryKind) -> None:
        """Apply a record, indexed under `key` as `kind`, to `page` in place. Raises RedoFailed if
        it does not fit.
        """
        if kind is EntryKind.MAP_CLEAR:
            for effect in effects(record):
                if isinstance(effect, VisibilityCleared) and effect.page == key:
                    visibility.clear(page, effect.heap_block, effect.bits)
        elif kind is EntryKind.MAP_TRUNCATE:
            for effect in effects(record):
                if isinstance(effect, RelationTruncated):
                    visibility.truncate(page, effect.blocks)
        else:
            try:
                self._blocks.apply(page, record, _block_of(record, key))
            except CorruptWal as error:
                raise RedoFailed(error.message, **error.details) from error

    def clear_map_bits(self, page: bytearray, bits: int) -> None:
        """Clear a heap block's bits on a visibility map page. `bits` is the heap block times four,
        plus the two map bits.
        """
        visibility.clear(page, bits >> 2, bits & 3)

    def batch(self, segment_at: SegmentAt) -> BatchRedo:
        """Return the redo in C, which applies a run of records to a page in one call."""
        return batch_redo(segment_at, major=self._major)


def _block_of(record: WalRecord, page: PageKey) -> BlockRef:
    for block in record.blocks:
        if block.page == page:
            return block
    raise CorruptWal(
        f"the record at {format_lsn(record.start)} does not name {page}, as the index says",
        lsn=record.start,
    )


def _index_effect(into: IndexWriter, record: WalRecord, effect: Effect) -> None:
    match effect:
        case VisibilityCleared(page=page):
            into.add(page, record.start, EntryKind.MAP_CLEAR)
        case RelationCreated(relation=fork):
            if fork.fork is not Fork.FSM:
                into.create(fork, record.end)
        case RelationTruncated():
            _index_truncation(into, record, effect)
        case RelationDropped(tablespace=tablespace, database=database, relation=relation):
            for stored in _STORED_FORKS:
                into.drop(RelationFork(tablespace, database, relation, stored), record.end)
        case DatabaseCreated():
            pass  # its relations follow
        case DatabaseCopied():
            source = (effect.source_tablespace, effect.source_database)
            into.copy_database(source, effect.tablespace, effect.database, record.end)
        case _:
            for tablespace in effect.tablespaces:
                into.drop_database(tablespace, effect.database, record.end)


def _index_truncation(into: IndexWriter, record: WalRecord, effect: RelationTruncated) -> None:
    """Index a truncation of the main fork, and of the visibility map to match (smgr_redo,
    storage.c).
    """
    if Fork.MAIN in effect.forks:
        into.truncate(effect.relation, record.end, effect.blocks)
    if Fork.VM not in effect.forks:
        return
    map_fork = effect.relation._replace(fork=Fork.VM)
    if effect.blocks % visibility.HEAP_BLOCKS_PER_PAGE:
        page = PageKey(map_fork, visibility.map_block(effect.blocks))
        into.add(page, record.start, EntryKind.MAP_TRUNCATE)
    into.truncate(map_fork, record.end, visibility.truncated_blocks(effect.blocks))
