"""The `Target` that writes a stream's changes to Iceberg tables.

Replication fills a private DuckDB database, as it would a namespace's, and notes in the same
transaction which keys it changed. At each interval a thread rewrites the data files that hold those
keys. So the source's log is released at the usual pace, however slow or broken the store is.
"""

from __future__ import annotations

import itertools
import threading
import time
from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, closing, contextmanager, suppress
from pathlib import Path
from typing import Final

import duckdb
import pyarrow as pa

from boreal.archive.iceberg_url import parse_iceberg_url
from boreal.errors import BorealError, NewerFormat
from boreal.observability import logs
from warehouse.iceberg import journal
from warehouse.iceberg.columns import storable
from warehouse.iceberg.export import Describe, Exporter
from warehouse.iceberg.journal import Backlog, Scope
from warehouse.iceberg.store import NotOurs, Stopped, TableStore
from warehouse.iceberg.table import IcebergTable
from warehouse.interfaces import Export
from warehouse.model import Change, Key, Table, TableId
from warehouse.replica.errors import translated
from warehouse.replica.target import DuckDbTarget, DuckDbTransaction

_log = logs.Log()

FILE_BYTES: Final = 64 << 20
"""The size in memory of one data file's rows. Parquet makes them several times smaller."""
_MEMORY_BYTES: Final = 1 << 30
"""The memory limit of the staging database. A larger sort uses temporary files."""
_RETRY_S: Final = 5.0
_DATABASE: Final = "staging"
_SETTINGS: Final[dict[str, str | bool | int | float | list[str]]] = {
    "autoinstall_known_extensions": False,
    "autoload_known_extensions": False,
    "python_enable_replacements": False,
    "threads": 2,
}


class IcebergTarget:
    """A `Target` that stages changes in DuckDB and exports them to Iceberg in a thread.

    No method waits for the store or raises its errors; `status` reports them.
    """

    def __init__(
        self,
        directory: Path,
        url: str,
        integration: str,
        source_database: str,
        describe: Describe,
        *,
        memory_bytes: int = _MEMORY_BYTES,
        file_bytes: int = FILE_BYTES,
    ) -> None:
        """Open the staging database in `directory`, and start the export thread.

        The directory is private to the stream, and can be deleted after `close`.
        """
        parsed = parse_iceberg_url(url)
        self._interval_s = parsed.interval_s
        self._lock = threading.Lock()
        self._backlogs: Mapping[TableId, Backlog] = {}
        self._error = ""
        self._wake, self._closing = threading.Event(), threading.Event()
        self._instance = _open_database(directory, memory_bytes)
        try:
            self._staging = DuckDbTarget(self._instance.cursor, _DATABASE)
            with self._staging.connection() as connection:
                journal.prepare(connection)
            self._read_backlogs()
        except BaseException:
            self._instance.close()
            raise
        last = max((each.last_number for each in self._backlogs.values()), default=0)
        self._numbers = itertools.count(last + 1)
        self._store = TableStore(parsed.location, integration)
        self._exporter = Exporter(
            self._staging,
            self._store,
            source_database,
            describe,
            retention_s=parsed.retention_s,
            file_bytes=file_bytes,
            on_progress=self._read_backlogs,
        )
        self._thread = threading.Thread(target=self._run, name="iceberg-export", daemon=True)
        self._thread.start()

    def state(self) -> Mapping[str, str]:
        """Return the replication state that commits have stored in the staging database."""
        return self._staging.state()

    @contextmanager
    def begin(self) -> Iterator[IcebergTransaction]:
        """Begin a transaction in the staging database."""
        with self._staging.begin() as staged:
            yield IcebergTransaction(staged, next(self._numbers), self._committed)

    def load(self, table: Table) -> AbstractContextManager[Callable[[pa.RecordBatch], None]]:
        """Copy a table into the staging database.

        Readers keep the table's last snapshot until the copy has been published.
        """
        return self._staging.load(storable(table))

    def status(self) -> Export:
        """Return the export's lag, errors and unwritten tables, without blocking."""
        backlogs, failed, now_s = self._backlogs, self._exporter.failed, time.time()
        waiting = {key: each for key, each in backlogs.items() if key not in failed}
        return Export(
            behind_s=max([0.0, *(now_s - each.since_unix_s for each in waiting.values())]),
            error=self._error,
            failed=failed,
            unwritten=frozenset(key for key, x in waiting.items() if x.scope is Scope.PUBLISHED),
        )

    def close(self) -> None:
        """Stop the export at once and close the staging database.

        The export resumes at the next open.
        """
        self._closing.set()
        self._wake.set()
        self._store.stop()
        while self._thread.is_alive():
            with suppress(duckdb.Error):  # its connection has been closed
                self._exporter.interrupt()
            self._thread.join(0.1)
        self._instance.close()

    def _committed(self, scopes: Collection[Scope]) -> None:
        if scopes:
            self._read_backlogs()
        if Scope.PUBLISHED in scopes:
            self._wake.set()

    def _read_backlogs(self) -> None:
        with self._lock, self._staging.connection() as connection:
            self._backlogs = journal.backlogs(connection)

    def _run(self) -> None:
        """Run the export thread: export at each interval, and at once when a table has been
        copied.
        """
        due_s = time.monotonic()
        while not self._closing.is_set():
            began_s = time.monotonic()
            is_due = began_s >= due_s
            self._export(only_copied=not is_due)
            ended_s = time.monotonic()
            if is_due:  # it rests as long as it has worked, to leave the source some CPU
                due_s = max(began_s + self._interval_s, 2 * ended_s - began_s)
            if self._error:
                due_s = ended_s + min(self._interval_s, _RETRY_S)
            self._wake.wait(due_s - ended_s)
            self._wake.clear()
        self._store.close()

    def _export(self, *, only_copied: bool) -> None:
        try:
            self._exporter.export(only_copied=only_copied)
            self._read_backlogs()
        except Stopped:
            return
        except Exception as error:  # noqa: BLE001 - reported, and tried again
            is_known = isinstance(error, BorealError)
            message = str(error) if is_known else f"the export failed: {error!r}"
            if message != self._error and not self._closing.is_set():
                _log.warning("the export is interrupted", why=message, exc_info=not is_known)
                self._error = message
        else:
            self._error = ""


class IcebergTransaction:
    """A `Transaction` on the staging database that also records its changes in the journal."""

    def __init__(
        self, staged: DuckDbTransaction, number: int, committed: Callable[[set[Scope]], None]
    ) -> None:
        self._scopes: set[Scope] = set()
        self._committed = committed
        self._staged = staged
        self._number = number

    def apply(self, table: Table, changes: Sequence[Change]) -> None:
        """Apply changes to a staged table in order, and record their keys for the export."""
        self._staged.apply(storable(table), changes)
        keys = {each.old_key for each in changes if each.old_key is not None}
        keys.update(tuple(str(x.row[n]) for n in table.key) for x in changes if x.row is not None)
        if keys:
            self._note(table, Scope.KEYS, keys)

    def truncate(self, table: Table) -> None:
        """Delete all rows."""
        self._staged.truncate(storable(table))
        self._note(table, Scope.ALL_ROWS)

    def alter(self, before: Table, after: Table) -> bool:
        """Change a staged table's definition; False, with nothing done, if it needs a new copy.

        The data files stay if columns are added or renamed. They are rewritten if one is dropped.
        """
        if not self._staged.alter(storable(before), storable(after)):
            return False
        moved = (before.schema, before.name) != (after.schema, after.name)
        dropped = {each.id for each in before.columns} - {each.id for each in after.columns}
        if moved or before.columns != after.columns:
            self._note(after, Scope.ALL_ROWS if moved or dropped else Scope.KEYS)
        return True

    def publish(self, table: Table) -> None:
        """Publish a loaded table, and schedule its export."""
        self._staged.publish(storable(table))
        self._note(table, Scope.PUBLISHED)

    def drop(self, table: TableId) -> None:
        """Drop a staged table.

        Its Iceberg table is deleted only once no table of that name is synced or being copied.
        """
        self._staged.drop(table)

    def commit(self, state: Mapping[str, str | None]) -> None:
        """Commit to the staging database."""
        self._staged.commit(state)
        self._committed(self._scopes)

    def _note(self, table: Table, scope: Scope, keys: Collection[Key] = ()) -> None:
        with translated():
            journal.note(self._staged.connection, self._number, table.id, scope, time.time(), keys)
        self._scopes.add(scope)


def remove_exported(directory: Path, url: str, integration: str) -> None:
    """Delete the Iceberg tables that the closed target in `directory` has written to `url`.

    Those that another writer has taken over stay. Raises BorealError, and can then be repeated.
    """
    with _open_database(directory, _MEMORY_BYTES) as staging, translated():
        journal.prepare(staging)
        tables = journal.exported_directories(staging)
    if not tables:
        return
    with closing(TableStore(parse_iceberg_url(url).location, integration)) as store:
        for table in tables:
            try:
                store.claim()
                IcebergTable(store, table, retention_s=0).remove()
            except (NotOurs, NewerFormat) as error:
                _log.warning("an Iceberg table is left as it is", table=table, why=error.message)


def _open_database(directory: Path, memory_bytes: int) -> duckdb.DuckDBPyConnection:
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    settings = _SETTINGS | {"memory_limit": f"{memory_bytes}B"}
    with translated():
        instance = duckdb.connect(directory / f"{_DATABASE}.duckdb", config=settings)
        instance.execute("SET GLOBAL TimeZone = 'UTC'")
    return instance
