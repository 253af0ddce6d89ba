"""Goal: DDL on an import's source is noticed, and other work is not taken for it.

Method: on one stock server, statements run between two readings of the schema's digest, or of the
baseline, without which a comparison no longer holds.
"""

from __future__ import annotations

import pytest

from boreal.engines.postgres.relations import NAME_VERSIONS
from data_import.postgres.live_checks import schema_digest
from data_import.postgres.replication import Replication
from data_import.postgres.server import Server, run, value
from tests.e2e.imports.postgres_source import running_source
from tests.support import postgres_work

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
    "alter table a.u alter n type int using n + 1",
)
REDEFINITIONS = (
    "alter table t alter added type int using added + 1",
    "alter table clustered alter n type int using n + 1",
    "alter table t drop required, add required int",
    "alter table t alter plain set not null",
)


@pytest.fixture(scope="module")
def source():
    with running_source() as running:
        yield running


def test_only_ddl_changes_the_digest(source):
    source.server.run("create database shop")
    server = Server.parse(source.url("shop"))
    with source.connect("shop") as session, server.session() as reader:

        def digest():
            return schema_digest(server, reader, Replication("0"))

        run(session, postgres_work.SCHEMA)
        digests = [digest()]
        for statement in (*postgres_work.TEMPORARY, *postgres_work.MAINTENANCE):
            run(session, statement)
        assert digest() == digests[0]
        for statement in REDEFINITIONS:
            run(session, statement)
            digests.append(digest())
            assert digests[-1] != digests[-2], statement


def test_exchanged_names_change_the_baseline(source):
    with source.connect("postgres") as session:
        run(session, SCHEMA)
        for statement in (*HARMLESS, *CHANGES):
            before = value(session, NAME_VERSIONS)
            run(session, statement)
            assert (value(session, NAME_VERSIONS) == before) == (statement in HARMLESS), statement
