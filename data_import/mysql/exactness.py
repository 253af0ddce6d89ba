"""Decides which tables are still equal some time after all were compared, without reading rows.

A table is still equal if neither server has written to it. One that was written to is still equal
if all of this holds since the comparison:

1. Neither server has restarted or run DDL (`Baseline`).
2. The source's binlog has every change, as whole rows.
3. Only the replication has written to the new cluster.
4. The table is *exact*: the new cluster stores each row event as the source stored the change.

For 2 and 3, `variables_info` has the time at which any session last set a variable, even for
itself, in a stored program, or with `performance_schema=OFF`.
"""

from __future__ import annotations

import json
from collections.abc import Collection, Iterable, Mapping
from typing import Final, NamedTuple, Self

from boreal.engines.mysql.exactness import CASCADES, GENERATING_TABLES, inexact_tables
from boreal.mysql_inspection import inventory
from boreal.mysql_inspection.inventory import USERS_SCHEMAS, Name
from boreal.mysql_inspection.session import Row, Session
from data_import.mysql.baseline import Baseline

# ruff: noqa: S608 - the queries are composed of constants

_LOGGING: Final = {
    "sql_log_bin": "ON",
    "binlog_format": "ROW",
    "binlog_row_image": "FULL",
    "binlog_row_value_options": "",
}
"""The values that a session needs for its changes to reach the binlog as whole rows."""
_LOGGING_OF_SERVER: Final = _LOGGING | {"log_replica_updates": "ON", "log_slave_updates": "ON"}
_SET_BY_EVERY_SESSION: Final = "sql_big_selects"
"""A variable that every `Session` sets, to test whether the server records the time of a SET."""
_SET_TIMES: Final = """SELECT variable_name, CAST(set_time AS CHAR)
    FROM performance_schema.variables_info WHERE variable_name IN %s AND set_time IS NOT NULL"""
_SESSION_VALUES: Final = """SELECT DISTINCT variable_name, variable_value
    FROM performance_schema.variables_by_thread WHERE variable_name IN %s"""
_LOST_SESSIONS: Final = "SHOW GLOBAL STATUS LIKE 'Performance_schema_thread_instances_lost'"
_SETTING_CHECKS: Final = """SELECT 1 FROM information_schema.triggers
    WHERE LOWER(action_statement) LIKE '%foreign_key_checks%' UNION SELECT 1
    FROM information_schema.routines WHERE LOWER(routine_definition) LIKE '%foreign_key_checks%'"""
"""A query that has a row if a stored program may set `foreign_key_checks` within a statement.

A replica uses the statement's first value throughout, and so may run other cascades.
"""
_COLUMNS: Final = f"""SELECT table_schema, table_name, ordinal_position, column_name, is_nullable,
    REGEXP_REPLACE(column_type, '^([a-z]*int|year)[(][0-9]+[)]', '$1'),
    REPLACE(collation_name, 'utf8mb3', 'utf8'), column_key = 'PRI'
    FROM information_schema.columns WHERE table_schema {USERS_SCHEMAS}"""
"""A query for the columns' definitions, in a form that is the same in all supported versions.

Only a table from before MySQL 8.0.19 shows the display width of an integer, and utf8mb3 was called
utf8 before 8.0.30.
"""


class Verified(NamedTuple):
    """The state of both servers just before a comparison that left all tables equal."""

    source: Baseline
    target: Baseline
    logging: Logging
    read_only_since: str
    """When the new cluster's `super_read_only` was turned on; empty if it was off."""

    @classmethod
    def parse(cls, text: str) -> Self | None:
        """Parse the `json.dumps` of an instance. None for no text; ValueError for another."""
        if not text:
            return None
        source, target, logging, since = json.loads(text)
        return cls(Baseline(*source), Baseline(*target), Logging(*logging), since)

    def lapse(self, source: Session, target: Session, since: str) -> str:
        """Say which event has invalidated the last comparison of all tables; empty if none has.

        `since` is the new cluster's present `read_only_since`.
        """
        for server, baseline, session in (
            ("the source", self.source, source),
            ("the new cluster", self.target, target),
        ):
            if not baseline.holds(session):
                return f"{server} has restarted or run DDL since the last comparison"
        now = _set_times(source, _LOGGING)
        if names := [name for name in _LOGGING if now.get(name) != self.logging.set_at.get(name)]:
            return f"a session of the source has set {names[0]} since the last comparison"
        if not since or since != self.read_only_since:
            return "the new cluster has accepted writes since the last comparison began"
        return ""

    def doubts(self, source: Session, target: Session, since: str) -> dict[Name, str]:
        """The source's tables that may differ once the last change is applied, and why.

        `since` is the new cluster's `read_only_since`, from after it has applied that change.
        """
        tables = inventory.table_names(source)
        unchanged = self.source.unchanged_tables(source) & self.target.unchanged_tables(target)
        kept = self.source.kept_tables(source) & self.target.kept_tables(target)
        written = tables - unchanged
        found = _inexact_tables(source, target, written)
        found |= dict.fromkeys(written - kept, "they were created since the last comparison began")
        # If a trigger sets this variable, a replica still uses the statement's first value.
        # A transaction that was open at the comparison may have set it before that time.
        set_at = _set_time(source, "foreign_key_checks")
        if set_at != self.logging.foreign_key_checks_set_at or source.rows(_SETTING_CHECKS):
            reason = "a foreign key cascades to them, and a session may have set foreign_key_checks"
            found |= dict.fromkeys(_names(source.rows(CASCADES)) & written, reason)
        while children := _cascading_from_others(source, tables - found.keys()) & written:
            found |= dict.fromkeys(children, "a foreign key cascades to them from such a table")
        # This comes last, so that it covers the time of the queries above.
        if reason := self.lapse(source, target, since) or self.logging.gap:
            return dict.fromkeys(written, reason)
        return found


class Logging(NamedTuple):
    """The evidence that a server's binlog gets every change, valid while `set_at` is unchanged."""

    set_at: dict[str, str]
    """When each of the variables that affect the binlog was last set, if ever."""
    gap: str
    """Why the binlog may lack changes even if no variable is set again; empty if it lacks none."""
    foreign_key_checks_set_at: str
    """When any session last set `foreign_key_checks`; empty if none has."""

    @classmethod
    def of(cls, source: Session) -> Self:
        """Inspect the source now. The times are read first, so that any later SET changes them."""
        set_at = _set_times(source, _LOGGING)
        checks_set_at = _set_time(source, "foreign_key_checks")
        gap = _gap_of_server(source) or _gap_of_sessions(source, set_at)
        return cls(set_at, gap, checks_set_at)


def read_only_since(target: Session) -> str:
    """When `super_read_only` was turned on; empty if it is off."""
    is_on = target.value("SELECT @@global.super_read_only")
    return _set_time(target, "super_read_only") if is_on else ""


def _set_time(session: Session, variable: str) -> str:
    return _set_times(session, [variable]).get(variable, "")


def _set_times(session: Session, variables: Collection[str]) -> dict[str, str]:
    return dict[str, str](session.rows(_SET_TIMES, [tuple(variables)]))


def _gap_of_server(source: Session) -> str:
    settings = inventory.variables(source)
    for name, needed in _LOGGING_OF_SERVER.items():
        if settings.get(name, needed) != needed:
            return f"the source has {name}={settings[name]}"
    if any(inventory.binlog_status(source)[2:4]):
        return "the source has binlog filters"
    if not _set_time(source, _SET_BY_EVERY_SESSION):
        return "the source does not show whether a session sets sql_log_bin"
    return ""


def _gap_of_sessions(source: Session, set_at: Mapping[str, str]) -> str:
    if not set_at:
        return ""
    values = source.rows(_SESSION_VALUES, [tuple(_LOGGING)])
    if not values or int(source.rows(_LOST_SESSIONS)[0][1]):
        return (
            f"a session of the source has set {min(set_at)}, and its performance_schema does not "
            "show whether that session has ended"
        )
    for name, value in values:
        if value != _LOGGING[name]:
            return f"a session of the source had {name}={value} when the last comparison began"
    return ""


def _inexact_tables(source: Session, target: Session, tables: set[Name]) -> dict[Name, str]:
    """Return the `tables` whose row events may be applied inexactly, each with the reason."""
    generating = source.rows(GENERATING_TABLES) + target.rows(GENERATING_TABLES)
    cascades = source.rows(CASCADES), target.rows(CASCADES)
    shared = inexact_tables([(each.schema, each.name) for each in tables], generating, *cascades)
    columns = set(source.rows(_COLUMNS))
    inexact = {
        # A replica then has to find each row by comparing its values.
        "they have no primary key": tables - _names(row for row in columns if row[-1]),
        "their columns are defined differently here": _names(columns ^ set(target.rows(_COLUMNS))),
    }
    return {Name(*table): reason.value for table, reason in shared.items()} | {
        name: reason for reason, names in inexact.items() for name in names & tables
    }


def _cascading_from_others(source: Session, equal: set[Name]) -> set[Name]:
    """Return the `equal` tables to which a foreign key cascades from a table outside that set."""
    return equal & _names(row for row in source.rows(CASCADES) if Name(*row[2:4]) not in equal)


def _names(rows: Iterable[Row]) -> set[Name]:
    return {Name(*row[:2]) for row in rows}
