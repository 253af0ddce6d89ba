"""Compares the tables of a cluster that follows its source, and copies again those that differ.

`exactness.py` decides which tables the cut-over has to compare again.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import astuple, dataclass
from typing import Any

from boreal.comparison.server import Checksums, Pair, Table
from boreal.comparison.table import Verdict
from boreal.engines.mysql.compared_server import MysqlServer
from boreal.engines.mysql.tokens import quote_name
from boreal.mysql_inspection import inventory
from boreal.mysql_inspection.inventory import USERS_SCHEMAS, Name
from boreal.mysql_inspection.session import Session
from boreal.operations.printable import printable
from data_import.comparison import BASELINE, compare, report_still_equal
from data_import.mysql import rows
from data_import.mysql.baseline import Baseline
from data_import.mysql.exactness import Logging, Verified, read_only_since
from data_import.mysql.schema import Schema
from data_import.mysql.target import target_session
from data_import.source import Job, begun_by_release_1, note

_SLOW_BYTES = 100_000_000
"""The total size of tables from which comparing them at the cut-over stalls writes for seconds, so
that the user is warned.
"""
_COPYING = "copying_again"
"""A key of `Job.notes`: the table that is being copied again, as JSON, or empty.

After an interruption, that table may lack rows and triggers.
"""
_TRIGGERS = """SELECT trigger_name FROM information_schema.triggers
    WHERE event_object_schema = %s AND event_object_table = %s"""
_VIRTUAL = f"""SELECT concat_ws('.', table_schema, table_name, column_name)
    FROM information_schema.columns
    WHERE extra LIKE '%VIRTUAL GENERATED%' AND table_schema {USERS_SCHEMAS} ORDER BY 1"""  # noqa: S608
_COLUMNS = f"""SELECT table_schema, table_name, column_name, data_type
    FROM information_schema.columns JOIN information_schema.tables USING (table_schema, table_name)
    WHERE table_type = 'BASE TABLE' AND table_schema {USERS_SCHEMAS}"""  # noqa: S608


class _InSession(MysqlServer):
    """A `MysqlServer` that reads through an existing session, and so in that session's snapshot."""

    def __init__(self, session: Session) -> None:
        super().__init__(user="")
        self._session = session

    async def checksums(self, table: Table, query: str) -> Checksums:
        with self._session.savepoint():
            return await super().checksums(table, query)

    async def _execute(self, sql: str, arguments: Sequence[object] | None) -> list[Any]:
        try:
            return await asyncio.to_thread(self._session.scan, sql, arguments)
        except asyncio.CancelledError:
            self._session.disconnect()
            raise


@dataclass(frozen=True, slots=True, kw_only=True)
class Comparison:
    """Compares and repairs tables through one session on each server.

    The caller keeps both sessions at the same position of the source's binlog.
    """

    job: Job
    source: Session
    target: Session
    schema: Schema

    def equalize_all(
        self,
        before_snapshot: tuple[Baseline, Logging],
        tables: Mapping[Name, inventory.Table],
        before_copy: Callable[[], None],
    ) -> None:
        """Compare all tables of the source's snapshot, and copy again those that differ.

        Both servers' state is then stored in the job's notes, for the cut-over. Raises Failed if a
        table cannot be made equal.
        """
        theirs, logging = before_snapshot
        ours, since = Baseline.of(self.target), read_only_since(self.target)
        truncated = self._equalize(tables, before_copy)
        ours = ours._replace(ddl_statements=ours.ddl_statements + truncated)
        self.job.remember({BASELINE: json.dumps(Verified(theirs, ours, logging, since))})

    def equalize_changed(self, since: str) -> None:
        """Compare the tables that may have diverged since `equalize_all`, and repair them.

        `since` is the new cluster's `read_only_since`, from before the channel was suspended.
        Raises Failed if a table cannot be made equal.
        """
        doubts = _doubts(self.job, self.source, self.target, since)
        tables = inventory.tables(self.source)
        report_still_equal(self.job.reporter, len(tables.keys() - doubts.keys()))
        for text in _explained(doubts):
            self.job.reporter.notice(text)
        self._equalize({name: table for name, table in tables.items() if name in doubts})

    def report_not_compared(self) -> None:
        """Tell the user which virtual columns exist, since no comparison reads them."""
        if names := self.source.column(_VIRTUAL):
            self.job.reporter.notice(str(note("not compared: virtual columns", names)))

    def _equalize(
        self, tables: Mapping[Name, inventory.Table], before_copy: Callable[[], None] = lambda: None
    ) -> int:
        """Compare the tables, copy again those that differ, and return how many were copied."""
        source, target = _InSession(self.source), _InSession(self.target)
        pair = Pair(source=source, replica=target, has_applied=None)
        sizes_bytes = {Table(*astuple(name)): table.size_bytes for name, table in tables.items()}
        verdicts = compare(pair, sizes_bytes, self.job.reporter)
        differing = [Name(*table) for table in verdicts if verdicts[table] is not Verdict.EQUAL]
        if interrupted := self.job.notes.get(_COPYING):
            name = Name(*json.loads(interrupted))
            if name in inventory.table_names(self.source):
                differing = list(dict.fromkeys([name, *differing]))
        if differing:
            before_copy()
        for name in differing:
            self._copy_again(name)
        return len(differing)

    def _copy_again(self, name: Name) -> None:
        began = time.monotonic()
        self.job.remember({_COPYING: json.dumps(astuple(name))})
        with target_session(self.job.target) as target:
            target.rows("SET foreign_key_checks = OFF, lock_wait_timeout = 30")
            for trigger in target.column(_TRIGGERS, astuple(name)):
                target.rows(f"DROP TRIGGER {quote_name(name.schema)}.{quote_name(trigger)}")
            target.rows(f"TRUNCATE TABLE {name.sql}")
            rows.Loader(self.source, target).copy(name)
        if self.source.rows(_TRIGGERS, astuple(name)):
            self.schema.copy_triggers_of(self.job, name)
        rows.check_copy(self.source, self.target, name)
        self.job.remember({_COPYING: ""})
        text = printable(f"{name} differed, and is copied again")
        self.job.reporter.phase(text, time.monotonic() - began)


def column_difference(source: Session, target: Session) -> str:
    """Describe the tables or columns that only one server has; empty if there are none."""
    odd = set(source.rows(_COLUMNS)) ^ set(target.rows(_COLUMNS))
    text = (
        "only the source or only the new cluster has these tables, or a column of them. After DDL "
        "with sql_log_bin=0, undo that on the source, or --abort and import again"
    )
    return str(note(text, sorted({str(Name(*row[:2])) for row in odd}))) if odd else ""


def last_verified(job: Job) -> Verified | None:
    """The state at the last comparison of all tables, if any. Raises BadUsage for that of a release
    before 2.0.
    """
    try:
        return Verified.parse(job.notes.get(BASELINE, ""))
    except ValueError as error:
        raise begun_by_release_1(job) from error


def is_current(job: Job, source: Session, target: Session) -> bool:
    """Whether all tables were compared, and nothing has invalidated that comparison since."""
    verified = last_verified(job)
    return verified is not None and not verified.lapse(source, target, read_only_since(target))


def slow_cutover_notes(job: Job, source: Session, target: Session) -> tuple[str, ...]:
    """Return a warning and its reasons if a cut-over would now have much to compare."""
    tables = inventory.tables(source)
    if sum(table.size_bytes for table in tables.values()) < _SLOW_BYTES:
        return ()
    doubts = _doubts(job, source, target, read_only_since(target))
    size_bytes = sum(table.size_bytes for name, table in tables.items() if name in doubts)
    if size_bytes < _SLOW_BYTES:
        return ()
    warning = f"--finish compares {size_bytes / 1e6:,.0f} MB while writes stall"
    if not is_current(job, source, target):
        warning += ", unless you run --verify before you stop them"
    return (warning, *_explained(doubts))


def _doubts(job: Job, source: Session, target: Session, since: str) -> dict[Name, str]:
    if verified := last_verified(job):
        return verified.doubts(source, target, since)
    return dict.fromkeys(inventory.table_names(source), "no --verify has compared them")


def _explained(doubts: Mapping[Name, str]) -> Iterator[str]:
    by_reason = defaultdict(list)
    for name, reason in sorted(doubts.items()):
        by_reason[reason].append(str(name))
    for reason, names in by_reason.items():
        yield str(note(f"compared during the stall, because {reason}", names))
