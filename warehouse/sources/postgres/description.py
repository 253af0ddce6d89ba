"""Converts the JSON description of a table that Boreal's extension makes into a `Table`. Pure.

It derives the columns, any reason why the table cannot be replicated, and whether DDL kept its
rows. `extension/table_description.c` makes the description.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, replace
from typing import Any, Final, Self

from warehouse.model import Column, Defined, Kind, Table, TableId

Description = Mapping[str, Any]

MONEY: Final = 790
"""The OID of the type `money`, whose values are sent as `numeric`."""
_NUMERIC, _TEXT, _VARCHAR = 1700, 25, 1043
_BPCHAR: Final = 1042
_KINDS: Final = {
    16: Kind.BOOLEAN,
    17: Kind.BINARY,
    20: Kind.BIGINT,
    21: Kind.SMALLINT,
    23: Kind.INTEGER,
    26: Kind.BIGINT,  # oid
    114: Kind.JSON,
    700: Kind.REAL,
    701: Kind.DOUBLE,
    1082: Kind.DATE,
    1083: Kind.TIME,
    1114: Kind.TIMESTAMP,
    1184: Kind.TIMESTAMPTZ,
    1186: Kind.INTERVAL,
    _NUMERIC: Kind.DECIMAL,
    2950: Kind.UUID,
    3802: Kind.JSON,  # jsonb
}
"""The target type for each type OID of pg_type.dat. All other types are text."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Version:
    """The content of `Table.version`: the catalog facts that can alter rows without a change
    event.
    """

    types: dict[str, list[int]]
    """The OIDs of each column's base type and element type, by column number.

    Domains are resolved.
    """
    type_facts: dict[str, int]
    """A hash for each enum value's label and for each composite type's fields."""
    attachments: dict[str, int]
    """A number for each partition, by its OID, that changes if it is detached and attached
    again.
    """
    files: dict[str, int]

    @classmethod
    def of(cls, description: Description) -> Self:
        columns, leaves = description["columns"], description["leaves"]
        return cls(
            types={
                str(column["number"]): [
                    _TEXT if oid == _VARCHAR else oid for oid in (column["type"], column["element"])
                ]
                for column in columns
            },
            type_facts={
                name: value for column in columns for name, value in column["type_facts"].items()
            },
            attachments={str(leaf["oid"]): leaf["attachment"] for leaf in leaves},
            files={str(leaf["oid"]): leaf["file"] for leaf in leaves},
        )

    @classmethod
    def parse(cls, text: str) -> Self | None:
        """Parse a `Table.version`; None if another release wrote it, so that the table is copied
        again.
        """
        try:
            return cls(**json.loads(text))
        except TypeError, ValueError:
            return None

    def __str__(self) -> str:
        fields = {name: getattr(self, name) for name in self.__dataclass_fields__}
        return json.dumps(fields, sort_keys=True, separators=(",", ":"))


def table_of(description: Description) -> Table:
    """Convert the extension's description of a table to the `Table` that targets use."""
    columns = tuple(map(_column, description["columns"]))
    indexes = {column.id: index for index, column in enumerate(columns)}
    return Table(
        id=TableId(str(description["oid"])),
        schema=description["schema"],
        name=description["name"],
        columns=columns,
        key=tuple(indexes[number] for number in description["key"] if number in indexes),
        problem=next(_problems(description), ""),
        version=str(_Version.of(description)),
    )


def redefine(known: Table, description: Description, *, is_current: bool) -> Defined:
    """Return the `Defined` event for a known table of which the extension has sent a new
    description.

    Unless it `is_current`, the description may be older than `known`. It still gives the format of
    the changes that follow.
    """
    table = table_of(description)
    before, after = _Version.parse(known.version), _Version.of(description)
    if before is None:
        return Defined(table=table, keeps_rows=False)
    same_labels = _agree(before.type_facts, after.type_facts)
    if not is_current and (_layout(known), before.types) == (_layout(table), after.types):
        return Defined(table=known, keeps_rows=same_labels)
    keeps_rows = (
        same_labels
        and _agree(before.types, after.types)
        and _key(known) == _key(table)
        and bool(known.problem) == bool(table.problem)
        and _keeps_partitions(before, description)
        and _adds_only_nulls(before, description)
    )
    if keeps_rows:  # an older description lacks the newest enum values
        after = replace(after, type_facts=before.type_facts | after.type_facts)
    return Defined(table=replace(table, version=str(after)), keeps_rows=keeps_rows)


def _agree(one: Mapping[str, object], other: Mapping[str, object]) -> bool:
    return all(one[name] == other[name] for name in one.keys() & other.keys())


def _key(table: Table) -> list[int]:
    return [table.columns[index].id for index in table.key]


def _layout(table: Table) -> tuple[list[int], list[int]]:
    return [column.id for column in table.columns], _key(table)


def _keeps_partitions(before: _Version, description: Description) -> bool:
    """Whether no partition was detached or dropped, and none was attached that may have rows."""
    return before.attachments == {
        str(leaf["oid"]): leaf["attachment"]
        for leaf in description["leaves"]
        if not leaf["is_new"] or str(leaf["oid"]) in before.attachments
    }


def _adds_only_nulls(before: _Version, description: Description) -> bool:
    """Whether new columns are NULL in all rows. CLUSTER moves a default into the rows."""
    added = {
        column["name"]
        for column in description["columns"]
        if str(column["number"]) not in before.types
    }
    return not added or all(
        added.isdisjoint(leaf["defaulted"])
        and before.files.get(str(leaf["oid"]), leaf["file"]) == leaf["file"]
        for leaf in description["leaves"]
    )


def _column(column: Description) -> Column:
    oid = column["element"] or column["type"]
    precision, scale = _digits(column["modifier"]) if oid == _NUMERIC else (None, None)
    return Column(
        id=column["number"],
        name=column["name"],
        kind=Kind.DECIMAL if column["type"] == MONEY else _KINDS.get(oid, Kind.TEXT),
        precision=precision,
        scale=scale,
        is_array=bool(column["element"]),
        source_type=_type_name(column),
    )


def _type_name(column: Description) -> str:
    """Return a column's type name.

    A domain over char(n) gets its base type's, for `padded_length`.
    """
    if column["type"] != _BPCHAR:
        return str(column["type_name"])
    return f"character({column['modifier'] - 4})" if column["modifier"] > 4 else "bpchar"


def _digits(modifier: int) -> tuple[int, int] | tuple[None, None]:
    """Decode a numeric's type modifier (numeric.c) into a precision and a scale that is not
    negative.
    """
    if modifier < 4:
        return None, None
    precision, scale = (modifier - 4) >> 16, (((modifier - 4) & 0x7FF) ^ 1024) - 1024
    return max(precision, precision - scale, scale), max(scale, 0)


def _problems(description: Description) -> Iterator[str]:
    if description["has_bad_name"]:
        yield "one of its names cannot be converted to UTF-8. Rename the object"
    if not description["key"]:
        yield "it has no primary key. Add one: ALTER TABLE ... ADD PRIMARY KEY"
    if description["is_deferrable"]:
        yield "its primary key is deferrable. Replace it with one that is not"
    for column in description["columns"]:
        if "names" in column["type_facts"]:
            yield (
                f'column "{column["name"]}" is of type {column["type_name"]}, whose text changes '
                "when an object is renamed. Change it to text or oid"
            )
    key = {each["name"] for each in description["columns"] if each["number"] in description["key"]}
    for leaf in description["leaves"]:
        it = f'its partition "{leaf["name"]}"' if description["is_partitioned"] else "it"
        if leaf["is_foreign"]:
            yield f"{it} is a foreign table. Detach it"
        if leaf["is_unlogged"]:
            yield f"{it} is unlogged. Change that: ALTER TABLE ... SET LOGGED"
        if not key.issubset(leaf["identity"]):
            yield (
                f"{it} has a replica identity that lacks the primary key. Change that: "
                "ALTER TABLE ... REPLICA IDENTITY DEFAULT"
            )
