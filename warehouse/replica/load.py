"""The first copy of a table."""

from __future__ import annotations

from typing import Final

import pyarrow as pa
from duckdb import DuckDBPyConnection

from warehouse.replica import rows
from warehouse.replica.catalog import StoredTable
from warehouse.replica.errors import translated

_ROW_GROUP_ROWS: Final = 122_880
_INSERT_BYTES: Final = 32 << 20
_COMMIT_ROWS: Final = 4 * _ROW_GROUP_ROWS


class Load:
    """Appends batches to a hidden table, in transactions of a few whole row groups.

    DuckDB writes those once, and not through its WAL; it would compress a partial one again with
    the next. A single transaction would hold back checkpoints. The caller commits the last one.
    """

    def __init__(self, connection: DuckDBPyConnection, stored: StoredTable) -> None:
        self.stored = stored
        self._connection = connection
        self._batches: list[pa.RecordBatch] = []
        self._buffered_bytes = 0
        self._uncommitted_rows = 0
        connection.begin()

    def add(self, batch: pa.RecordBatch) -> None:
        """A value that does not fit may fail a later call."""
        while batch.num_rows:
            part = batch.slice(0, _COMMIT_ROWS - self._uncommitted_rows)
            batch = batch.slice(part.num_rows)
            self._batches.append(part)
            self._buffered_bytes += part.nbytes
            self._uncommitted_rows += part.num_rows
            if self._uncommitted_rows == _COMMIT_ROWS:
                self._commit()
            elif self._buffered_bytes >= _INSERT_BYTES:
                self.flush()

    def flush(self) -> None:
        """Insert what is buffered."""
        if self._batches:
            with translated(self.stored.table.id):
                self.stored = rows.append(self._connection, self.stored, self._batches)
        self._batches = []
        self._buffered_bytes = 0

    def _commit(self) -> None:
        self.flush()
        with translated():
            self._connection.commit()
            self._connection.begin()
        self._uncommitted_rows = 0
