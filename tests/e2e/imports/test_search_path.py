"""Goal: a function that names another without its schema is imported, or refused with a remedy.

Method: the check, and the restore of a dump, on one stock server.
"""

from __future__ import annotations

import io

import pytest

from boreal.engines.majors import MAJORS
from boreal_cli.imports.files.dump_plan import DumpPlan
from boreal_cli.imports.files.dump_session import DumpSession
from boreal_cli.imports.files.script import items
from boreal_cli.imports.postgres.search_path import check_functions
from boreal_cli.imports.postgres.server import Server
from boreal_cli.reporter import Silent
from tests.e2e.imports.postgres_files import client
from tests.e2e.imports.postgres_source import UNQUALIFIED, contents, running_source


@pytest.fixture(scope="module")
def source():
    with running_source() as running:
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
