"""The queries for a checksum of a table's rows, by which two MySQL servers are compared.

It hashes each row and adds the hashes, so it needs no key or order and counts duplicates. Unlike
CHECKSUM TABLE, it does not depend on the row format or the server's version. Nor does it depend on
the session's time zone or character set. Both sessions must have the same SQL mode.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Final

from boreal.engines.mysql.tokens import TableName, quote_name

COLUMNS: Final = """SELECT column_name, CAST(data_type AS CHAR) FROM information_schema.columns
    WHERE table_schema = %s AND table_name = %s AND extra NOT LIKE '%%VIRTUAL GENERATED%%'
    ORDER BY ordinal_position"""
"""A query for the name and type of each stored column; its arguments are a `TableName`."""

_NESTED_TYPE: Final = "CAST(JSON_TYPE(COALESCE(`#member`, `#element`)) AS BINARY)"
_NESTED_TYPES: Final = f"""SELECT SUM(CAST(CONV(LEFT(MD5(CONCAT_WS(',',
        IFNULL(`#m`, 0), IFNULL(`#e`, 0), {_NESTED_TYPE})), 15), 16, 10) AS UNSIGNED))
    FROM JSON_TABLE(COALESCE({{0}}), '$' COLUMNS (
        NESTED PATH '$**.*' COLUMNS (`#m` FOR ORDINALITY, `#member` JSON PATH '$'),
        NESTED PATH '$**[*]' COLUMNS (`#e` FOR ORDINALITY, `#element` JSON PATH '$'))) AS `#values`
    WHERE {_NESTED_TYPE} NOT IN ('STRING', 'OBJECT', 'ARRAY', 'BOOLEAN', 'NULL')"""  # noqa: S608
"""SQL for a hash of the position and type of each number, date, time and binary value in a JSON
document.

The document's text does not show these types. Its binary form does, but that also depends on
earlier partial updates, and no function returns it. JSON_TABLE refuses a bare column of a query
with GROUP BY, hence COALESCE.
"""
_AS_TEXT: Final = {
    **dict.fromkeys(("tinyint", "smallint", "mediumint", "int", "bigint", "decimal"), "{}"),
    **dict.fromkeys(("date", "time", "datetime", "year"), "{}"),
    "bit": "{} + 0",
    "float": "{} + 0e0",  # by itself it prints only six digits
    "double": "{} + 0e0",
    "timestamp": "UNIX_TIMESTAMP({})",
    "json": f"CONCAT_WS(':', MD5({{0}}), JSON_TYPE({{0}}), ({_NESTED_TYPES}))",
}
"""The SQL expression that turns a column into text, by column type. Any other type is hashed first,
so that no row's text exceeds max_allowed_packet.
"""
_WITH_STRINGS: Final = _AS_TEXT | dict.fromkeys(
    ("char", "varchar"), "CONCAT(LENGTH({0}), ':', CAST({0} AS BINARY))"
)
"""Quicker expressions, for columns of equal types. A row has at most 64 KiB of these strings."""


def row_text(columns: Iterable[tuple[str, str]], as_text: Mapping[str, str] = _AS_TEXT) -> str:
    """An SQL expression that joins a row's values into a short text. `columns` are names and
    types.
    """
    texts = (as_text.get(kind, "MD5({})").format(quote_name(name)) for name, kind in columns)
    values = "".join(f", IFNULL(CAST({text} AS BINARY), 'null')" for text in texts)
    return f"CONCAT_WS(',', ''{values})"


def row_hash(columns: Iterable[tuple[str, str]], as_text: Mapping[str, str] = _AS_TEXT) -> str:
    """An SQL expression for a 60-bit hash of a row's `columns`, which are names and types."""
    return f"CAST(CONV(LEFT(MD5({row_text(columns, as_text)}), 15), 16, 10) AS UNSIGNED)"


def checksum_query(table: TableName, columns: Iterable[tuple[str, str]]) -> str:
    """A query, without arguments, for a table's number of rows and the sum of their hashes."""
    hashed = row_hash(columns, _WITH_STRINGS)
    return f"SELECT COUNT(*), IFNULL(SUM({hashed}), 0) FROM {table.quoted}"  # noqa: S608
