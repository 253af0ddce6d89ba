"""The cut-over: proves that the new cluster has all that the source has.

It compares the tables while writes go on, unless the result of a `--verify` still holds, and
watches the source until nothing writes. Then it locks the tables in SHARE mode, which lets queries
go on, while the last changes arrive, the tables that may have diverged are compared, and the
materialized views are brought up to date. A writer that waits for those locks shows that writes
have not stopped: they are released for another watch.
The session that holds the locks keeps looking for writers, and the source ends it if it stops.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager
from functools import partial

from psycopg import errors

from boreal.engines.postgres.relations import USER_SCHEMA
from boreal.errors import NotNow
from boreal.operations.reporter import Reporter
from data_import.comparison import report_still_equal
from data_import.postgres import tables
from data_import.postgres.checks import THIS_DATABASE, relations
from data_import.postgres.contents import phase
from data_import.postgres.copies import Copies
from data_import.postgres.materialized_views import VIEW_VERSIONS, MaterializedViews
from data_import.postgres.replication import Replication, flushed_lsn
from data_import.postgres.server import Session, column, run
from data_import.postgres.verification import Verification

# ruff: noqa: S608 - the queries are composed of constants

_QUIET_S = 1.0
_POLL_S = 0.02
_RETRY_S = 0.1
_LAST_CHANGE_S = 10.0
"""The least time that a cut-over waits for the source's last change to be replicated, even if
writes stopped just before the deadline.
"""
_LOCK_TIMEOUT = "3s"
"""The timeout for locking the source's tables.

Autovacuum yields after deadlock_timeout, 1 s by default.
"""
_IDLE_TIMEOUT = "30s"
"""How long the source stays locked if this command is suspended or cut off."""
_WRITERS = f"""
select distinct coalesce('pid ' || pid, 'a prepared transaction') from pg_locks
where database = {THIS_DATABASE} and pid is distinct from pg_backend_pid()
and mode in ('RowExclusiveLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
and relation in (
  select r.oid from pg_class r join pg_namespace n on n.oid = relnamespace
  where relkind in ('r', 'p', 'm') and {USER_SCHEMA})
and (pid is null or pid in (select pid from pg_stat_activity where usesysid is not null))
"""
"""A query for the sessions that hold or await a write lock, except autovacuum, which has no
user.
"""
_LOCKABLE = relations("condition is null or has_table_privilege(oid, 'update, delete, truncate')")
"""A query for the relations that the import may lock. An extension's may belong to a superuser."""


class _StillWritten(NotNow):
    """The source is still being written to. The message gives the evidence."""


class Cutover:
    """The cut-over of a live logical import: one run of `boreal import --finish`.

    `observer` and `source` are two sessions with the source.
    """

    def __init__(
        self,
        replication: Replication,
        verification: Verification,
        *,
        source: Session,
        observer: Session,
        target: Session,
        reporter: Reporter,
        wait_s: float,
    ) -> None:
        self._verification, self._wait_s = verification, wait_s
        self._replication, self._reporter = replication, reporter
        self._source, self._observer, self._target = source, observer, target

    def run(self, check_schema: Callable[[], None], commit: Callable[[], None]) -> None:
        """Call `commit` while the source is locked and both have the same rows and sequences.

        Raises NotNow if writes go on, or the last ones do not arrive in time.
        """
        if not self._verification.is_current():
            check_schema()
            self._verification.compare_replicated(self._wait_s, only_exact=True)
        self._verification.report_not_compared()
        deadline = time.monotonic() + self._wait_s
        for attempt in itertools.count():
            try:
                with phase(self._reporter, "writes to the source have stopped"):
                    self._await_quiet()
                with self._locked():
                    self._equalize(check_schema, deadline)
                    commit()
                    self._report_late_writers()
            except _StillWritten as error:
                if time.monotonic() > deadline:
                    raise NotNow(
                        f"the source is still written to ({error.message}). Stop its clients and "
                        "repeat --finish; the import goes on meanwhile"
                    ) from None
                if attempt == 0:
                    self._reporter.notice(f"waiting for writes to stop ({error.message})")
                time.sleep(_RETRY_S)
            else:
                return

    def _await_quiet(self) -> None:
        sequences = tables.read_sequences(self._observer)
        applied = self._replication.applied_lsn(self._target)
        until = time.monotonic() + _QUIET_S
        while time.monotonic() < until:
            time.sleep(_POLL_S)
            self._check_no_writer()
        self._check_sequences(sequences)
        if applied != self._replication.applied_lsn(self._target):
            lag_bytes = self._replication.lag_bytes(self._observer)
            raise _StillWritten(f"changes are still arriving, with a lag of {lag_bytes:,} bytes")

    @contextmanager
    def _locked(self) -> Iterator[None]:
        lockable = set(column(self._source, _LOCKABLE))
        ours = [table for table in self._verification.tables if table.name in lockable]
        with self._source.transaction():
            run(self._source, f"set local lock_timeout = '{_LOCK_TIMEOUT}'")
            run(self._source, f"set local idle_in_transaction_session_timeout = '{_IDLE_TIMEOUT}'")
            try:
                tables.lock_tables(self._source, ours, "share")
            except errors.LockNotAvailable, errors.DeadlockDetected:
                raise _StillWritten("a transaction or a VACUUM holds a lock on a table") from None
            yield

    def _equalize(self, check_schema: Callable[[], None], deadline: float) -> None:
        sequences = tables.read_sequences(self._source)
        with phase(self._reporter, "the schema is unchanged"):
            self._watch(check_schema)
        with phase(self._reporter, "the last change has arrived"):
            self._await_last_change(deadline)
        self._equalize_tables()
        tables.set_sequences(self._target, sequences)
        if view_versions := run(self._source, VIEW_VERSIONS).fetchall():
            self._watch(MaterializedViews(self._observer, self._target, self._reporter).equalize)
            tables.set_sequences(self._target, sequences)  # a view may read them, or advance them
            if run(self._source, VIEW_VERSIONS).fetchall() != view_versions:
                raise _StillWritten("a materialized view is refreshed")
        self._check_sequences(sequences)
        self._check_no_writer()

    def _await_last_change(self, deadline: float) -> None:
        lsn = flushed_lsn(self._observer)
        until = max(deadline, time.monotonic() + _LAST_CHANGE_S)
        while lag_bytes := self._replication.lag_bytes(self._observer, lsn):
            self._check_no_writer()
            if time.monotonic() > until:
                raise NotNow(
                    f"the new cluster is still {lag_bytes:,} bytes behind. Repeat --finish when "
                    "`boreal import NAME` shows no problem and little lag"
                )
            time.sleep(_POLL_S)

    def _equalize_tables(self) -> None:
        unproven = self._verification.unproven()
        report_still_equal(self._reporter, len(self._verification.tables) - len(unproven))
        copies = Copies(self._observer, self._target)
        for table in self._verification.differing(unproven, self._check_no_writer):
            with phase(self._reporter, f"{table.name} is copied again"):
                self._watch(partial(copies.copy_again, table))

    def _watch(self, work: Callable[[], None]) -> None:
        """Run `work`, and cancel its queries as soon as a writer on the source waits for the
        cut-over's table locks.
        """
        with ThreadPoolExecutor(1) as thread:
            working = thread.submit(work)
            try:
                while not wait([working], _RETRY_S).done:
                    self._check_no_writer()
            finally:
                while not working.done():
                    self._observer.cancel_safe()
                    self._target.cancel_safe()
                    wait([working], _RETRY_S)
            working.result()
        self._check_no_writer()

    def _check_no_writer(self) -> None:
        run(self._source, "select pg_stat_clear_snapshot()")  # it is fixed within a transaction
        if writers := column(self._source, _WRITERS):
            raise _StillWritten(f"by {', '.join(writers[:5])}")

    def _report_late_writers(self) -> None:
        if writers := column(self._observer, _WRITERS):
            self._reporter.notice(
                f"WARNING: {', '.join(writers[:5])} began to write to the source during the last "
                "step of the cut-over. Those changes are NOT in the new cluster"
            )

    def _check_sequences(self, before: list[tuple[str, int, bool]]) -> None:
        if tables.read_sequences(self._observer) != before:
            raise _StillWritten("a sequence advances")
