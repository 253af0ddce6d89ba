"""A view of the source as of one binlog position, and the copy of all rows in it."""

from __future__ import annotations

import time
from collections import deque
from collections.abc import Collection
from concurrent import futures
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import ExitStack
from typing import Self

from boreal.engines.mysql.compared_server import LONG_STATEMENTS
from boreal.engines.mysql.schema_changes import ALTER_COUNT, DEFINITIONS, digest
from boreal.errors import NotNow
from boreal.mysql_inspection import inventory
from boreal.mysql_inspection.inventory import Name, Position
from boreal.mysql_inspection.session import Row, Session, SqlFailed
from data_import.mysql.address import Address
from data_import.mysql.deferred_indexes import DeferredIndexes
from data_import.mysql.rows import Loader, check_copy, checksum_query
from data_import.mysql.target import target_session
from data_import.progress import progress
from data_import.source import Job

_LOADING_SESSIONS = 3
"""Enough to keep the new cluster busy while a session waits for its commit."""
_DEFERRING_BYTES = 4 * 2**20
"""The size of a table from which building its indexes afterwards saves more than the DDL costs."""
_LOCK_ATTEMPTS = 10
_LOCK_WAIT_TIMEOUT = 1205
_DEFINITION_CHANGES = """SHOW GLOBAL STATUS WHERE variable_name IN ('Com_rename_table',
    'Com_create_trigger', 'Com_drop_trigger')"""
"""A query for the counts of RENAME TABLE, CREATE TRIGGER and DROP TRIGGER statements.

After one of them or ALTER TABLE, the copy might be wrong although the binlog applies without an
error. Unlike ALTER TABLE, they do not work on temporary tables.
"""


class Snapshot:
    """A read-only transaction on the source, and the position that it corresponds to."""

    def __init__(self, address: Address, source: Session) -> None:
        """Begin the snapshot in the session `source`. Writes wait for a few round trips."""
        self._address = address
        self._source = source
        self._definition_changes = source.rows(_DEFINITION_CHANGES)
        self._alter_count = source.rows(ALTER_COUNT)
        self._definitions = digest(map(source.rows, DEFINITIONS))
        source.rows("SET SESSION TRANSACTION ISOLATION LEVEL REPEATABLE READ")
        with address.connect() as lock:
            # The server ends this session, and so its lock, if this process is suspended.
            lock.rows("SET lock_wait_timeout = 1, wait_timeout = 10")
            _block_writes(lock, source)
            source.rows("START TRANSACTION WITH CONSISTENT SNAPSHOT, READ ONLY")
            self.position: Position = inventory.position(lock)
            lock.rows("UNLOCK TABLES")
        self.tables = inventory.tables(source)

    def copy_rows(self, job: Job, target: Session) -> int:
        """Copy the rows of all the snapshot's tables into the new cluster, check each table against
        the source, and return the number of rows.

        The new cluster must have no triggers yet.
        """
        total_bytes = sum(table.size_bytes for table in self.tables.values())
        rows = done_bytes = 0
        with ExitStack() as stack:
            show = stack.enter_context(progress("rows", total_bytes))
            indexing, *loading = (
                stack.enter_context(target_session(job.target))
                for _ in range(1 + _LOADING_SESSIONS)
            )
            large = [x for x, table in self.tables.items() if table.size_bytes >= _DEFERRING_BYTES]
            indexes = DeferredIndexes(indexing, large)
            completion = stack.enter_context(_Completion(self._source, target, indexing, indexes))

            def advance(size_bytes: int) -> None:
                nonlocal done_bytes
                done_bytes += size_bytes
                show(min(done_bytes, total_bytes))

            loader = Loader(self._source, *loading)
            for name in self.tables:
                with self._source.savepoint():
                    rows += loader.copy(name, advance)
                    completion.begin(name)
                completion.wait(leave=1)  # after the savepoint, which keeps the table locked
            completion.wait(leave=0)
        return rows

    def check_definitions(self) -> None:
        """Raise NotNow if a table or trigger may have been altered since the snapshot began."""
        with self._address.connect() as now:  # the snapshot would show the former definitions
            has_changed = now.rows(_DEFINITION_CHANGES) != self._definition_changes or (
                now.rows(ALTER_COUNT) != self._alter_count
                and digest(map(now.rows, DEFINITIONS)) != self._definitions
            )
        if has_changed:
            raise NotNow(
                "a table or trigger of the source was altered or renamed during the copy; "
                "import again while its schema does not change"
            )


class _Completion:
    """Builds the indexes of a copied table and compares it, while the next table is copied.

    It takes one table at a time, so that two ALTER TABLE cannot deadlock over a foreign key.
    """

    def __init__(
        self, source: Session, target: Session, indexing: Session, indexes: DeferredIndexes
    ) -> None:
        """`indexing` is the session of `indexes`."""
        self._source, self._target, self._indexing = source, target, indexing
        self._indexes = indexes
        self._thread = ThreadPoolExecutor(1)
        self._running: deque[tuple[Name, Future[list[Row]], list[Row]]] = deque()
        """The tables in progress, and their checksums in the new cluster and in the source."""

    def __enter__(self) -> Self:
        return self

    def __exit__(self, failure: object, *_: object) -> None:
        if failure:
            self._indexing.disconnect()
            self._target.disconnect()
        self._thread.shutdown(cancel_futures=True)

    def begin(self, name: Name) -> None:
        """Queue a table that has been copied, and take its checksum in the source."""
        query = checksum_query(self._source, name)
        ours = self._thread.submit(self._complete, name, query)
        self._running.append((name, ours, _checksum(self._source, name, query)))

    def wait(self, *, leave: int) -> None:
        """Wait for all tables but the last `leave`. Raises Failed if a copy differs."""
        while len(self._running) > leave:
            name, ours, theirs = self._running.popleft()
            if ours.result() != theirs:
                # It finds the columns that differ, once the thread no longer uses the session.
                futures.wait([later for _, later, _ in self._running])
                check_copy(self._source, self._target, name)

    def _complete(self, name: Name, query: str) -> list[Row]:
        self._indexes.add(name)
        return _checksum(self._target, name, query)


def _checksum(session: Session, name: Name, query: str) -> list[Row]:
    try:
        return session.scan(query)
    except SqlFailed as error:
        raise error.during(f"comparing {name}") from None


def _block_writes(lock: Session, source: Session) -> None:
    """Lock all tables, at a moment without a prepared XA transaction."""
    for _ in range(_LOCK_ATTEMPTS):
        tables = inventory.table_names(source)
        try:
            # A global lock that waits for a long statement blocks the source.
            if not lock.rows(LONG_STATEMENTS):
                _lock(lock, tables)
                covers_all = inventory.table_names(source) == tables
                if covers_all and not inventory.has_prepared_transactions(source):
                    return
                lock.rows("UNLOCK TABLES")
        except SqlFailed as error:
            if error.number != _LOCK_WAIT_TIMEOUT:
                raise
        time.sleep(1)
    raise NotNow(
        "the snapshot needs a brief read lock, which long statements, or long or prepared XA "
        "transactions on the source have prevented; import again when they have ended"
    )


def _lock(lock: Session, tables: Collection[Name]) -> None:
    """Block writes with the first kind of read lock that the account is allowed to take.

    Steady writes can starve the last kind, LOCK TABLES.
    """
    names = sorted(name.sql for name in tables)
    for statement in (
        "FLUSH TABLES WITH READ LOCK",
        f"FLUSH TABLES {', '.join(names)} WITH READ LOCK",
    ):
        try:
            lock.rows(statement)
        except SqlFailed as error:
            if not error.is_denial:
                raise
            if not names:
                return
        else:
            return
    lock.rows("LOCK TABLES " + ", ".join(f"{name} READ" for name in names))
