"""PostgreSQL's WAL format: decodes bytes into records. Pure.

`WalDecoder` decodes a stream, `whole_record` and `record_at` fetch one record, and
`last_record_end` finds the end of a torn WAL. `block_refs` extracts the pages that records
reference, and `effects` lists what a record changes beyond those.
"""

from boreal.engines.postgres.wal.decoder import WalDecoder, last_record_end, record_at, whole_record
from boreal.engines.postgres.wal.effects import (
    DatabaseCopied,
    DatabaseCreated,
    DatabaseDropped,
    Effect,
    RelationCreated,
    RelationDropped,
    RelationTruncated,
    VisibilityCleared,
    effects,
)
from boreal.engines.postgres.wal.record import BlockRef, WalRecord
from boreal.engines.postgres.wal.rmgr import (
    HEAP_INIT_PAGE,
    HEAP_OPERATION_MASK,
    XACT_OPERATION_MASK,
    DbaseInfo,
    Heap2Info,
    HeapInfo,
    RecordFlag,
    Rmgr,
    SmgrInfo,
    XactInfo,
    XlogInfo,
)

__all__ = [
    "HEAP_INIT_PAGE",
    "HEAP_OPERATION_MASK",
    "XACT_OPERATION_MASK",
    "BlockRef",
    "DatabaseCopied",
    "DatabaseCreated",
    "DatabaseDropped",
    "DbaseInfo",
    "Effect",
    "Heap2Info",
    "HeapInfo",
    "RecordFlag",
    "RelationCreated",
    "RelationDropped",
    "RelationTruncated",
    "Rmgr",
    "SmgrInfo",
    "VisibilityCleared",
    "WalDecoder",
    "WalRecord",
    "XactInfo",
    "XlogInfo",
    "effects",
    "last_record_end",
    "record_at",
    "whole_record",
]
