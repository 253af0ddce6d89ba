"""The cut-over: proves that the new cluster has all that the source has.

It first watches the source until nothing writes. Then it locks the tables in SHARE mode, which lets
queries go on, so that the source holds still while the last changes arrive. A writer that waits for
those locks shows that writes have not stopped: the locks are released, and the watch begins again.
The session that holds the locks keeps looking for writers, and the source ends it if it stops.
"""

from __future__ import annotations

import itertools
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import contextmanager

from psycopg import errors

from boreal.engines.postgres.relations import RELATIONS, USER_SCHEMA
from boreal.errors import NotNow
from boreal_cli.imports.cutover_budget import split_by_budget
from boreal_cli.imports.postgres import tables
from boreal_cli.imports.postgres.checks import THIS_DATABASE
from boreal_cli.imports.postgres.comparison import Comparison
from boreal_cli.imports.postgres.contents import phase
from boreal_cli.imports.postgres.replication import Replication, flushed_lsn
from boreal_cli.imports.postgres.server import Session, column, run
from boreal_cli.printable import printable
from boreal_cli.reporter import Reporter

# ruff: noqa: S608 - the queries are composed of constants

_QUIET_S = 1.0
_POLL_S = 0.02
_RETRY_S = 0.1
_LAST_CHANGE_S = 10.0
"""The wait for the last change, if writes stopped only just before the deadline."""
_LOCK_TIMEOUT = "3s"
"""Autovacuum gives way after deadlock_timeout, one second by default."""
_IDLE_TIMEOUT = "30s"
"""How long the source stays locked if this command is suspended or cut off."""
_WRITERS = f"""
select distinct coalesce('pid ' || pid, 'a prepared transaction') from pg_locks
where database = {THIS_DATABASE} and pid is distinct from pg_backend_pid()
and mode in ('RowExclusiveLock', 'ShareRowExclusiveLock', 'ExclusiveLock', 'AccessExclusiveLock')
and relation in (
  select r.oid from pg_class r join pg_namespace n on n.oid = relnamespace
  where relkind in ('r', 'p') and {USER_SCHEMA})
and (pid is null or pid in (select pid from pg_stat_activity where usesysid is not null))
"""
"""Sessions that hold or wait for a lock that writing takes. Autovacuum has no user."""
_FORCED_ROW_SECURITY = f"select name from ({RELATIONS}) r where relforcerowsecurity"
"""After the cut-over, the master user cannot read all rows of these tables."""


class _StillWritten(NotNow):
    """The message says how that shows."""


class Cutover:
    """One run of `--finish`. `observer` and `source` are two sessions with the source."""

    def __init__(
        self,
        replication: Replication,
        *,
        source: Session,
        observer: Session,
        target: Session,
        reporter: Reporter,
        wait_s: float,
        was_equal: bool,
    ) -> None:
        """`was_equal`: the last comparison of all tables found the replicated ones equal."""
        self._was_equal = was_equal
        self._comparison = Comparison(observer, target)
        self._replication, self._reporter = replication, reporter
        self._source, self._observer, self._target = source, observer, target
        self._deadline = time.monotonic() + wait_s
        self._tables = tables.read_tables(source)
        self.deferred: list[tables.Table] = []
        """Those that have not been compared when `commit` is called."""

    def run(self, check_schema: Callable[[], None], commit: Callable[[], None]) -> None:
        """Call `commit` while the source is locked and both have the same rows and sequences.

        NotNow if writes go on, or the last ones do not arrive in time.
        """
        for attempt in itertools.count():
            try:
                with phase(self._reporter, "writes to the source have stopped"):
                    self._await_quiet()
                with self._locked():
                    self._equalize(check_schema)
                    commit()
                    self._report_late_writers()
            except _StillWritten as error:
                if time.monotonic() > self._deadline:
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
        # An extension's tables belong to a superuser, and cannot be locked.
        ours = [table for table in self._tables if table.condition is None]
        with self._source.transaction():
            run(self._source, f"set local lock_timeout = '{_LOCK_TIMEOUT}'")
            run(self._source, f"set local idle_in_transaction_session_timeout = '{_IDLE_TIMEOUT}'")
            try:
                tables.lock_tables(self._source, ours, "share")
            except (errors.LockNotAvailable, errors.DeadlockDetected):
                raise _StillWritten("a transaction or a VACUUM holds a lock on a table") from None
            yield

    def _equalize(self, check_schema: Callable[[], None]) -> None:
        sequences = tables.read_sequences(self._source)
        with phase(self._reporter, "the schema is unchanged"):
            self._watch(check_schema)
        with phase(self._reporter, "the last change has arrived"):
            self._await_last_change()
        self._watch(self._compare_tables)
        tables.set_sequences(self._target, sequences)
        self._check_sequences(sequences)
        self._check_no_writer()

    def _await_last_change(self) -> None:
        lsn = flushed_lsn(self._observer)
        until = max(self._deadline, time.monotonic() + _LAST_CHANGE_S)
        while lag_bytes := self._replication.lag_bytes(self._observer, lsn):
            self._check_no_writer()
            if time.monotonic() > until:
                raise NotNow(
                    f"the new cluster is still {lag_bytes:,} bytes behind. Repeat --finish when "
                    "`boreal import NAME` shows no problem and little lag"
                )
            time.sleep(_POLL_S)

    def _compare_tables(self) -> None:
        replicated = {}
        for table in self._tables:
            if table.published is tables.Published.ALL:
                replicated[table] = table.size_bytes
                continue
            began = time.monotonic()
            if self._compare(table):
                self._reporter.phase(printable(f"{table.name} is equal"), time.monotonic() - began)
        small, large = split_by_budget(replicated)
        hidden = set(column(self._observer, _FORCED_ROW_SECURITY))
        self._compare_replicated(small + [table for table in large if table.name in hidden])
        large = [table for table in large if table.name not in hidden]
        self.deferred = large if self._was_equal else []
        if not self._was_equal:
            self._compare_replicated(large)

    def _compare_replicated(self, replicated: Sequence[tables.Table]) -> None:
        if replicated:
            with phase(self._reporter, f"checksums of {len(replicated)} tables are equal"):
                for table in replicated:
                    self._was_equal &= self._compare(table)

    def _compare(self, table: tables.Table) -> bool:
        """Whether the table was equal. It is afterwards."""
        if self._comparison.is_equal(table):
            return True
        with phase(self._reporter, f"{table.name} is copied again"):
            self._comparison.copy_again(table)
        return False

    def _watch(self, work: Callable[[], None]) -> None:
        """Run `work`, and cancel its queries as soon as a writer waits for the locks."""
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
