"""Compares the tables of a live import, and knows which of them are still equal later.

A table is *exact* if the subscription stores each of its changes as the source did. Once equal, it
stays so while the source's schema is unchanged, which the cut-over checks, and while the *baseline*
is: one WAL sender holds the slot, nothing is renamed or converted on the source, and no client
commits a write to the new cluster.

Any other table is compared while writes stall. The source's statistics cannot show that it was not
written to, because sessions that stay connected report them late.
"""

from __future__ import annotations

from collections.abc import Callable, Collection

from boreal.comparison import server as compared
from boreal.comparison.table import Verdict
from boreal.concurrency.waiting import wait_until
from boreal.engines.postgres.relations import NAME_VERSIONS
from boreal.errors import Failed, NotNow
from data_import.comparison import BASELINE, compare
from data_import.postgres.checks import EXTENSION_TABLES, matching, relations
from data_import.postgres.copies import Copies
from data_import.postgres.replication import Replication, flushed_lsn
from data_import.postgres.server import Server, Session, column, run, value
from data_import.postgres.tables import Published, Table, read_tables
from data_import.source import Job, note

_POLL_S = 0.02
_LEAST_WAIT_S = 10.0
_CLIENT_COMMITS = """select pg_postmaster_start_time() || ' '
  || current_setting('boreal.client_commits')"""
"""A query whose result changes when a client commits a write or the instance restarts.

See extension/cutover.c in the compute node.
"""
_OPEN_WRITES = """select 1 from pg_locks l where locktype = 'transactionid'
  and not exists (select from pg_stat_subscription where pid = l.pid and subname = '{}')
  and not exists (select from pg_stat_activity where pid = l.pid and usesysid is null)"""
"""A query for clients' open write transactions, since a commit is counted before it is visible.

Autovacuum is left out by having no user.
"""
_SUBSCRIBED = """select srrelid::regclass::text from pg_subscription_rel
  join pg_subscription s on s.oid = srsubid where subname = '{}' and srsubstate = 'r'
  and not exists (select from pg_trigger join pg_class c on c.oid = tgrelid
    where relkind = 'r' and tgenabled in ('A', 'R'))"""
"""A query for the tables that only the subscription writes to.

A table that was created again is not among them. A trigger that fires can write to any table.
"""
_VIEWS = (note("materialized views, which only --finish compares"), relations("relkind = 'm'"))
_NOT_COMPARED = (
    (note("foreign tables"), relations("relkind = 'f'")),
    (
        note("the virtual columns of"),
        relations("oid in (select attrelid from pg_attribute where attgenerated = 'v')"),
    ),
    (note("the rows that an extension supplies in"), relations("condition <> ''")),
    (note("extensions' own tables"), EXTENSION_TABLES),
)


class Verification:
    """Compares a live import's tables during one command. `source` is a session with `server`."""

    def __init__(self, job: Job, server: Server, source: Session, target: Session) -> None:
        self._job, self._server, self._source, self._target = job, server, source, target
        self._replication = Replication(job.token)
        self.tables = read_tables(source)
        self._baseline = job.notes.get(BASELINE, "")
        self._equal = self._exact_tables()
        """The tables that are known to be equal as long as `_baseline` is unchanged."""

    def is_current(self) -> bool:
        """Whether the fully replicated tables are still known to be equal since the last
        comparison.
        """
        return bool(self._baseline) and self._baseline == self._read_baseline()

    def unproven(self) -> list[Table]:
        """The tables that the cut-over must still compare, because they may differ even once all of
        the source's changes are replicated.
        """
        equal = self._equal if self.is_current() else set()
        return [table for table in self.tables if table not in equal]

    def verify(self, wait_s: float) -> None:
        """Compare all tables while writes go on, and raise Failed if a replicated one differs.

        Only the cut-over can replace the rows of a table.
        """
        verdicts = self.compare_replicated(wait_s)
        diverged = [table for table in verdicts if verdicts[table] is Verdict.DIFFERENT]
        others = self.differing([table for table in self.tables if table not in verdicts])
        for table in (*diverged, *others):  # it raises what the cut-over would
            with self._source.transaction(), self._target.transaction(force_rollback=True):
                run(self._source, "set transaction isolation level repeatable read")
                Copies(self._source, self._target).copy_again(table)
        self.report_not_compared()
        for finding in matching(self._source, _VIEWS):
            self._job.reporter.notice(f"not compared: {finding}")
        if diverged:
            text = "--finish will compare all tables and copy these again, because they differ"
            raise Failed(str(note(text, [table.name for table in diverged])))
        _check_decided(verdicts)

    def compare_replicated(
        self, wait_s: float, *, only_exact: bool = False
    ) -> dict[Table, Verdict]:
        """Compare the tables whose changes are all published, while writes go on."""
        self._await_changes(max(wait_s, _LEAST_WAIT_S))
        self._job.remember({BASELINE: ""})
        baseline, exact = self._read_baseline(), self._exact_tables()
        replicated = [table for table in self.tables if table.published is Published.ALL]
        verdicts = self._compare(exact if only_exact else replicated, is_aligned=False)
        self._baseline = baseline
        self._equal = {table for table in exact if verdicts[table] is Verdict.EQUAL}
        if all(verdict is Verdict.EQUAL for verdict in verdicts.values()):
            self._job.remember({BASELINE: baseline})
        return verdicts

    def differing(
        self, tables: Collection[Table], watch: Callable[[], None] = lambda: None
    ) -> list[Table]:
        """Compare `tables` on the source and the new cluster, and return those that differ now.

        Raises NotNow if one is locked. `watch` is called several times a second, and may raise to
        end the comparison.
        """
        verdicts = self._compare(tables, is_aligned=True, watch=watch)
        _check_decided(verdicts)
        return [table for table in tables if verdicts[table] is not Verdict.EQUAL]

    def report_not_compared(self) -> None:
        """Report the objects that have rows or values, but that no comparison reads."""
        for finding in matching(self._source, *_NOT_COMPARED):
            self._job.reporter.notice(f"not compared: {finding}")

    def _compare(
        self,
        tables: Collection[Table],
        *,
        is_aligned: bool,
        watch: Callable[[], None] = lambda: None,
    ) -> dict[Table, Verdict]:
        async def has_applied(lsn: str) -> bool:
            return self._replication.lag_bytes(self._source, lsn) == 0

        database = self._server.database
        pair = compared.Pair(
            source=self._server.compared(),
            replica=Server.of(self._job.target, database).compared(),
            has_applied=None if is_aligned else has_applied,
        )
        named = {compared.Table(database, table.name): table for table in tables}
        sizes_bytes = {name: table.size_bytes for name, table in named.items()}
        verdicts = compare(pair, sizes_bytes, self._job.reporter, watch)
        return {named[name]: verdict for name, verdict in verdicts.items()}

    def _exact_tables(self) -> set[Table]:
        subscribed = set(column(self._target, _SUBSCRIBED.format(self._replication.name)))
        return {table for table in self.tables if table.is_exact and table.name in subscribed}

    def _read_baseline(self) -> str:
        """Return a fingerprint that changes whenever equal tables may diverge; empty if there is
        none now.
        """
        commits = value(self._target, _CLIENT_COMMITS)
        is_written = value(self._target, _OPEN_WRITES.format(self._replication.name))
        started = value(self._source, "select pg_postmaster_start_time()::text")
        sender = self._replication.sender(self._source)
        baseline = f"{commits} {started} {sender} {value(self._source, NAME_VERSIONS)}"
        return baseline if sender and not is_written else ""

    def _await_changes(self, timeout_s: float) -> None:
        lsn = flushed_lsn(self._source)
        wait_until(
            lambda: self._replication.lag_bytes(self._source, lsn) == 0,
            timeout_s=timeout_s,
            poll_s=_POLL_S,
            otherwise=lambda: NotNow(
                "the new cluster is behind the source; repeat the command when "
                "`boreal import NAME` shows no problem and little lag"
            ),
        )


def _check_decided(verdicts: dict[Table, Verdict]) -> None:
    if names := [table.name for table in verdicts if verdicts[table] is Verdict.CHANGING]:
        text = "locks, long transactions or the lag keep these tables from being compared"
        raise NotNow(f"{note(text, names)}. Repeat the command at a quieter time")
