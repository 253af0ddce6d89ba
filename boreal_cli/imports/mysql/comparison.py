"""Compares the tables of a cluster that follows its source, and copies those that differ again.

The binlog has the rows that DML changed, but only the text of DDL. Replaying that may give other
rows, as when it numbers those of a table without a key. So no table that was created or altered
since the last comparison is taken to be equal, whatever the statement was.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Collection
from dataclasses import astuple, dataclass

from boreal_cli.imports.cutover_budget import BUDGET_BYTES, split_by_budget
from boreal_cli.imports.mysql import inventory, rows
from boreal_cli.imports.mysql.dump import identifier
from boreal_cli.imports.mysql.inventory import USERS_SCHEMAS, Name
from boreal_cli.imports.mysql.schema import Schema
from boreal_cli.imports.mysql.session import Session, target_session
from boreal_cli.imports.source import Job, note
from boreal_cli.printable import printable

COMPARED = "compared"
"""A key of `Job.notes`: `Snapshot.defined_until` of the last comparison of all tables, or empty."""
_COPYING = "copying_again"
"""A key of `Job.notes`: the table that may lack rows and triggers, as JSON, or empty."""
_TRIGGERS = """SELECT trigger_name FROM information_schema.triggers
    WHERE event_object_schema = %s AND event_object_table = %s"""
_CASCADING = """SELECT constraint_schema, table_name FROM information_schema.referential_constraints
    WHERE update_rule IN ('CASCADE', 'SET NULL') OR delete_rule IN ('CASCADE', 'SET NULL')"""
"""What a foreign key changes in these tables is not in the binlog."""
_RECOMPUTED = f"""SELECT table_schema, table_name FROM information_schema.columns
    WHERE table_schema {USERS_SCHEMAS} GROUP BY 1, 2
    HAVING max(extra LIKE '%STORED GENERATED%') AND max(data_type = 'timestamp'
        OR generation_expression RLIKE 'unixtime|week|dayname|monthname|_format|aes_| / ')"""  # noqa: S608
"""A replica computes stored columns again, and not always with the writing session's settings."""
_COLUMNS = f"""SELECT table_schema, table_name, column_name, data_type
    FROM information_schema.columns JOIN information_schema.tables USING (table_schema, table_name)
    WHERE table_type = 'BASE TABLE' AND table_schema {USERS_SCHEMAS}"""  # noqa: S608


@dataclass(frozen=True, slots=True, kw_only=True)
class Comparison:
    """Two sessions, which the caller keeps at the same position of the source's binlog."""

    job: Job
    source: Session
    target: Session
    schema: Schema

    def equalize(
        self, names: Collection[Name], before_copy: Callable[[], None] = lambda: None
    ) -> set[Name]:
        """Make these tables equal, or raise Failed. Returns those that were copied again."""
        began = time.monotonic()
        differing = [name for name in names if not self.is_equal(name)]
        if interrupted := self.job.notes.get(_COPYING):
            name = Name(*json.loads(interrupted))
            if name in inventory.table_names(self.source):
                differing = list(dict.fromkeys([name, *differing]))
        if differing:
            self.job.remember({COMPARED: ""})  # a repeated --finish must not miss the consequences
            before_copy()
        for name in differing:
            self._copy_again(name)
        if names:
            text = f"checksums of {len(names):,} tables are equal"
            self.job.reporter.phase(text, time.monotonic() - began)
        return set(differing)

    def equalize_for_cutover(self) -> list[Name]:
        """`equalize` the tables that may differ, and those within the budget; return the rest."""
        tables = inventory.tables(self.source)
        replayed = _altered(self.job, tables) | set(recomputed_tables(self.source))
        suspect = replayed | _written_only_on_source(self.source, self.target)
        small, large = split_by_budget(
            {name: table.size_bytes for name, table in tables.items() if name not in suspect}
        )
        differed = self.equalize([*sorted(suspect), *small])
        more = set(large) if differed else set()
        if more and differed <= replayed:  # else the cause is unknown
            more &= {Name(*row) for row in self.source.rows(_CASCADING)}
        self.equalize(sorted(more))
        return [name for name in large if name not in more]

    def is_equal(self, name: Name) -> bool:
        """Whether the table is equal. It stays locked in neither session's transaction."""
        with self.source.savepoint(), self.target.savepoint():
            return rows.is_equal(self.source, self.target, name)

    def _copy_again(self, name: Name) -> None:
        began = time.monotonic()
        self.job.remember({_COPYING: json.dumps(astuple(name))})
        with target_session(self.job.target) as target:
            target.rows("SET foreign_key_checks = OFF, lock_wait_timeout = 30")
            for trigger in target.column(_TRIGGERS, astuple(name)):
                target.rows(f"DROP TRIGGER {identifier(name.schema)}.{identifier(trigger)}")
            target.rows(f"TRUNCATE TABLE {name.sql}")
            rows.Loader(self.source, target).copy(name)
        if self.source.rows(_TRIGGERS, astuple(name)):
            self.schema.copy_triggers_of(self.job, name)
        rows.check_copy(self.source, self.target, name)
        self.job.remember({_COPYING: ""})
        text = printable(f"{name} differed, and is copied again")
        self.job.reporter.phase(text, time.monotonic() - began)


def column_difference(source: Session, target: Session) -> str:
    """Empty if both servers have the same tables with the same columns; else the problem."""
    odd = set(source.rows(_COLUMNS)) ^ set(target.rows(_COLUMNS))
    text = (
        "only the source or only the new cluster has these tables, or a column of them. After DDL "
        "with sql_log_bin=0, undo that on the source, or --abort and import again"
    )
    return str(note(text, sorted({str(Name(*row[:2])) for row in odd}))) if odd else ""


def slow_cutover_notes(job: Job, source: Session) -> tuple[str, ...]:
    """A warning if the cut-over has much to compare."""
    tables = inventory.tables(source)
    altered = sorted(_altered(job, tables))
    size_bytes = sum(tables[name].size_bytes for name in altered)
    text = (
        f"unless you run --verify first, --finish compares {size_bytes / 1e6:,.0f} MB of tables "
        "that were altered or not compared yet"
    )
    return (str(note(text, list(map(str, altered)))),) if size_bytes > BUDGET_BYTES else ()


def recomputed_tables(source: Session) -> list[Name]:
    """Those with stored generated columns that may depend on a session's settings."""
    return sorted(Name(*row) for row in source.rows(_RECOMPUTED))


def _altered(job: Job, tables: dict[Name, inventory.Table]) -> set[Name]:
    compared = int(job.notes.get(COMPARED) or -1)
    return {name for name, table in tables.items() if table.defined_at > compared}


def _written_only_on_source(source: Session, target: Session) -> set[Name]:
    """Tables whose last write on the source was followed by none here, as with sql_log_bin=0."""
    ours, theirs = inventory.idle_seconds(target), inventory.idle_seconds(source)
    uptime_s = int(target.rows("SHOW GLOBAL STATUS LIKE 'Uptime'")[0][1])
    # The clocks of the two servers begin a second at different moments.
    return {name for name, idle_s in theirs.items() if idle_s + 1 < ours.get(name, uptime_s)}
