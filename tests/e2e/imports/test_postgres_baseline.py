"""Goal: a comparison no longer holds after DDL that changes rows but not the schema's dump.

Method: on one stock server, names are exchanged between two readings of the baseline's query.
"""

from __future__ import annotations

from boreal.migration.postgres.server import run, value
from boreal.migration.postgres.verification import NAME_VERSIONS
from tests.e2e.imports.postgres_source import running_source

SCHEMA = """create schema a; create table a.t (n int primary key); create table a.u (like a.t);
    create schema b; create table b.t (n int primary key); create table b.u (like b.t);
    create type mood as enum ('up', 'down'); create type pair as (x int, y int)"""
HARMLESS = (
    "truncate a.t",
    "insert into a.t values (1)",
    "vacuum full a.t",
    "create temp table x()",
)


def exchange(statement, first, second, spare="spare"):
    steps = ((first, spare), (second, first), (spare, second))
    return "".join(f"{statement.format(*names)};" for names in steps)


CHANGES = (
    exchange("alter schema {} rename to {}", "a", "b"),
    exchange("alter table a.{} rename to {}", "t", "u") * 2,
    exchange("alter table {}.t set schema {}", "a", "b", "public"),
    exchange("alter type mood rename value '{}' to '{}'", "up", "down") * 2,
    "alter type pair drop attribute y, add attribute y int",
)


def test_exchanged_names_change_the_baseline():
    with running_source() as source, source.connect("postgres") as session:
        run(session, SCHEMA)
        for statement in (*HARMLESS, *CHANGES):
            before = value(session, NAME_VERSIONS)
            run(session, statement)
            assert (value(session, NAME_VERSIONS) == before) == (statement in HARMLESS), statement
