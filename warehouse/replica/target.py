"""The `Target` that stores a stream's tables in one DuckDB database."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import replace

import pyarrow as pa
from duckdb import DuckDBPyConnection

from boreal.engines.quoting import identifier
from boreal.errors import BorealError, Internal
from boreal.observability import logs
from warehouse.model import Change, Table, TableId
from warehouse.replica import catalog, rows
from warehouse.replica.catalog import StoredTable, Tables
from warehouse.replica.collapse import collapse
from warehouse.replica.errors import translated
from warehouse.replica.load import Load
from warehouse.replica.names import check_names

_log = logs.Log()

Changed = dict[TableId, StoredTable | None]


class DuckDbTarget:
    """A `Target` that stores a stream's tables in one DuckDB database.

    Invariant: a view exists exactly for each published table, and shows its current columns.
    `connect` returns a new connection to the DuckDB instance in which `database` is attached.
    """

    def __init__(self, connect: Callable[[], DuckDBPyConnection], database: str) -> None:
        self._connect = connect
        self._database = database
        self._lock = threading.Lock()
        self._tables: Tables | None = None
        """The cached list of the database's tables; None until it is read.

        It is replaced, never mutated.
        """
        with self.connection() as connection, translated():
            connection.begin()
            catalog.prepare(connection)
            connection.commit()

    @contextmanager
    def connection(self) -> Iterator[DuckDBPyConnection]:
        """Open a connection to the stream's database.

        Leaving the block rolls back uncommitted work.
        """
        with translated(), self._connect() as connection:
            connection.execute(f"USE {identifier(self._database)}.main")
            yield connection

    def state(self) -> Mapping[str, str]:
        """Return the replication state that commits have stored."""
        with self.connection() as connection:
            return catalog.read_state(connection)

    @contextmanager
    def begin(self) -> Iterator[DuckDbTransaction]:
        """Begin a transaction. It sees the tables whose loads have ended by now."""
        with self.connection() as connection:
            with self._lock:
                if self._tables is None:
                    self._tables = catalog.read_tables(connection)
                tables = self._tables
            connection.begin()
            yield DuckDbTransaction(connection, tables, self._commit)

    @contextmanager
    def load(self, table: Table) -> Iterator[Callable[[pa.RecordBatch], None]]:
        """Copy a source table into a new hidden table, which replaces any earlier one.

        Yields the function that appends a batch of rows.
        """
        check_names(table)
        with self.begin() as transaction:
            transaction.drop(table.id)
            stored = rows.create(transaction.connection, table)
            transaction.commit({})
        try:
            with self.connection() as connection:
                load = Load(connection, stored)
                with load.failing_if_too_wide(), translated():
                    yield load.add
                    load.flush()
                    catalog.write_tables(connection, {}, {table.id: load.stored})
                    self._commit(connection, {table.id: load.stored})
        except BaseException:
            self._discard(stored)
            raise

    def close(self) -> None:
        """Do nothing: no connection is held between calls, and the caller owns the DuckDB
        instance.
        """

    def _commit(self, connection: DuckDBPyConnection, changed: Changed) -> None:
        with self._lock:
            # After an error the outcome is unknown, and the tables are read again.
            known, self._tables = self._tables, None
            connection.commit()
            if known is not None and changed:
                known = {key: stored for key, stored in {**known, **changed}.items() if stored}
            self._tables = known

    def _discard(self, stored: StoredTable) -> None:
        try:
            with self.begin() as transaction:
                transaction.drop(stored.table.id)
                transaction.connection.execute(f"DROP TABLE IF EXISTS {stored.sql_name}")
                transaction.commit({})
        except BorealError as error:
            _log.warning("an unfinished copy stays until the next open", why=error.message)


class DuckDbTransaction:
    """A `Transaction` in DuckDB.

    Rows change at once; views and the list of tables, at the commit.
    """

    def __init__(
        self,
        connection: DuckDBPyConnection,
        tables: Tables,
        commit: Callable[[DuckDBPyConnection, Changed], None],
    ) -> None:
        self.connection = connection
        self._before = tables
        self._changed: Changed = {}
        self._commit = commit

    def apply(self, table: Table, changes: Sequence[Change]) -> None:
        """Apply changes to a table, with the same result as if they were applied in order."""
        stored = self._stored(table)
        if changes:
            with translated(table.id):
                self._set(rows.apply(self.connection, stored, collapse(table, changes)))

    def truncate(self, table: Table) -> None:
        """Delete all rows by replacing the table's storage, which costs the same at any size."""
        stored = self._stored(table)
        with translated():
            rows.drop(self.connection, stored)
            empty = rows.create(self.connection, stored.table)
        self._set(replace(empty, is_published=stored.is_published))

    def alter(self, before: Table, after: Table) -> bool:
        """Apply renames, and add and drop columns.

        Returns False if the key or a type has changed.
        """
        stored = self._stored(before)
        if not rows.can_alter(before, after):
            return False
        check_names(after)
        with translated():
            self._set(rows.alter(self.connection, stored, after))
        return True

    def publish(self, table: Table) -> None:
        """Make a loaded table visible to queries. The commit creates its view."""
        check_names(table)
        self._set(replace(self._stored(table), table=table, is_published=True))

    def drop(self, table: TableId) -> None:
        """Remove a table, if there is one."""
        stored = self._find(table)
        if stored is not None:
            with translated():
                rows.drop(self.connection, stored)
            self._changed[table] = None

    def commit(self, state: Mapping[str, str | None]) -> None:
        """Commit the changes together with `state`.

        Raises TableFailed if two tables' names clash.
        """
        with translated():
            if self._changed:
                catalog.write_tables(self.connection, self._before, self._changed)
            catalog.write_state(self.connection, state)
            self._commit(self.connection, self._changed)

    def _find(self, table: TableId) -> StoredTable | None:
        return self._changed[table] if table in self._changed else self._before.get(table)

    def _stored(self, table: Table) -> StoredTable:
        stored = self._find(table.id)
        if stored is None:
            raise Internal(f"The table {table.schema}.{table.name} has not been loaded.")
        if _layout(stored.table) != _layout(table):
            raise Internal(f"The table {table.schema}.{table.name} is stored with other columns.")
        return stored

    def _set(self, stored: StoredTable) -> None:
        if stored != self._find(stored.table.id):
            self._changed[stored.table.id] = stored


def _layout(table: Table) -> object:
    """Return the column ids, types and key of a table without any names, for comparison."""
    columns = [(c.id, c.kind, c.precision, c.scale, c.is_array) for c in table.columns]
    return columns, table.key
