"""The schema of a page index's LMDB database: its tables and its header.

The database holds:
- `sizes`, `truncations`, `databases`: relation metadata (storage_node.index.relation_metadata)
- `images`, `files`: where the page images are (storage_node.index.page_images)
- `layers`: end -> begin of each sealed layer; a layer file is valid once it is listed here
- `branch_points`: branch -> the LSN whose pages are pinned for it
- the header, and how far idle materialization and the sweep have come

In an encrypted volume only the images are encrypted. The rest says where something changed, not
what.
"""

from __future__ import annotations

import struct
from pathlib import Path
from typing import Any, NamedTuple

import lmdb

from boreal.observability import logs
from boreal.system.files import sync_directory
from boreal.types import Lsn
from storage_node.index.database import Database
from storage_node.index.image_store import FILES_TABLE
from storage_node.index.page_images import IMAGES_TABLE

FORMAT = 2
"""The number of the stored format. An index of another format is rebuilt from the WAL."""
HEADER = struct.Struct(">IQQQ")
"""The header's layout: format, import LSN, end of the last sealed layer, lowest readable LSN."""
HEADER_KEY = b"meta"
MATERIALIZED_KEY = b"settled"
U64 = struct.Struct(">Q")

_log = logs.Log()


class Tables(NamedTuple):
    """Handles of the LMDB tables."""

    sizes: Any
    truncations: Any
    databases: Any
    images: Any
    layers: Any
    branch_points: Any

    @classmethod
    def of(cls, database: Database) -> Tables:
        """Look up the handles in an index's database. Do not keep them across an `await`."""
        return cls(*map(database.tables.__getitem__, TABLE_NAMES))


TABLE_NAMES = Tables(b"sizes", b"cuts", b"databases", IMAGES_TABLE, b"layers", b"points")
"""The names under which the tables are stored in LMDB."""


def layer_rows(transaction: Any, table: Any) -> list[tuple[Lsn, Lsn]]:
    """The begin and end of each sealed layer, ascending."""
    return [
        (Lsn(U64.unpack(begin)[0]), Lsn(U64.unpack(end)[0]))
        for end, begin in transaction.cursor(table)
    ]


def open_database(path: Path) -> Database | None:
    """Open or durably create the database of the index at `path`; None if it is damaged."""
    for directory in (path.parent, path):  # never the volume's, which a drop may have taken away
        directory.mkdir(exist_ok=True)
        sync_directory(directory.parent)
    try:
        database = Database(path, (*TABLE_NAMES, FILES_TABLE))
    except lmdb.Error as error:
        _log.warning("page index does not open", path=str(path), error=str(error))
        return None
    try:
        sync_directory(path)  # LMDB syncs its file, but not the name
    except OSError:
        database.close()
        raise
    return database
