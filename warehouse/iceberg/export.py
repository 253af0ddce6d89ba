"""One pass over a stream's tables that makes the store match the staging database."""

from __future__ import annotations

import math
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import contextmanager
from typing import Final

from duckdb import DuckDBPyConnection

from boreal.errors import CorruptData, Internal, NewerFormat
from boreal.observability import logs
from warehouse.iceberg import journal, layout
from warehouse.iceberg.journal import Backlog, Export, Scope
from warehouse.iceberg.parquet import Unrepresentable
from warehouse.iceberg.rewrite import now_ms, rewrite
from warehouse.iceberg.staged_rows import StagedRows
from warehouse.iceberg.store import NotOurs, TableStore
from warehouse.iceberg.table import IcebergTable
from warehouse.model import Position, TableId
from warehouse.replica import catalog
from warehouse.replica.catalog import StoredTable
from warehouse.replica.errors import OutOfMemory
from warehouse.replica.target import DuckDbTarget

_log = logs.Log()

Describe = Callable[[Mapping[str, str]], tuple[Position, Collection[tuple[str, str]]] | None]
"""A function that decodes `Target.state` into the source position and the (schema, name) of every
table that is synced or being copied. It returns None while those are not known.
"""

_NOT_WRITABLE: Final = (NotOurs, NewerFormat)
_OF_ONE_TABLE: Final = (Unrepresentable, CorruptData, Internal, *_NOT_WRITABLE)
_TOO_WIDE: Final = (
    "its rows are too large to be sorted in the export's memory. Exclude it in the data filter"
)


class Exporter:
    """Writes the changed tables of the staging database to Iceberg. Use it from one thread.

    The Iceberg commit comes before its record in the journal. After a crash between the two, the
    record names another snapshot than the current one, and the table is rewritten whole.
    """

    def __init__(
        self,
        staging: DuckDbTarget,
        store: TableStore,
        database: str,
        describe: Describe,
        *,
        retention_s: int,
        file_bytes: int,
        on_progress: Callable[[], None],
    ) -> None:
        self.failed: Mapping[TableId, str] = {}
        """The error of each table that cannot be exported.

        The mapping is replaced, never mutated.
        """
        self._staging = staging
        self._store = store
        self._database = database
        self._describe = describe
        self._retention_s = retention_s
        self._file_bytes = file_bytes
        self._on_progress = on_progress
        self._expiry_ms: dict[str, float] = {}
        """The Unix time of the next snapshot expiry, by table directory.

        An entry is absent if a commit may have been interrupted.
        """
        self._reading: DuckDBPyConnection | None = None

    def export(self, *, only_copied: bool = False) -> None:
        """Write every staged table that has changed to Iceberg, all as of one source position.

        With `only_copied`, write only the tables that were newly copied from the source. Raises
        BorealError.
        """
        with self._writing() as connection:
            journal.condense(connection)
        if self._store.claim():
            self._expiry_ms.clear()  # somebody may have emptied it
        too_wide: set[TableId] = set()
        while not self._try_export(too_wide, only_copied=only_copied):
            _log.info("the export starts again, without a table that does not fit its memory")

    def interrupt(self) -> None:
        """Interrupt the export's running query, if any. Any thread may call this."""
        if reading := self._reading:
            reading.interrupt()

    def _try_export(self, too_wide: set[TableId], *, only_copied: bool) -> bool:
        """Try the export to Iceberg in one read transaction, and return whether it finished.

        A table that does not fit in memory ends the transaction. It is added to `too_wide`, and the
        result is False.
        """
        with self._staging.connection() as reading:
            self._reading = reading
            reading.begin()
            source = self._describe(catalog.read_state(reading))
            return not source or self._export_all(reading, *source, too_wide, only_copied)

    def _export_all(
        self,
        reading: DuckDBPyConnection,
        position: Position,
        names: Collection[tuple[str, str]],
        too_wide: set[TableId],
        only_copied: bool,
    ) -> bool:
        tables = {key: x for key, x in catalog.read_tables(reading).items() if x.is_published}
        backlogs = journal.backlogs(reading)
        summary = {
            "boreal.source-history": position.history,
            "boreal.source-offset": str(position.offset),
        }
        self.failed = {key: reason for key, reason in self.failed.items() if key in tables}
        for key in backlogs.keys() - tables.keys():
            with self._writing() as connection:
                journal.forget(connection, key, backlogs[key])
        for key, stored in tables.items():
            backlog = backlogs.get(key)
            is_copied = backlog and backlog.scope is Scope.PUBLISHED
            if key in too_wide or (only_copied and not is_copied):
                continue
            try:
                self._export(reading, stored, backlog, summary)
            except _NOT_WRITABLE as error:
                self._set_failure(key, error.message)
            except _OF_ONE_TABLE as error:
                self._withdraw(stored, error.message)
            except OutOfMemory:
                self._withdraw(stored, _TOO_WIDE)
                too_wide.add(key)
                return False
            else:
                self._set_failure(key, "")
        if not only_copied:
            published = {self._directory(x.table.schema, x.table.name) for x in tables.values()}
            at_source = {self._directory(*name) for name in names}
            for directory in journal.exported_directories(reading) - published:
                self._retire(directory, keep=directory in at_source)
        return True

    def _export(
        self,
        reading: DuckDBPyConnection,
        stored: StoredTable,
        backlog: Backlog | None,
        summary: Mapping[str, str],
    ) -> None:
        directory = self._directory(stored.table.schema, stored.table.name)
        if not (backlog or self._needs_cleaning(directory)):
            return
        target = self._open(directory, clean=not backlog or directory not in self._expiry_ms)
        if not (last := journal.read_export(reading, directory)):
            with self._writing() as connection:  # so that a crash leaves no unknown directory
                journal.write_export(connection, directory, last := Export())
        is_valid = (last.snapshot_id, last.staged_name) == (target.snapshot_id, stored.name)
        if backlog or not is_valid:
            base = last if is_valid and backlog and backlog.scope is Scope.KEYS else None
            with self._staging.connection() as scratch:
                rows = StagedRows(reading, scratch, stored)
                export = rewrite(target, rows, base, summary, self._file_bytes)
            with self._writing() as connection:
                journal.write_export(connection, directory, export)
                if backlog:
                    journal.forget(connection, stored.table.id, backlog)
            self._on_progress()
        self._expiry_ms[directory] = target.next_expiry_ms or math.inf

    def _withdraw(self, stored: StoredTable, reason: str) -> None:
        """Fail a table and delete it from the store.

        Readers see no status of Boreal's, and would take its last snapshot for the present rows.
        """
        self._retire(self._directory(stored.table.schema, stored.table.name), keep=False)
        self._set_failure(stored.table.id, reason)

    def _retire(self, directory: str, *, keep: bool) -> None:
        """Delete an Iceberg table that is not being exported, or with `keep` only clean it up.

        A table that is being copied keeps its last snapshot. One that has failed does not.
        """
        try:
            if not keep:
                self._open(directory, clean=False).remove()
            elif self._needs_cleaning(directory):
                target = self._open(directory, clean=True)
                self._expiry_ms[directory] = target.next_expiry_ms or math.inf
        except _OF_ONE_TABLE as error:
            _log.warning("an Iceberg table is left as it is", table=directory, why=error.message)
            if keep:
                self._expiry_ms[directory] = math.inf
        if not keep:
            with self._writing() as connection:
                journal.write_export(connection, directory, None)

    def _open(self, directory: str, *, clean: bool) -> IcebergTable:
        self._expiry_ms.pop(directory, None)
        target = IcebergTable(self._store, directory, self._retention_s)
        if clean:
            target.clean(now_ms())
        return target

    def _needs_cleaning(self, directory: str) -> bool:
        return self._expiry_ms.get(directory, 0) <= now_ms()

    def _set_failure(self, table: TableId, reason: str) -> None:
        if reason != self.failed.get(table, ""):
            _log.info("export state", table=table, failed=bool(reason), why=reason)
            self.failed = {key: x for key, x in {**self.failed, table: reason}.items() if x}

    def _directory(self, schema: str, name: str) -> str:
        return layout.table_directory(self._database, schema, name)

    @contextmanager
    def _writing(self) -> Iterator[DuckDBPyConnection]:
        with self._staging.connection() as connection:
            connection.begin()
            yield connection
            connection.commit()
