"""Reads the definitions of a server's objects exactly, for imports and for `boreal_database`.

The output of SHOW CREATE is not enough. It is converted unless it is read as bytes, and even then a
table's has `?` for some characters of an ENUM's labels, and only six digits of a FLOAT's default.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from graphlib import TopologicalSorter

from pymysql.converters import escape_string

from boreal.engines.mysql.tokens import quote_name
from boreal.engines.mysql.tool_comment import TOOL_COMMENT
from boreal.errors import Failed
from boreal.mysql_inspection.inventory import USERS_SCHEMAS, Name, column_default, show_create
from boreal.mysql_inspection.labels import read_labels
from boreal.mysql_inspection.session import Row, Session
from boreal.mysql_inspection.syntax import LABELS, NAME, unquote
from boreal.operations.printable import printable

# ruff: noqa: S608 - the queries are composed of constants, quoted names and the server's own text

SET_FOR_TABLES = (
    f"{TOOL_COMMENT} SET sql_mode = 'NO_AUTO_VALUE_ON_ZERO,ALLOW_INVALID_DATES', "
    "time_zone = '+00:00', foreign_key_checks = OFF, restrict_fk_on_non_standard_key = OFF"
)
"""The statement after which a session can create any table of the source, in any order."""
_FLOATS = """SELECT table_schema, table_name, column_name
    FROM information_schema.columns JOIN information_schema.tables USING (table_schema, table_name)
    WHERE table_type = 'BASE TABLE' AND data_type = 'float' AND numeric_scale IS NULL
        AND column_default IS NOT NULL AND extra NOT LIKE '%GENERATED%' AND table_schema """
_FLOAT_DEFAULT = re.compile(rb"(?P<column>\n  %s float\b[a-zA-Z ]* DEFAULT )'[^']*'" % NAME)
_NAMES = re.compile(rb"""\A(?:`[^`]*`|"[^"]*"|'[^']*'|[^`"'])*?(?:\(| FOR EACH ROW | DO )""")
_RETURNS = re.compile(rb"\) RETURNS .*")
_COMMENT = re.compile(rb"\n    COMMENT .*")
"""A pattern for a routine's COMMENT clause.

SHOW CREATE has this part, `_NAMES` and `_RETURNS` in UTF-8, and the rest of a program as its client
sent it.
"""
_HAS_COMMENT = """SELECT routine_comment != '' FROM information_schema.routines
    WHERE routine_type = %s AND routine_schema = %s AND routine_name = %s"""
_ENABLED_EVENT = re.compile(
    rb"\A(CREATE DEFINER=%s@%s EVENT %s ON SCHEDULE .*? ON COMPLETION (?:NOT )?PRESERVE )(\w+)"
    % (NAME, NAME, NAME)
)


@dataclass(frozen=True, slots=True, kw_only=True)
class Definition:
    """The statement that creates an object, and what a session needs to run it."""

    kind: str
    """The object's type as SHOW CREATE names it, such as TABLE."""
    name: Name
    text: bytes
    """The CREATE statement, in the character set that the statements in `before` choose."""
    before: tuple[bytes, ...] = ()
    after: tuple[bytes, ...] = ()

    def __str__(self) -> str:
        return (
            f"the {self.kind.lower()} {self.name.schema if self.kind == 'DATABASE' else self.name}"
        )


def float_defaults(session: Session, schemas: str = USERS_SCHEMAS) -> dict[Name, dict[str, float]]:
    """Read the exact constant default of each FLOAT column, by table and column.

    `schemas` is an SQL condition on a schema's name.
    """
    found: dict[Name, dict[str, float]] = {}
    for schema, name, column in session.rows(_FLOATS + schemas):
        table = Name(schema, name)
        # A FLOAT is sent with six digits too, and a DOUBLE with all.
        found.setdefault(table, {})[column] = column_default(session, table, column, "* 1e0")
    return found


class DefinitionReader:
    """Reads the definitions of the objects in some databases. Every method raises SqlFailed."""

    def __init__(self, session: Session, databases: Sequence[str]) -> None:
        """Read through `session`, which must not be in a transaction. Its database changes."""
        self._session = session
        names = ", ".join(f"'{escape_string(database)}'" for database in databases)
        self._schemas = f"IN ({names or 'NULL'})"
        self._collations = dict[str, str](
            self._listed("schema_name, default_collation_name", "schemata", "schema_name")
        )

    def all_but_triggers(self) -> Iterator[Definition]:
        """Yield all definitions but the triggers', in an order in which they can be created.

        An enabled event is defined with DISABLE ON REPLICA.
        """
        for database in self._collations:
            text = show_create(self._session, f"DATABASE IF NOT EXISTS {quote_name(database)}")[1]
            name = Name(database, "")
            yield Definition(kind="DATABASE", name=name, text=text, before=(b"SET NAMES utf8mb4",))
        yield from self._tables()
        routines = "routine_type, routine_schema, routine_name"
        for kind, *routine in self._listed(routines, "routines", "routine_schema"):
            yield self._program(kind, Name(*routine))
        for event in self._listed("event_schema, event_name", "events", "event_schema"):
            yield self._program("EVENT", Name(*event))
        yield from self._views()

    def triggers(self, table: str | None = None) -> Iterator[Definition]:
        """Yield the definitions of all triggers, or of one table's, in firing order."""
        columns = "action_order, trigger_schema, trigger_name, event_object_table"
        for _, schema, name, owner in sorted(self._listed(columns, "triggers", "trigger_schema")):
            if table in {None, owner}:
                yield self._program("TRIGGER", Name(schema, name))

    def _tables(self) -> Iterator[Definition]:
        labels = read_labels(self._session, self._schemas)
        defaults = float_defaults(self._session, self._schemas)
        for schema, table, kind in self._listed("table_schema, table_name, table_type", "tables"):
            if kind == "BASE TABLE":
                name = Name(schema, table)
                text = self._show("TABLE", name)[1]
                text = _corrected(text, labels.get(name, {}), defaults.get(name, {}))
                before = (*_using(schema), SET_FOR_TABLES.encode())
                yield Definition(kind="TABLE", name=name, text=text, before=before)

    def _views(self) -> Iterator[Definition]:
        """Yield the views' definitions, each after those of the views that it reads."""
        views = {
            Name(*row): set[Name]() for row in self._listed("table_schema, table_name", "views")
        }
        columns = "view_schema, view_name, table_schema, table_name"
        for row in self._listed(columns, "view_table_usage", "view_schema"):
            view, read = Name(*row[:2]), Name(*row[2:])
            if view in views and read in views and read != view:
                views[view].add(read)
        for name in TopologicalSorter(views).static_order():
            _, text, character_set, collation = self._show("VIEW", name)
            before = (*_using(name.schema), _settings(b"", character_set, collation))
            yield Definition(kind="VIEW", name=name, text=text, before=before)

    def _program(self, kind: str, name: Name) -> Definition:
        """Read a routine, trigger or event, with the settings under which it was created."""
        _, mode, *shown = self._show(kind, name)
        before, after = [*_using(name.schema)], []
        if kind == "EVENT":
            before.append(b"SET time_zone = '%b'" % shown.pop(0))
        text, character_set, collation, of_database, *_ = shown
        if text is None:
            raise Failed(printable(f"the account cannot read {name}; grant it SHOW_ROUTINE"))
        if kind == "EVENT":
            text = _ENABLED_EVENT.sub(_disabled, text)
        if not (text.isascii() or character_set.startswith(b"utf8")):
            text = self._in_character_set(kind, name, text, character_set.decode())
        if of_database != (current := self._collations[name.schema].encode()):
            before.append(b"ALTER DATABASE COLLATE '%b'" % of_database)
            after.append(b"ALTER DATABASE COLLATE '%b'" % current)
        before.append(_settings(mode, character_set, collation))
        return Definition(kind=kind, name=name, text=text, before=(*before,), after=(*after,))

    def _in_character_set(self, kind: str, name: Name, text: bytes, character_set: str) -> bytes:
        def converted(part: re.Match[bytes]) -> bytes:
            query = f"SELECT CAST(CONVERT(%s USING {character_set}) AS BINARY)"
            return bytes(self._session.value(query, (part[0].decode(),)))

        has_comment = any(self._session.column(_HAS_COMMENT, (kind, name.schema, name.name)))
        for part, is_there in (
            (_NAMES, True),
            (_RETURNS, kind == "FUNCTION"),
            (_COMMENT, has_comment),
        ):
            text = part.sub(converted, text, count=1) if is_there else text
        return text

    def _show(self, kind: str, name: Name) -> Row:
        # In its own database, the server leaves that name out of a view's definition.
        self._session.rows(f"USE {quote_name(name.schema)}")
        return show_create(self._session, f"{kind} {quote_name(name.name)}")

    def _listed(self, columns: str, view: str, schema: str = "table_schema") -> list[Row]:
        return self._session.rows(
            f"""SELECT {columns} FROM information_schema.{view}
            WHERE {schema} {self._schemas} ORDER BY {columns}"""
        )


def _using(database: str) -> tuple[bytes, bytes]:
    return b"SET NAMES utf8mb4", f"USE {quote_name(database)}".encode()


def _settings(*values: bytes) -> bytes:
    return b"SET sql_mode = '%b', character_set_client = '%b', collation_connection = '%b'" % values


def _disabled(event: re.Match[bytes]) -> bytes:
    return event[1] + b"DISABLE ON REPLICA" if event[5] == b"ENABLE" else event[0]


def _corrected(table: bytes, labels: dict[str, list[bytes]], defaults: dict[str, float]) -> bytes:
    """Put the exact ENUM and SET labels and FLOAT defaults into a CREATE TABLE statement."""

    def with_labels(found: re.Match[bytes]) -> bytes:
        if (exact := labels.get(unquote(found[2]))) is None:
            return found[0]
        return found["column"] + ",".join(f"x'{label.hex()}'" for label in exact).encode()

    def with_default(found: re.Match[bytes]) -> bytes:
        exact = defaults.get(unquote(found[2]))
        return found[0] if exact is None else found["column"] + f"'{exact!r}'".encode()

    return _FLOAT_DEFAULT.sub(with_default, LABELS.sub(with_labels, table))
