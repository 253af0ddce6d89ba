"""Seeded DML and DDL for either engine.

Each transaction is made from the tables as the source lists them, so it does not matter whether an
interrupted one took effect.
"""

from __future__ import annotations

import json
from dataclasses import dataclass
from itertools import count

_KEYS = 60
_MAX_TABLES = 6
_MAX_COLUMNS = 8
_TEXTS = ("", " ", "NULL", "a,b", 'say "x"', "it''s", "tab\there", "two\nlines", "żółw 🐢", "{1}")
_TYPES = {
    "postgres": ("bigint", "numeric(14,3)", "text", "timestamptz", "jsonb", "int[]", "float8"),
    "mysql": ("bigint", "decimal(14,3)", "text", "datetime(6)", "json", "double"),
}
_COLUMNS = """
    select c.table_name, c.column_name, c.data_type from information_schema.columns c
    where c.table_schema = '{0}' and c.table_name like 't%' order by 1, c.ordinal_position"""
_KEYED = """
    select table_name from information_schema.table_constraints
    where table_schema = '{0}' and constraint_type = 'PRIMARY KEY'"""


@dataclass
class SourceTable:
    name: str
    types: dict[str, str]
    """Of the columns beside `id`, as information_schema names them."""
    has_key: bool


def source_tables(query, schema):
    """The workload's tables. Those of partitions have other names."""
    keyed = {name for (name,) in query(_KEYED.format(schema))}
    found = {}
    for name, column, kind in query(_COLUMNS.format(schema)):
        table = found.setdefault(name, SourceTable(name, {}, name in keyed))
        if column != "id":
            table.types[column] = kind.lower()
    return list(found.values())


class RandomSql:
    def __init__(self, engine, chance):
        self._is_mysql, self._types, self._chance = engine == "mysql", _TYPES[engine], chance
        self._numbers = count()

    def transaction(self, tables, ddl_share=0.12):
        """Its statements. PostgreSQL's have DDL between their DML."""
        if len(tables) < 3:
            return self._create()
        table = self._chance.choice(tables)
        if self._chance.random() > ddl_share:
            return self._writes(tables)
        ddl = self._ddl(table, tables)
        others = [each for each in tables if each is not table]
        if self._is_mysql or " rename to " in ddl[0]:
            return ddl
        return [*self._writes([table]), *ddl, *self._writes(others)]

    def _writes(self, tables):
        writes = [
            self._write(self._chance.choice(tables)) for _ in range(self._chance.randint(1, 5))
        ]
        if self._chance.random() < 0.1:
            undone = self._write(self._chance.choice(tables))
            writes += ["savepoint s", undone, "rollback to savepoint s"]
        return writes

    def _write(self, table):
        chance, name = self._chance, table.name
        key, other = chance.randrange(_KEYS), chance.randrange(_KEYS)
        few = f"id between {key} and {key + chance.randrange(8)}"
        match chance.choice(("insert",) * 4 + ("update",) * 3 + ("move", "move", "delete")):
            case "insert":
                keys = range(key, min(_KEYS, key + chance.randint(1, 6)))
                values = ", ".join(self._row(each, table) for each in keys)
                head = f"into {name} ({', '.join(['id', *table.types])}) values {values}"
                return (
                    f"replace {head}" if self._is_mysql else f"insert {head} on conflict do nothing"
                )
            case "update" if table.types:  # of one column, so that large values stay unchanged
                column = chance.choice(list(table.types))
                return (
                    f"update {name} set {column} = {self._value(table.types[column])} where {few}"
                )
            case "move":
                taken = f"select 1 from (select id from {name} where id = {other} limit 1) taken"
                return f"update {name} set id = {other} where id = {key} and not exists ({taken})"
        return f"delete from {name} where {few}"

    def _row(self, key, table):
        return f"({', '.join([str(key), *map(self._value, table.types.values())])})"

    def _value(self, kind):
        return "null" if self._chance.random() < 0.15 else self._literal(kind)

    def _literal(self, kind):  # noqa: PLR0911
        chance = self._chance
        if kind.startswith(("numeric", "decimal")):
            return f"{chance.randint(-(10**10), 10**10)}.{chance.randrange(1000):03}"
        if kind.startswith(("timestamp", "datetime")):
            zone = "" if self._is_mysql else chance.choice(("+00", "-08", "+05:45"))
            return (
                f"'{chance.randint(1971, 2037)}-03-28 02:30:00.{chance.randrange(10**6):06}{zone}'"
            )
        if kind.startswith("json"):
            return f"'{json.dumps({'a': [chance.randrange(99), None], 'b': 'x y'})}'"
        if kind in ("array", "int[]"):
            return f"'{{{','.join(chance.choices(('1', '-7', 'NULL'), k=chance.randrange(4)))}}}'"
        if kind.startswith(("double", "float")):
            return f"{chance.uniform(-1, 1):.17f}e{chance.randint(-30, 30)}"
        if kind == "text":  # the long ones do not compress, so PostgreSQL stores them out of line
            is_long = chance.random() < 0.4
            return f"'{chance.randbytes(2500).hex() if is_long else chance.choice(_TEXTS)}'"
        return str(chance.randint(-(2**30), 2**30))

    def _create(self):
        name = f"t{next(self._numbers)}"
        kinds = ["text", *self._chance.sample(self._types, 2)]
        columns = ", ".join(f"c{next(self._numbers)} {kind}" for kind in kinds)
        create = f"create table {name} (id int not null primary key, {columns})"
        if self._chance.random() < 0.7:
            return [create]
        if self._is_mysql:
            return [f"{create} partition by hash (id) partitions 2"]
        return [
            f"{create} partition by range (id)",
            f"create table low_{name} partition of {name} for values from (minvalue) to (30)",
            f"create table high_{name} partition of {name} default",
        ]

    def _ddl(self, table, tables):
        chance, alter = self._chance, f"alter table {table.name}"
        new, kind = f"c{next(self._numbers)}", chance.choice(self._types)
        other = chance.choice([each for each in tables if each is not table]).name
        choices = [
            [f"truncate table {table.name}"],
            [f"{alter} rename to t{next(self._numbers)}"],
            self._swap(table.name, other),
            self._create() if len(tables) < _MAX_TABLES else [f"drop table {table.name}"],
            [f"create index i{new} on {table.name} (id)"],
            self._toggle_key(table),
        ]
        if len(table.types) < _MAX_COLUMNS:
            choices.append([f"{alter} add column {new} {kind}"])
            choices.append([f"{alter} add column {new} bigint default {chance.randrange(99)}"])
        if table.types:
            column = chance.choice(list(table.types))
            choices.append([f"{alter} rename column {column} to {new}"])
            choices.append([f"{alter} drop column {column}"])
            choices += [self._retype(table, column)] * 2
        return chance.choice(choices)

    def _swap(self, one, other):
        steps = [(one, "swapped"), (other, one), ("swapped", other)]
        if self._is_mysql:
            return ["rename table " + ", ".join(f"{old} to {new}" for old, new in steps)]
        return [f"alter table {old} rename to {new}" for old, new in steps]

    def _toggle_key(self, table):
        alter = f"alter table {table.name}"
        if not table.has_key:
            return [f"truncate table {table.name}", f"{alter} add primary key (id)"]
        if self._is_mysql:
            return [f"{alter} drop primary key"]
        key = f"select conname from pg_constraint where conrelid = '{table.name}'::regclass"
        key += " and contype = 'p'"
        return [f"do $$ begin execute '{alter} drop constraint ' || ({key}); end $$"]

    def _retype(self, table, column):
        alter = f"alter table {table.name}"
        if table.types[column] != "bigint":
            change = f"modify {column} text" if self._is_mysql else f"alter {column} type text"
        elif self._is_mysql:
            change = f"modify {column} decimal(14,3)"
        else:  # the same type, and other values
            change = f"alter {column} type bigint using {column} / 2"
        return [f"{alter} {change}"]
