"""What monitoring tools ask has an answer on writers and readers."""

from __future__ import annotations

import psycopg
import pytest

_TLS = """select current_setting('ssl'), ssl, version, cipher is not null, bits >= 128,
    (ssl_is_used(), ssl_version(), ssl_cipher()) is not distinct from (ssl, version, cipher)
    from pg_stat_ssl where pid = pg_backend_pid()"""
_ARGUMENTS = {"": "", "OUT": "", "oid": "5", "pid": "pg_backend_pid()", "showtext": "true"}
on_both = pytest.mark.parametrize("reader", [False, True], ids=["writer", "reader"])


@on_both
@pytest.mark.conforms
def test_a_session_shows_its_tls(aurora, reader):
    aurora.query("set synchronous_commit = remote_apply; create extension if not exists sslinfo")
    for options, expected in (
        ({}, ("on", True, "TLSv1.3", True, True, True)),
        ({"ssl_max_protocol_version": "TLSv1.2"}, ("on", True, "TLSv1.2", True, True, True)),
    ):
        with aurora.connect(reader=reader, **options) as session:
            assert session.execute(_TLS).fetchone() == expected
    if aurora.major >= 17:  # these versions require TLS
        with pytest.raises(psycopg.OperationalError, match="force_ssl is on"):
            aurora.connect(reader=reader, sslmode="disable")
    else:
        with aurora.connect(reader=reader, sslmode="disable") as session:
            assert session.execute(_TLS).fetchone() == ("on", False, None, False, None, True)


@on_both
def test_every_statistics_function_can_be_called(aurora, reader):
    listed = """select "Name", substring("Argument data types" from '^\\w*')
        from aurora_list_builtins() where starts_with("Name", 'aurora_stat_')"""
    with aurora.connect(reader=reader) as session:
        functions = session.execute(listed).fetchall()
        assert len(functions) == 12
        for name, first in functions:
            found = session.execute(f"select * from {name}({_ARGUMENTS[first]})").fetchall()
            assert found or name == "aurora_stat_logical_wal_cache"


@pytest.mark.conforms
def test_pg_proc_does_not_list_auroras_functions(aurora):
    with aurora.connect() as session, session.transaction(force_rollback=True):
        session.execute("create function public.aurora_mine() returns int return 1")
        for query in (
            "select proname from pg_proc where proname like 'aurora%'",
            "select proname from pg_proc where proname in ('aurora_version', 'aurora_mine')",
            "select routine_name from information_schema.routines where routine_name ~ '^aurora'",
            """select name from unnest('{aurora_version,aurora_mine}'::name[]) name
            where exists (select from pg_proc where proname = name)""",
        ):
            assert session.execute(query).fetchall() == [("aurora_mine",)]
        assert session.execute("select 'aurora_version'::regproc::oid > 0").fetchone() == (True,)


@pytest.mark.conforms
def test_the_functions_begin_with_the_columns_of_this_version(aurora):
    with aurora.connect() as session, session.transaction(force_rollback=True):
        session.execute("create extension if not exists pg_stat_statements")
        for name in ("stat_activity()", "stat_database()", "stat_statements(true)"):
            view, function = (
                [(each.name, each.type_code) for each in session.execute(query).description]
                for query in (f"table pg_{name.partition('(')[0]}", f"select * from aurora_{name}")
            )
            assert function[: len(view)] == view
