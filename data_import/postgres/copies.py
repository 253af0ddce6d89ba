"""Copies a table's rows from the source, and checks that fresh copy by its checksum."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from boreal.engines.postgres.table_checksum import PLATFORM, checksum_query
from boreal.engines.quoting import literal
from boreal.errors import Failed
from boreal.operations.printable import printable
from data_import.postgres import tables
from data_import.postgres.search_path import database_path, searching
from data_import.postgres.server import Session, column, explained, run
from data_import.postgres.tables import Table

_ONE_BYTE_COLUMNS = """select quote_ident(attname) from pg_attribute
where attrelid = {}::regclass and atttypid = '"char"'::regtype"""
"""A query for a table's `"char"` columns, whose non-ASCII values print differently since version
15.
"""


class Copies:
    """Copies tables from one session to another, and compares them.

    The caller keeps `source` in one snapshot, or its tables locked.
    """

    def __init__(self, source: Session, target: Session) -> None:
        self._source, self._target = source, target
        theirs, ours = (run(session, PLATFORM).fetchall()[0] for session in (source, target))
        self._portable, self._encoding = theirs != ours, theirs[0]
        self._path = database_path(source)

    def copy(self, table: Table, advance: Callable[[int], None] = lambda _: None) -> None:
        """Copy a table's rows from the source into the target's empty table. `advance` gets the
        bytes sent so far.
        """
        with self._searching():
            tables.copy_rows(self._source, self._target, table, advance)

    def is_equal(self, table: Table) -> bool:
        """Whether the table's rows have the same text on both servers."""
        return self._agree(table, (*table.columns, *table.generated))

    def check_copy(self, table: Table) -> None:
        """Raise Failed if a table that has just been copied differs from the source."""
        if self.is_equal(table):
            return
        # As bytes, since the server's C library decides which values get quotes in a row's text.
        encoding = literal(self._encoding)
        as_bytes = {
            name: f"convert_to({name}::text, {encoding}::name)"
            for name in (*table.columns, *table.generated)
        }
        for name in column(self._source, _ONE_BYTE_COLUMNS.format(literal(table.name))):
            as_bytes[name] = f"{name}::int"
        if self._agree(table, list(as_bytes.values())):
            return
        names = [name for name, value in as_bytes.items() if not self._agree(table, [value])]
        remedy = "the new cluster does not read these values as the source prints them"
        if names and set(names) <= set(table.generated):
            remedy = (
                "The generation expression gives other values here, as after a change of a "
                "function or locale. On the source, UPDATE the rows or use DROP EXPRESSION"
            )
        raise Failed(
            printable(
                f"the copy of {table.name} differs from the source in "
                f"{', '.join(names) or 'its rows'}. {remedy}. To accept the difference, import a "
                "pg_dump"
            )
        )

    def copy_again(self, table: Table) -> None:
        """Replace the table's rows in one transaction. Raises Failed if it still differs."""
        can_truncate = not table.is_referenced and table.condition is None
        empty = f"truncate only {table.name}" if can_truncate else f"delete {table.rows}"
        with self._target.transaction():
            with self._searching():
                run(self._target, empty)
            self.copy(table)
            self.check_copy(table)

    @contextmanager
    def _searching(self) -> Iterator[None]:
        """Give the source's and the target's session the database's search path within the block.

        The source's planner inlines its indexes' functions, and both servers must print names
        alike.
        """
        with searching(self._source, self._path), searching(self._target, self._path):
            yield

    def _agree(self, table: Table, columns: Sequence[str]) -> bool:
        query = checksum_query(columns, table.rows, portable=self._portable)
        with (
            explained(f"cannot compare {table.name}"),
            self._searching(),
            ThreadPoolExecutor(1) as thread,
        ):
            theirs = thread.submit(run, self._source, query)
            try:
                return run(self._target, query).fetchall() == theirs.result().fetchall()
            finally:
                if not theirs.done():
                    self._source.cancel_safe()
