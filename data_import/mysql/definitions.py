"""Compares what equal rows do not prove: definitions and indexes that depend on a session.

A stock source logs DDL without most of its session's settings. These checks read both servers and
keep no state, so they hold for the first copy too, and across restarts.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Sequence

from boreal.engines.mysql.tokens import quote_name
from boreal.errors import Failed
from boreal.mysql_inspection import inventory
from boreal.mysql_inspection.definition_reader import float_defaults
from boreal.mysql_inspection.inventory import USERS_SCHEMAS, Name
from boreal.mysql_inspection.labels import read_labels
from boreal.mysql_inspection.session import Row, Session
from boreal.operations.printable import printable
from boreal.operations.reporter import Reporter
from data_import.mysql import full_text, literals
from data_import.source import note

# ruff: noqa: S608 - the queries are composed of constants, quoted names and the server's own text

_WITH_WEEK = " UNION ALL ".join(
    f"""SELECT table_schema, table_name, CAST({text} AS BINARY) FROM information_schema.{view}
    WHERE table_schema {USERS_SCHEMAS} AND {text} LIKE '%week(%'"""
    for text, view in (
        ("generation_expression", "columns"),
        ("column_default", "columns"),
        ("expression", "statistics"),
        ("view_definition", "views"),
        (
            "check_clause",
            (
                "check_constraints JOIN information_schema.table_constraints "
                "USING (constraint_schema, constraint_name)"
            ),
        ),
    )
)
_LAST_ARGUMENT = re.compile(rb",(\d)\)")
"""A pattern for a last argument of one digit, where WEEK() stores `default_week_format`.

Only that digit is compared, since a copy may change the other text of an expression.
"""
_COMPUTED_INDEXES = f"""SELECT DISTINCT table_schema, table_name, index_name
    FROM information_schema.statistics WHERE table_schema {USERS_SCHEMAS}
    AND (expression IS NOT NULL OR (table_schema, table_name, column_name) IN (
        SELECT table_schema, table_name, column_name FROM information_schema.columns
        WHERE extra LIKE 'VIRTUAL%')) ORDER BY 1, 2, 3"""
_COLUMNS = """SELECT column_name, data_type = 'timestamp', CAST(generation_expression AS CHAR)
    FROM information_schema.columns WHERE table_schema = %s AND table_name = %s
    ORDER BY ordinal_position"""
_USES_SETTINGS = re.compile(r"unixtime|week from|dayname|monthname|_format|aes_| / ")


def difference(source: Session, target: Session) -> str:
    """Describe which object definitions differ between the source and the new cluster, and the
    remedy; empty if none do. It reads no rows.
    """
    modes = _week_modes(source).items() ^ _week_modes(target).items()
    if odd := sorted({str(name) for (name, _), _ in modes}):
        text = (
            "WEEK() has another mode here, since the binlog lacks default_week_format. On the "
            "source, define these again with the mode as its second argument"
        )
        return str(note(text, odd))
    # The source is asked only if need be: a read-only Boreal cluster refuses temporary tables.
    ours = read_labels(target)
    labels = (label for table in ours.values() for column in table.values() for label in column)
    theirs = read_labels(source) if any(b"?" in label for label in labels) else {}
    if odd := [str(table) for table in theirs if theirs[table] != ours.get(table)]:
        text = (
            "the binlog has ? for characters of an ENUM or SET in these tables; --abort and import "
            "again"
        )
        return str(note(text, odd))
    exact, copied = float_defaults(source), float_defaults(target)
    if odd := [str(table) for table in exact if exact[table] != copied.get(table)]:
        text = (
            "the binlog has only six digits of a FLOAT's default in these tables. On the source, "
            "set it again with ALTER TABLE ... ALTER ... SET DEFAULT"
        )
        return str(note(text, odd))
    return full_text.token_difference(source, target)


def equalize_indexes(source: Session, target: Session, reporter: Reporter) -> None:
    """Compare the full-text and session-dependent indexes, and rebuild full-text ones that differ.

    Call it once the rows are equal. Raises Failed if an index still differs.
    """
    full_text.equalize(source, target, reporter)
    for table, index, parts in dependent_indexes(source):
        theirs = _entries(source, table, index, parts)
        if not theirs or theirs != _entries(target, table, index, parts):
            raise Failed(printable(f"the index {index} of {table} {full_text.OTHER_RESULTS}"))


def dependent_indexes(source: Session) -> Iterator[tuple[Name, str, list[str]]]:
    """The indexes whose computed entries may depend on a session's settings, with their parts."""
    for schema, name, index in source.rows(_COMPUTED_INDEXES):
        table, columns = Name(schema, name), source.rows(_COLUMNS, (schema, name))
        parts = literals.index_parts(inventory.definition(source, table), index)
        if _depends_on_session(parts, columns):
            yield table, index, parts


def _depends_on_session(parts: Sequence[str], columns: Sequence[Row]) -> bool:
    text = " ".join(part for part in parts if part.startswith("("))

    def is_used(column: str) -> bool:
        # information_schema garbles the other names in an expression.
        return quote_name(column) in text or not (column.isascii() or text.isascii())

    for column, _, expression in reversed(columns):  # each can use only earlier generated columns
        if quote_name(column) in parts or is_used(column):
            text += f" {expression}"
    uses_zone = any(is_timestamp and is_used(column) for column, is_timestamp, _ in columns)
    return uses_zone or bool(_USES_SETTINGS.search(text))


def _week_modes(session: Session) -> Counter[tuple[Name, bytes]]:
    return Counter(
        (Name(schema, name), b"".join(_LAST_ARGUMENT.findall(text)))
        for schema, name, text in session.rows(_WITH_WEEK)
    )


def _entries(session: Session, table: Name, index: str, parts: Sequence[str]) -> list[Row]:
    """A checksum of how many rows the index has under each key that a new session computes.

    No query returns the entries of a functional index, so each key is looked up. Empty if the
    server cannot do that.
    """
    keys = {f"`#key {number}`": part for number, part in enumerate(parts)}
    computed = ", ".join(f"{part} AS {key}" for key, part in keys.items())
    matches = " AND ".join(
        f"{part} {'=' if part.startswith('(') else '<=>'} {key}" for key, part in keys.items()
    )
    found = f"SELECT COUNT(*) FROM {table.sql} FORCE INDEX ({quote_name(index)}) WHERE {matches}"
    texts = ", ".join(f"CRC32(LOWER({key}))" for key in keys)
    query = f"""SELECT SUM(CRC32(CONCAT_WS(',', {texts})) * ({found}))
        FROM (SELECT DISTINCT {computed} FROM {table.sql} USE INDEX ()) AS `#keys`"""
    session.rows("SET time_zone = DEFAULT, optimizer_switch = 'use_invisible_indexes=on'")
    try:
        plan = session.records(f"EXPLAIN FORMAT = TRADITIONAL {query}")
        lookups = [step["ref"] for step in plan if step["key"] == index and step["ref"]]
        is_used = any(lookup.count(",") + 1 >= len(parts) for lookup in lookups)
        return session.scan(query) if is_used else []
    finally:
        session.rows("SET time_zone = '+00:00', optimizer_switch = DEFAULT")
