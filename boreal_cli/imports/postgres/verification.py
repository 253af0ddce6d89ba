"""`--verify`: compares all tables while the source takes writes, and changes nothing.

A subscription cannot stop at a given LSN. So a table that is written to is locked on the source
until its last change has arrived and both sessions have a snapshot. It is read without the lock.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from psycopg import errors

from boreal.errors import NotNow
from boreal.waiting import wait_until
from boreal_cli.imports.postgres import tables
from boreal_cli.imports.postgres.comparison import Comparison
from boreal_cli.imports.postgres.replication import Replication, flushed_lsn
from boreal_cli.imports.postgres.server import Session, run
from boreal_cli.imports.postgres.tables import Published, Table
from boreal_cli.printable import printable

_LOCK_S = 3
"""The wait for a lock, and then for the last change. Autovacuum gives way after one second."""
_ATTEMPTS = 3
_POLL_S = 0.02


class Verification:
    """One run of `--verify`. `locker` and `source` are two sessions with the source."""

    def __init__(
        self,
        replication: Replication,
        *,
        source: Session,
        locker: Session,
        target: Session,
        wait_s: float,
    ) -> None:
        self._replication, self._wait_s = replication, wait_s
        self._source, self._locker, self._target = source, locker, target
        self._comparison = Comparison(source, target)

    def has_diverged(self, table: Table) -> bool:
        """Whether the table differs although all its changes are replicated.

        Any table that differs is copied in a transaction that is rolled back, which raises what
        the cut-over would.
        """
        if self._comparison.is_equal(table):
            return False
        is_replicated = table.published is Published.ALL
        if is_replicated and self._is_equal_in_snapshots(table):
            return False
        with _snapshot(self._source), self._target.transaction(force_rollback=True):
            self._comparison.copy_again(table)
        return is_replicated

    def _is_equal_in_snapshots(self, table: Table) -> bool:
        for _ in range(_ATTEMPTS):
            self._await_changes(self._wait_s)
            try:
                self._lock(table)
                self._await_changes(_LOCK_S)
            except (errors.LockNotAvailable, errors.DeadlockDetected, NotNow):
                run(self._locker, "rollback")
                continue
            with _snapshot(self._source), _snapshot(self._target):
                run(self._locker, "rollback")
                return self._comparison.is_equal(table)
        raise NotNow(
            printable(
                f"{table.name} cannot be compared now, because of long transactions or the lag; "
                "repeat --verify at a quieter time"
            )
        )

    def _lock(self, table: Table) -> None:
        run(self._locker, f"begin; set local lock_timeout = '{_LOCK_S}s'")
        # The source releases the lock if this command is suspended.
        run(self._locker, f"set local idle_in_transaction_session_timeout = '{3 * _LOCK_S}s'")
        tables.lock_tables(self._locker, [table], "share")

    def _await_changes(self, timeout_s: float) -> None:
        lsn = flushed_lsn(self._source)
        wait_until(
            lambda: self._replication.lag_bytes(self._source, lsn) == 0,
            timeout_s=timeout_s,
            poll_s=_POLL_S,
            otherwise=lambda: NotNow(
                "the new cluster is behind the source; repeat --verify when `boreal import NAME` "
                "shows no problem and little lag"
            ),
        )


@contextmanager
def _snapshot(session: Session) -> Iterator[None]:
    with session.transaction():
        run(session, "set transaction isolation level repeatable read; select")
        yield
