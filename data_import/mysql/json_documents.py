"""SQL that reproduces a JSON document of the source, with the type of each value. Pure.

A document's text does not show which values are DECIMALs, unsigned, dates or binary, and MySQL's
parser gets the last digit of many doubles wrong. The source lists the values that parsing would
change. A document without any is copied as text; the others are built by functions.
"""

from __future__ import annotations

import base64
import itertools
import json
from collections import defaultdict
from collections.abc import Mapping
from typing import Any

from boreal.engines.mysql.tokens import quote_name
from boreal.errors import Failed
from boreal.operations.printable import printable

# ruff: noqa: S608 - the queries are composed of constants, quoted names and encoded values

REMEDY = (
    "On the source, turn such values into strings with UPDATE ... SET {0} = CAST({0} AS CHAR), or "
    "import a dump, which does the same"
)
"""The advice for a JSON value that cannot be copied. Format it with the column's quoted name."""
SUBQUERY = b" FROM JSON_TABLE("
"""Text that occurs in a document's SQL once for each subquery that needs temporary tables."""
_MAX_SIGNED = 2**32 - 1
"""The largest integer that MySQL's JSON parser stores as signed."""
_VALUE = "COALESCE(`#member`, `#element`, `#root`)"
_CHANGED_TYPES = f"""SELECT JSON_OBJECTAGG(
        COALESCE(CONCAT('m', `#m`), CONCAT('e', `#e`), 'root'), JSON_TYPE({_VALUE}))
    FROM JSON_TABLE({{0}}, '$' COLUMNS (
        NESTED PATH '$' COLUMNS (`#root` JSON PATH '$'),
        NESTED PATH '$**.*' COLUMNS (`#m` FOR ORDINALITY, `#member` JSON PATH '$'),
        NESTED PATH '$**[*]' COLUMNS (`#e` FOR ORDINALITY, `#element` JSON PATH '$'))) AS `#values`
    WHERE CASE CAST(JSON_TYPE({_VALUE}) AS BINARY)
        WHEN 'STRING' THEN FALSE WHEN 'OBJECT' THEN FALSE WHEN 'ARRAY' THEN FALSE
        WHEN 'BOOLEAN' THEN FALSE WHEN 'NULL' THEN FALSE
        WHEN 'INTEGER' THEN {_VALUE} > {_MAX_SIGNED}
        WHEN 'UNSIGNED INTEGER' THEN {_VALUE} <= {_MAX_SIGNED}
        WHEN 'DOUBLE' THEN {_VALUE} != CAST(CAST({_VALUE} AS CHAR) AS JSON)
        ELSE {_VALUE} IS NOT NULL END"""
"""A subquery for the type of each value that parsing the document's text would change.

The types are keyed by position. Objects' members and arrays' elements are numbered separately:
first those of a container, then those within each of them.
"""
_CASTS = {
    "INTEGER": "SIGNED",
    "UNSIGNED INTEGER": "UNSIGNED",
    "DOUBLE": "DOUBLE",
    "DATE": "DATE",
    "TIME": "TIME(6)",
    "DATETIME": "DATETIME(6)",
}
_BLOBS = {"type249": "TINYBLOB", "type250": "MEDIUMBLOB", "type251": "LONGBLOB", "type252": "BLOB"}


class _Number(str):
    """A number's text, with all its digits."""

    __slots__ = ()


def expression(column: str) -> str:
    """The SQL expression that reads a JSON column on the source, as input for `literal`."""
    name = quote_name(column)
    parts = (f"IFNULL(CAST(({x}) AS BINARY), '')" for x in (_CHANGED_TYPES.format(name), name))
    return "CONCAT({}, '|', {})".format(*parts)


def literal(result: bytes, table: str, column: str) -> bytes:
    """Build the SQL for a JSON document from the result of `expression`.

    Raises Failed if no SQL gives one of the document's values.
    """
    types, _, text = result.partition(b"|")
    if not text:
        return b"NULL"
    if not types:
        return b"CONVERT('%b' USING utf8mb4)" % text.replace(b"\\", b"\\\\").replace(b"'", b"''")
    decoded = text.decode(errors="surrogateescape")
    document = json.loads(decoded, parse_float=_Number, parse_int=_Number)
    return _Builder(json.loads(types), table, column).build(document).encode()


class _Builder:
    """Writes the SQL expression that reproduces one JSON document, given its values' types from the
    query `_CHANGED_TYPES`.
    """

    def __init__(self, types: Mapping[str, str], table: str, column: str) -> None:
        self._types, self._table, self._column = types, table, column
        self._members, self._elements = itertools.count(1), itertools.count(1)
        self._by_column_type: dict[str, list[str]] = defaultdict(list)

    def build(self, document: object) -> str:
        sql = f"CAST({self._value(document, 'root')} AS JSON)"
        tables = [
            f"(SELECT JSON_ARRAYAGG(v) AS v FROM JSON_TABLE(JSON_ARRAY({','.join(values)}), "
            f"_utf8mb4'$[*]' COLUMNS (v {column_type} PATH _utf8mb4'$')) AS t) AS `{column_type}`"
            for column_type, values in self._by_column_type.items()
        ]
        return f"(SELECT {sql} FROM {','.join(tables)})" if tables else sql

    def _value(self, value: Any, position: str) -> str:
        if kind := self._types.get(position):
            return self._typed(value, kind)
        match value:
            case dict():
                positions = {key: f"m{next(self._members)}" for key in value}
                members = (f"{_string(x)},{self._value(value[x], positions[x])}" for x in value)
                return f"JSON_OBJECT({','.join(members)})"
            case list():
                elements = map(
                    self._value, value, [f"e{next(self._elements)}" for _ in value], strict=False
                )
                return f"JSON_ARRAY({','.join(elements)})"
            case _Number():
                return f"CAST(_utf8mb4'{value}' AS JSON)"
            case str():
                return _string(value)
            case _:
                return json.dumps(value)

    def _typed(self, text: str, kind: str) -> str:
        if kind in _CASTS:
            return f"CAST({_string(text)} AS {_CASTS[kind]})"
        if kind == "DECIMAL" and isinstance(text, _Number):
            return text if "." in text else f"{text}."
        if kind == "TIMESTAMP":
            return self._from_column("TIMESTAMP(6)", _string(text))
        return self._binary(text)

    def _binary(self, text: str) -> str:
        """Build the SQL for a binary value within a document.

        `text` is like `base64:type15:/w==`, with a number from MySQL's enum_field_types.
        """
        field_type, _, encoded = text.removeprefix("base64:").partition(":")
        data = base64.b64decode(encoded)
        sql = f"X'{data.hex()}'"
        match field_type:
            case "type15":
                return sql
            case "type16":
                return self._from_column(f"BIT({8 * len(data)})", str(int.from_bytes(data)))
            case "type254":
                return self._from_column(f"BINARY({len(data)})", sql)
            case _ if field_type in _BLOBS:
                return self._from_column(_BLOBS[field_type], sql)
        cause = f"{self._table}.{self._column} has a JSON value that no SQL gives ({text[:30]})"
        raise Failed(printable(f"{cause}. {REMEDY.format(quote_name(self._column))}"))

    def _from_column(self, column_type: str, sql: str) -> str:
        """Give a value a type that CAST lacks, by passing it through a column of JSON_TABLE."""
        values = self._by_column_type[column_type]
        values.append(sql)
        return f"JSON_EXTRACT(`{column_type}`.v, _utf8mb4'$[{len(values) - 1}]')"


def _string(text: str) -> str:
    return f"_utf8mb4 X'{text.encode(errors='surrogateescape').hex()}'"
