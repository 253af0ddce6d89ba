"""Finds the ENUM and SET labels and the defaults that an import cannot copy exactly."""

from __future__ import annotations

from collections.abc import Iterator

from boreal.mysql_inspection.inventory import USERS_SCHEMAS, Name, column_default, definition
from boreal.mysql_inspection.labels import DOUBTFUL_COLUMNS, read_labels
from boreal.mysql_inspection.session import Session, SqlFailed
from data_import.source import Finding, refused

# ruff: noqa: S608 - the queries are composed of constants and quoted names

_DOUBTFUL_DEFAULTS = f"""SELECT table_schema, table_name, column_name
    FROM information_schema.columns JOIN information_schema.tables USING (table_schema, table_name)
    WHERE table_type = 'BASE TABLE' AND table_schema {USERS_SCHEMAS} AND column_default LIKE '%?%'
        AND character_set_name = 'utf8mb4' AND extra NOT LIKE '%GENERATED%'"""


def check_labels(source: Session) -> Iterator[Finding]:
    """Yield a refusal if the account lacks the privilege that `read_labels` needs."""
    try:
        read_labels(source)
    except SqlFailed as error:
        if not error.is_denial:
            raise
        yield refused(
            "a ? in an ENUM or SET may stand for a character such as an emoji; to read these "
            "labels, the account needs CREATE TEMPORARY TABLES",
            [".".join(row[:3]) for row in source.rows(DOUBTFUL_COLUMNS + USERS_SCHEMAS)],
        )


def lost_defaults(source: Session) -> Iterator[str]:
    """The columns whose default a dump would change. Newer servers print it in hexadecimal."""
    for schema, name, column in source.rows(_DOUBTFUL_DEFAULTS):
        table = Name(schema, name)
        default = column_default(source, table, column) or ""
        is_wide = max(default, default="") > "\uffff"
        if is_wide and default.encode().hex().upper() not in definition(source, table):
            yield f"{table}.{column}"
