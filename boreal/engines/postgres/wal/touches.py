"""TEMPORARY: the old names of `block_refs`; delete this file once nothing imports it."""

from boreal.engines.interface import SCANNED_PAGE as NAMED
from boreal.engines.interface import EntryKind
from boreal.engines.interface import ScanBatch as Scanned
from boreal.engines.postgres.wal.block_refs import BlockRefDecoder as TouchDecoder

BUILDS = EntryKind.BASE

__all__ = ["BUILDS", "NAMED", "Scanned", "TouchDecoder"]
