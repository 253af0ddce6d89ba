"""Reads the labels of ENUM and SET columns that MySQL's definitions do not show.

SHOW CREATE TABLE, and so mysqldump, has `?` for each character outside the Basic Multilingual
Plane. Only a row shows such a label, so each is inserted by its number into a temporary table. That
works on a read-only server, and is not in a row-based binlog.
"""

from __future__ import annotations

from boreal.engines.mysql.tokens import quote_name, tokenize
from boreal.mysql_inspection.inventory import USERS_SCHEMAS, Name
from boreal.mysql_inspection.session import Session, SqlFailed

# ruff: noqa: S608 - the queries are composed of constants and quoted names

DOUBTFUL_COLUMNS = """SELECT table_schema, table_name, column_name, CAST(column_type AS CHAR)
    FROM information_schema.columns JOIN information_schema.tables USING (table_schema, table_name)
    WHERE table_type = 'BASE TABLE' AND data_type IN ('enum', 'set') AND column_type LIKE '%?%'
        AND character_set_name IN ('utf8mb4', 'utf16', 'utf16le', 'utf32', 'gb18030')
        AND table_schema """
"""A query for the columns with a `?` in a label. It lacks the condition on the schema's name."""


def read_labels(
    session: Session, schemas: str = USERS_SCHEMAS
) -> dict[Name, dict[str, list[bytes]]]:
    """Read the exact labels of each ENUM or SET column whose definition shows a `?` in one.

    The result is by table and column, in the column's character set. `schemas` is an SQL condition
    on a schema's name. The session must not be in a transaction.
    """
    found: dict[Name, dict[str, list[bytes]]] = {}
    for schema, table, column, shown in session.rows(DOUBTFUL_COLUMNS + schemas):
        try:
            labels = _of_column(session, Name(schema, table), column, shown)
        except SqlFailed as error:
            what = f"reading the labels of {schema}.{table}.{column} by CREATE TEMPORARY TABLES"
            raise error.during(what) from None
        found.setdefault(Name(schema, table), {})[column] = labels
    return found


def _of_column(session: Session, table: Name, column: str, shown: str) -> list[bytes]:
    count = 1 + sum(token.keyword == "," for token in tokenize(shown, 0))
    numbers = (1 << n if shown.startswith("set") else n + 1 for n in range(count))
    values = ",".join(f"({number}, {number})" for number in numbers)
    copy = Name(table.schema, "#boreal labels").sql
    session.rows(
        f"""CREATE TEMPORARY TABLE {copy} (n BIGINT UNSIGNED PRIMARY KEY DEFAULT 0)
        SELECT {quote_name(column)} AS label FROM {table.sql} LIMIT 0"""
    )
    try:
        session.rows(f"INSERT INTO {copy} VALUES {values}")
        return session.column(f"SELECT CAST(label AS BINARY) FROM {copy} ORDER BY n")
    finally:
        session.rows(f"DROP TEMPORARY TABLE {copy}")
