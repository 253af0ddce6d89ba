"""A template on MySQL, which cannot copy a database: each copy runs its definitions again."""

# ruff: noqa: S608 - names are quoted or generated

from __future__ import annotations

import re
from collections.abc import Iterator
from functools import cached_property
from graphlib import TopologicalSorter
from typing import Any, Final
from urllib.parse import urlsplit

import pymysql
from pymysql.constants import ER

from boreal.errors import BadUsage
from boreal.testing.template import TEMPLATE

_LOADING: Final = (
    "SET foreign_key_checks = 0, collation_connection = utf8mb4_0900_ai_ci, "
    "sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES'"
)
"""Tables can then be created in any order, and take every value that the template has."""
_OWN_NAME: Final = re.compile(rf"\b{TEMPLATE}\b")
_COPY: Final = "\0copy\0"
"""Stands for the copy's name in a statement. The server escapes this character in a literal."""
_LAST_OF_THREE_BYTES: Final = "\uffff"


class MysqlTemplate:
    """See `Template`."""

    def __init__(self, dsn: str) -> None:
        url = urlsplit(dsn)
        self._connection = pymysql.connect(
            host=url.hostname,
            port=url.port or 0,
            user=url.username,
            password=url.password or "",
            autocommit=True,
            init_command="SET wait_timeout = 31536000, max_execution_time = 0",
        )

    def create(self) -> None:
        """Create the template, empty."""
        self._query(f"CREATE DATABASE {TEMPLATE}")

    def finish(self) -> None:
        """Also make one copy, so that what cannot be copied fails the preparation."""
        self._end_sessions(TEMPLATE)
        for (event,) in self._listed("event_name", "events", "event_schema"):
            raise _refusal(f"the event {event} would run in the template too, and change it")
        trial = f"{TEMPLATE}_trial"
        try:
            self._check_labels()
            self.copy(trial)
        except pymysql.MySQLError as error:
            raise _refusal(str(error)) from error
        self.drop(trial)

    def warm(self) -> None:
        """Nothing to do: the first copy fetches the pages."""

    def copy(self, name: str) -> None:
        """Copy tables with their rows and counters, routines, views and triggers."""
        for statement in self._statements:
            self._query(statement.replace(_COPY, name))

    def drop(self, name: str) -> None:
        """An open transaction of the test would block the drop."""
        self._end_sessions(name)
        self._query(f"DROP DATABASE IF EXISTS {name}")

    def lsn(self) -> int:
        """The end of InnoDB's redo, in bytes."""
        return int(self._query("SHOW GLOBAL STATUS LIKE 'Innodb_redo_log_current_lsn'")[0][1])

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()

    @cached_property
    def _statements(self) -> list[str]:
        """What makes a copy. Triggers come after the rows, or they would fire."""
        self._query(f"USE {TEMPLATE}")
        self._query(_LOADING)
        ((collation,),) = self._listed("default_collation_name", "schemata", "schema_name")
        statements = [f"CREATE DATABASE {_COPY} COLLATE {collation}", f"USE {_COPY}", _LOADING]
        statements += self._tables()
        for kind, name in self._listed("routine_type, routine_name", "routines", "routine_schema"):
            statements += self._program(kind, name)
        statements += self._views()
        triggers = self._listed("action_order, trigger_name", "triggers", "trigger_schema")
        for _, name in sorted(triggers):
            statements += self._program("TRIGGER", name)
        return statements

    def _tables(self) -> Iterator[str]:
        columns = self._listed("table_name, column_name, generation_expression", "columns")
        for table, kind in self._listed("table_name, table_type", "tables"):
            if kind != "BASE TABLE":
                continue
            name = _quoted(table)
            yield self._query(f"SHOW CREATE TABLE {name}")[0][1]
            if self._query(f"SELECT 1 FROM {name} LIMIT 1"):
                stored = ", ".join(
                    _quoted(column)
                    for owner, column, expression in columns
                    if owner == table and not expression
                )
                yield f"INSERT INTO {name} ({stored}) SELECT {stored} FROM {TEMPLATE}.{name}"

    def _program(self, kind: str, name: str) -> Iterator[str]:
        """A routine or a trigger keeps the SQL mode and the collation of its creation."""
        _, mode, text, _, collation, *_ = self._query(f"SHOW CREATE {kind} {_quoted(name)}")[0]
        yield f"SET sql_mode = '{mode}', collation_connection = '{collation}'"
        yield _OWN_NAME.sub(_COPY, text)

    def _views(self) -> Iterator[str]:
        """Each view comes after those that it reads."""
        views: dict[str, set[str]] = {
            name: set() for (name,) in self._listed("table_name", "views")
        }
        for view, table in self._listed("view_name, table_name", "view_table_usage"):
            if view in views and table in views and table != view:
                views[view].add(table)
        for name in TopologicalSorter(views).static_order():
            _, text, _, collation = self._query(f"SHOW CREATE VIEW {_quoted(name)}")[0]
            yield f"SET sql_mode = '', collation_connection = '{collation}'"
            yield _OWN_NAME.sub(_COPY, text)

    def _check_labels(self) -> None:
        """SHOW CREATE TABLE has `?` for each four-byte character in a label of an ENUM or a SET."""
        columns = self._listed("table_name, column_name, data_type, column_type", "columns")
        probe = f"{TEMPLATE}.boreal_labels"
        for table, column, kind, declared in columns:
            if kind not in {"enum", "set"} or "?" not in declared:
                continue
            source = f"SELECT {_quoted(column)} FROM {TEMPLATE}.{_quoted(table)} LIMIT 0"
            numbers = range(declared.count("','") + 1)
            values = ", ".join(f"({1 << n if kind == 'set' else n + 1})" for n in numbers)
            self._query(f"CREATE TEMPORARY TABLE {probe} {source}")
            self._query(f"INSERT IGNORE INTO {probe} VALUES {values}")
            labels = "".join(str(label) for (label,) in self._query(f"SELECT * FROM {probe}"))
            self._query(f"DROP TEMPORARY TABLE {probe}")
            if any(character > _LAST_OF_THREE_BYTES for character in labels):
                raise _refusal(f"MySQL cannot show the four-byte characters of {table}.{column}")

    def _end_sessions(self, database: str) -> None:
        sessions = "SELECT id FROM information_schema.processlist"
        for (session,) in self._query(
            f"{sessions} WHERE db = '{database}' AND id <> CONNECTION_ID()"
        ):
            try:
                self._query(f"KILL {session}")
            except pymysql.MySQLError as error:
                if error.args[0] != ER.NO_SUCH_THREAD:  # it has just ended
                    raise

    def _listed(self, columns: str, view: str, schema: str = "table_schema") -> list[Any]:
        """The template's rows in a view of the information schema."""
        return self._query(
            f"SELECT {columns} FROM information_schema.{view} WHERE {schema} = '{TEMPLATE}'"
        )

    def _query(self, statement: str) -> list[Any]:
        with self._connection.cursor() as cursor:
            cursor.execute(statement)
            return list(cursor.fetchall())


def _quoted(name: str) -> str:
    return "`" + name.replace("`", "``") + "`"


def _refusal(why: str) -> BadUsage:
    return BadUsage(
        f"the template cannot be copied: {why}. Leave that out of boreal_prepare, or use the "
        "fixture boreal_dsn, which clones a whole cluster"
    )
