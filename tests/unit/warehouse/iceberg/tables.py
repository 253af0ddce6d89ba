"""Source tables for the Iceberg target's tests, and a way to read what it wrote."""

from __future__ import annotations

import json
from pathlib import Path

import pyarrow as pa
from pyiceberg.table import StaticTable

from warehouse.iceberg.layout import table_directory
from warehouse.interfaces import Export
from warehouse.model import Column, Kind, Position, Table, TableId

DATABASE = "shop"
CAUGHT_UP = Export(behind_s=0, error="", failed={}, unwritten=frozenset())


def table(name, *kinds, key=(0,)):
    """Its columns are c0, c1 and so on. Each is given by a Kind, or by a Column's fields."""
    fields = [each if isinstance(each, dict) else {"kind": each} for each in kinds]
    columns = tuple(Column(**{"id": n, "name": f"c{n}", **each}) for n, each in enumerate(fields))
    return Table(id=TableId(name), schema="public", name=name, columns=columns, key=key)


def batch(of, rows):
    columns = [pa.array([row[n] for row in rows], pa.string()) for n in range(len(of.columns))]
    return pa.record_batch(columns, names=[each.name for each in of.columns])


def state(offset, *at_source):
    """The entries that `describe` reads."""
    return {"offset": str(offset), "names": json.dumps([(x.schema, x.name) for x in at_source])}


def describe(entries):
    if "offset" not in entries:
        return None
    names = [tuple(each) for each in json.loads(entries["names"])]
    return Position(history="first", offset=int(entries["offset"])), names


def directory_of(root: Path, of: Table) -> Path:
    return root / table_directory(DATABASE, of.schema, of.name)


def opened(root, of):
    """Through the version hint, as a reader without a catalog does."""
    return StaticTable.from_metadata(str(directory_of(root, of)))


def rows_of(iceberg, **scan):
    return sorted(tuple(row.values()) for row in iceberg.scan(**scan).to_arrow().to_pylist())


def data_files(iceberg, **scan):
    return {task.file.file_path for task in iceberg.scan(**scan).plan_files()}


EVERY_KIND = table(
    "kinds",
    Kind.BIGINT,
    Kind.BOOLEAN,
    Kind.SMALLINT,
    Kind.REAL,
    Kind.DOUBLE,
    {"kind": Kind.DECIMAL, "precision": 9, "scale": 2},
    Kind.DECIMAL,
    {"kind": Kind.TEXT, "name": 'Odd "name" ü'},
    Kind.BINARY,
    Kind.DATE,
    Kind.TIME,
    Kind.TIMESTAMP,
    Kind.TIMESTAMPTZ,
    Kind.INTERVAL,
    Kind.UUID,
    Kind.JSON,
    {"kind": Kind.INTEGER, "is_array": True},
)
EVERY_VALUE = (
    "-9223372036854775808",
    "t",
    "-32768",
    "1.5",
    "1e+300",
    "-1234567.89",
    "1234567890123456789012345678.0123456789",
    "it's ü",
    "\\x00ff",
    "2024-02-29",
    "24:00:00",
    "1969-12-31 23:59:59.999999",
    "2024-02-29 12:00:00.000001+00",
    "1 year -2 days +03:00:00",
    "a0eebc99-9c0b-4ef8-bb6d-6bb9bd380a11",
    '{"a":  1.10}',
    "{1,NULL,3}",
)
