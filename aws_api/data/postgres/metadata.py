"""Column metadata of results, looked up in PostgreSQL's system catalogs."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from aws_api.data.column_type import ColumnType, Member, unsupported
from aws_api.data.postgres.columns import (
    BUILT_IN,
    NUMERIC,
    array_of,
    from_catalog,
)
from aws_api.data.postgres.connection import Column, Connection

_TYPES = b"""
SELECT t.oid, t.typname, t.typtype, e.oid, e.typname, e.typtype
FROM pg_catalog.pg_type t
LEFT JOIN pg_catalog.pg_type e ON e.oid = t.typelem AND e.typarray = t.oid
WHERE t.oid = ANY (pg_catalog.string_to_array($1, ',')::pg_catalog.oid[])
"""
_ORIGINS = b"""
SELECT a.attrelid, a.attnum, n.nspname, c.relname, a.attnotnull,
  a.attidentity <> '' OR coalesce(pg_catalog.pg_get_expr(d.adbin, d.adrelid), '') LIKE 'nextval(%'
FROM pg_catalog.pg_attribute a
JOIN pg_catalog.pg_class c ON c.oid = a.attrelid
JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN pg_catalog.pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
WHERE a.attnum > 0
  AND a.attrelid = ANY (pg_catalog.string_to_array($1, ',')::pg_catalog.oid[])
"""
_VARYING = frozenset({"bpchar", "varchar"})
_SERIAL = {"int2": "smallserial", "int4": "serial", "int8": "bigserial"}
_HEADER_BYTES = 4
"""PostgreSQL's VARHDRSZ, which a type modifier adds to the declared length."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Origin:
    """The table column that a result column comes from."""

    schema: str = ""
    table: str = ""
    is_nullable: bool = True
    is_auto_increment: bool = False


async def types_of(session: Connection, columns: Sequence[Column]) -> list[ColumnType]:
    """Return each column's type. Raises UnsupportedResultException for an unsupported one."""
    others = {column.type_oid for column in columns} - BUILT_IN.keys()
    known = dict(BUILT_IN)
    if others:
        for row in await session.lookup(_TYPES, ",".join(map(str, others))):
            oid, *about = ((value or b"").decode() for value in row)
            known[int(oid)] = _looked_up(*about)
    return [known[column.type_oid] for column in columns]


def _looked_up(
    name: str, kind: str, element_oid: str, element_name: str, element_kind: str
) -> ColumnType:
    if element_oid:
        element = BUILT_IN.get(int(element_oid)) or from_catalog(element_name, element_kind)
        if element and element.member is not Member.BLOB:  # the API has no array of blobs
            return array_of(element)
    elif found := from_catalog(name, kind):
        return found
    if name.startswith("reg"):  # AWS writes `regclass`, but `INTERVAL`
        raise unsupported(name)
    raise unsupported('"CHAR"' if name == "char" else name.upper())


async def describe(
    session: Connection, columns: Sequence[Column], types: Sequence[ColumnType]
) -> list[dict[str, Any]]:
    """Build the response member `columnMetadata`."""
    origins = await _origins(session, {column.table_oid for column in columns} - {0})
    return [
        _described(
            column, column_type, origins.get((column.table_oid, column.number_in_table), Origin())
        )
        for column, column_type in zip(columns, types, strict=True)
    ]


async def _origins(session: Connection, tables: set[int]) -> dict[tuple[int, int], Origin]:
    if not tables:
        return {}
    found = {}
    for row in await session.lookup(_ORIGINS, ",".join(map(str, tables))):
        table_oid, number, schema, table, is_required, is_auto_increment = (
            (value or b"").decode() for value in row
        )
        found[int(table_oid), int(number)] = Origin(
            schema=schema,
            table=table,
            is_nullable=is_required == "f",
            is_auto_increment=is_auto_increment == "t",
        )
    return found


def _described(column: Column, column_type: ColumnType, origin: Origin) -> dict[str, Any]:
    precision, scale = _precision(column_type, column.type_modifier)
    name = column_type.name
    return {
        "name": column.label,
        "label": column.label,
        "type": column_type.jdbc,
        "typeName": _SERIAL.get(name, name) if origin.is_auto_increment else name,
        "schemaName": origin.schema,
        "tableName": origin.table,
        "isAutoIncrement": origin.is_auto_increment,
        "isSigned": column_type.is_signed,
        "isCurrency": False,
        "isCaseSensitive": column_type.is_case_sensitive,
        "nullable": int(origin.is_nullable),
        "precision": precision,
        "scale": scale,
        "arrayBaseColumnType": column_type.element.jdbc if column_type.element else 0,
    }


def _precision(column_type: ColumnType, modifier: int) -> tuple[int, int]:
    """Decode a column's precision and scale from its type modifier: (12, 4) for numeric(12,4)."""
    if modifier < 0:
        return column_type.precision, column_type.scale
    if column_type is NUMERIC:
        return (modifier - _HEADER_BYTES) >> 16, (modifier - _HEADER_BYTES) & 0x7FF
    if column_type.name in _VARYING:
        return modifier - _HEADER_BYTES, 0
    if column_type.scale == 6:  # fractional seconds
        digits_and_point = modifier + 1 if modifier else 0
        return column_type.precision - 7 + digits_and_point, modifier
    return column_type.precision, column_type.scale
