"""Goal: a function that names another without its schema is imported, or refused with a remedy.

Method: the check, and the restore of a dump, on one stock server.
"""

from __future__ import annotations

import io
from contextlib import aclosing

import pytest

from boreal.comparison.server import Table
from boreal.engines.majors import MAJORS
from boreal.engines.postgres.search_path import failures
from boreal.errors import NotNow
from boreal.operations.reporter import Silent
from data_import.files.dump_plan import DumpPlan
from data_import.files.dump_session import DumpSession
from data_import.files.script import items
from data_import.postgres.search_path import check_functions
from data_import.postgres.server import Server
from tests.e2e.imports.postgres_files import client
from tests.e2e.imports.postgres_source import UNQUALIFIED, contents, running_source


@pytest.fixture(scope="module")
def source():
    with running_source(16) as running:
        running.server.run("create database shop owner manager")
        with running.connect("shop", "manager") as session:
            session.execute(UNQUALIFIED)
        yield running


@pytest.mark.parametrize("option", ["--inserts", "--quote-all-identifiers"])
def test_a_dump_is_restored_with_the_path_of_its_database(source, option):
    unreadable = "--exclude-table-data=indexed"  # for pg_dump --inserts itself
    dump = client(source.server, "pg_dump", "--create", option, unreadable, source.url("shop"))
    plan = DumpPlan()
    assert list(plan.statements(items(io.BytesIO(dump))))
    source.server.run(f'create database "{option}"')
    with source.connect(option) as new, source.connect("shop") as old:
        steps = (step for _, step in DumpPlan().statements(items(io.BytesIO(dump))))
        DumpSession(new, Silent(), plan.search_paths["shop"]).run(steps)
        new.execute('set search_path = "My lib", public; insert into indexed values (1)')
        assert contents(new) == contents(old)
        assert new.execute("table viewed").fetchall() == [(2,)]


@pytest.mark.parametrize("user", ["manager", "postgres"])
def test_the_check_refuses_what_that_path_does_not_serve(source, user):
    source.server.run(f"create database of_{user} template shop owner manager")

    def refused(database, major):
        server = Server.parse(source.url(database, user))
        with server.session() as session:
            findings = check_functions(server, session, MAJORS[major])
        assert all("SET search_path on public.twice(integer)" in each.text for each in findings)
        return {each.text.partition("at public.")[2].split()[0] for each in findings}

    assert refused("shop", 16) == set()
    assert refused("shop", 17) == {"indexed"}
    assert refused(f"of_{user}", 16) == {"checked", "indexed", "computed", "typed"}
    source.server.run('alter function twice set search_path = "My lib"', database=f"of_{user}")
    assert refused(f"of_{user}", 17) == set()


@pytest.fixture(params=["sql", "plpgsql"])
def naming_a_table(source, request):
    """A database whose index calls a function that reads a table outside the search path."""
    language = request.param
    query = "select $1 + count(*) from rates"
    body = query if language == "sql" else f"begin return ({query}); end"
    source.server.run(f"create database {language} owner manager")
    with source.connect(language, "manager") as session:
        session.execute(f"""create schema lib; create table lib.rates ();
            set search_path = public, lib;
            create function rate(int) returns bigint immutable language {language} as '{body}';
            create table t as select 1 as n; create index on t (rate(n))""")
    return Server.parse(source.url(language, "manager"))


async def test_a_table_outside_the_path_is_not_taken_for_a_dropped_one(naming_a_table):
    database, count = naming_a_table.database, "select 0::bigint, count(*)::numeric from public.{}"
    async with aclosing(naming_a_table.compared()) as server:
        (failure,) = await failures(server, database, "'public'", "true")
        assert '"rates" does not exist' in failure
        assert not await failures(server, database, "'lib'", "true")
        assert await server.checksums(Table(database, "public.t"), count.format("t")) == {0: 1}
        for role in ("", "manager"):
            with pytest.raises(NotNow):
                await server.scan(database, count.format("dropped"), role=role)
