"""Goal: no client of PostgreSQL can tell that it shares its connection.

Method: two clients take turns, through a proxy and directly, and must get the same responses. The
pool gives both the same connection whenever it is free.
"""

from __future__ import annotations

import random
from contextlib import closing

import psycopg
import pytest

from boreal.local.ports import free_ports
from boreal.names import HOST
from tests.e2e.postgres import raw_client as raw
from tests.integration.db_proxy.threaded_proxy import threaded_proxy
from tests.support.prepared_postgres import prepared_postgres
from tests.support.waiting import until

A, B = 0, 1
SCHEMA = """
    create user app; grant create on schema public to app; create role other role app; set role app;
    create table sales as select timestamptz '2026-03-01 20:00Z' sold;
    create table ids (n int generated always as identity);
    create sequence numbers; create view next_number as select nextval('numbers') > 0;
    create function run(text) returns void language plpgsql as 'begin execute $1; end';
    create function in_tokyo() returns int set timezone = 'Asia/Tokyo' return 1;
    reset role; create function as_tenant() returns int set my.tenant = 1 return 1"""
SOLD = raw.parse(b"s", b"select count(*) from sales where sold >= '2026-03-02'") + raw.SYNC
RUN = raw.bind(b"s") + raw.EXECUTE + raw.SYNC
IN_TOKYO = "begin; set local time zone 'Asia/Tokyo'"


@pytest.fixture(scope="module")
def server():
    (port,) = free_ports(1)
    with prepared_postgres({"listen_addresses": HOST, "port": str(port)}) as server:
        server.let_in("host all all all trust")
        server.run("alter system set timezone = 'UTC'", "select pg_reload_conf()", SCHEMA)
        server.port = port
        yield server


@pytest.fixture
def proxy(server):
    with threaded_proxy("postgres", server.port, "app", "x", init_query="set jit = 0") as proxy:
        yield proxy


def dsn(to):
    return f"postgresql://app:x@{HOST}:{to.port}/postgres?application_name=test"


def test_a_login_may_have_only_the_settings_that_aws_takes(server, proxy, monkeypatch):
    for name, value in {"PGTZ": "Asia/Tokyo", "PGDATESTYLE": "ISO, DMY"}.items():
        monkeypatch.setenv(name, value)  # libpq sends these as startup parameters
    with threaded_proxy("postgres", server.port, "app", "x", like_aurora=True) as strict:
        with psycopg.connect(dsn(strict), client_encoding="LATIN1") as client:
            assert client.execute("show timezone").fetchone() == ("Asia/Tokyo",)
        with pytest.raises(psycopg.OperationalError, match="support command-line options"):
            psycopg.connect(dsn(strict), options="-c search_path=public")
        monkeypatch.setenv("PGGEQO", "off")
        with pytest.raises(psycopg.OperationalError, match="support the option geqo"):
            psycopg.connect(dsn(strict))
    with psycopg.connect(dsn(proxy), options="-c work_mem=7MB") as client:
        shown = client.execute("select current_setting('geqo'), current_setting('work_mem')")
        assert shown.fetchone() == ("off", "7MB")


@pytest.fixture
def compare(server, proxy):
    """Takes (client, SQL or a batch of messages, ...). Returns the responses to the last."""

    def play(to, turns):
        with closing(raw.RawClient(dsn(to))) as a, closing(raw.RawClient(dsn(to))) as b:
            found = []
            for who, *requests in turns:
                for each in requests:
                    data = raw.query(each.encode()) if isinstance(each, str) else each
                    (a, b)[who].socket.sendall(data)
                    found.append((each, (a, b)[who].responses(1)))
            return found, proxy.pinned()

    def compare(*turns, pinned):
        direct, _ = play(server, turns)
        assert play(proxy, turns) == (direct, pinned)
        return dict(direct[-1][1])

    return compare


@pytest.mark.parametrize(
    ("change", "question"),
    [
        ("update pg_settings set setting = '7777' where name = 'work_mem'", "show work_mem"),
        ("select run('set my.tenant = 7')", "select current_setting('my.tenant', true)"),
        ("do 'begin set role other; end'", "select current_user"),
        ("select run('reset all')", "select 1"),
        ("select run('create temp table t ()')", "table t"),
        ("select run('prepare p as select 1')", "select run('execute p')"),
        ("select run('listen c')", "select pg_listening_channels()"),
        ("select run('declare c cursor with hold for select 1')", "fetch c"),
        (
            "select run('select pg_advisory_lock(1); table x')",
            "select pg_advisory_unlock(1)",
        ),
        ("select setseed(0)", "select random() = 0.8702553105818676"),
    ],
)
def test_state_that_no_keyword_shows_stays_with_its_client(compare, change, question):
    compare((A, change), (B, question), (A, question), pinned=1)


def test_state_that_ends_with_its_transaction_does_not_pin(compare):
    compare(
        (A, "begin isolation level serializable read only", "set local role other", "commit"),
        (B, IN_TOKYO, "select pg_advisory_xact_lock(1)", "set local my.tenant = 1", "commit"),
        (A, "select in_tokyo()", "begin", "select run('set work_mem = 7777')", "rollback"),
        (B, "show work_mem", "begin; set local debug_parallel_query = 1; table sales; end"),
        pinned=0,
    )


@pytest.mark.parametrize(
    "use",
    [
        "begin; set local my.tenant = 1; rollback",
        "do $$ begin perform set_config('my.tenant', '1', true); end $$",
        "select as_tenant()",
    ],
)
def test_a_custom_setting_is_null_only_for_who_never_set_it(compare, use):
    asked = "set local debug_parallel_query = 1; select current_setting('my.tenant', true)"
    compare((A, use), (B, asked), (A, asked), (B, "show my.tenant", use, asked), pinned=0)


@pytest.mark.parametrize("use", ["table next_number", "insert into ids default values"])
def test_a_sequences_value_reaches_no_other_client(compare, use):
    assert compare((A, use), (B, "select lastval()"), pinned=1)["E"] == "55000"


def test_a_prepared_statement_keeps_the_time_zone_of_its_parsing(compare):
    last = compare(
        (A, IN_TOKYO, SOLD, "commit"),
        (B, SOLD, RUN),
        (A, RUN, "show timezone"),
        (B, "set time zone 'Asia/Tokyo'", RUN, "show timezone"),
        (A, RUN),
        pinned=1,
    )
    assert last["D"].endswith(b"1")


def test_a_statement_that_is_parsed_again_after_ddl_serves_no_other_client(compare):
    ddl = "alter table sales set (fillfactor = 90)"
    last = compare((A, SOLD), (B, SOLD, ddl, IN_TOKYO, RUN, "commit"), (A, RUN), pinned=0)
    assert last["D"].endswith(b"0")


def test_prepared_statements_under_random_local_settings(compare):
    chance = random.Random(1)
    sql = rb"select extract(epoch from timestamptz '03/02/2026'), null = null, '{NULL}'::text[]"
    settings = ("timezone = -7", "datestyle = dmy", "transform_null_equals = 1", "array_nulls = 0")
    requests = [
        *(f"set local {each}" for each in settings),
        *(raw.close(b"s") + raw.parse(b"s", sql) + raw.SYNC, RUN, RUN, RUN, sql.decode()),
        *("savepoint p", "rollback to p"),
    ]
    clients = chance.choices((A, B), k=150)
    turns = [(who, "begin", *chance.choices(requests, k=5), "end") for who in clients]
    compare(*turns, pinned=0)


def test_a_prepared_statement_keeps_the_time_of_its_parsing(compare):
    parse = raw.parse(b"s", b"select now() = 'now'") + raw.SYNC
    assert compare((A, parse), (B, SOLD), (A, RUN), pinned=1)["D"].endswith(b"f")


def test_a_client_lists_its_own_prepared_statements(compare):
    others = raw.parse(b"s", b"select 1") + raw.parse(b"t", b"select 2") + raw.SYNC
    compare((A, SOLD), (B, others), (A, "select statement from pg_prepared_statements"), pinned=1)


def test_every_client_is_told_a_changed_default(server, proxy):
    def told(client):
        client.execute("select 1")
        return client.info.parameter_status("IntervalStyle")

    a, b = (psycopg.connect(dsn(proxy), autocommit=True) for _ in range(2))
    with a, b:
        server.run("alter system set intervalstyle = iso_8601", "select pg_reload_conf()")
        until(lambda: told(a) == told(b) == "iso_8601", "the new value")


def test_a_terminated_session_gets_one_fatal_error(server, proxy):
    with closing(raw.RawClient(dsn(proxy))) as client, client.socket.makefile("rb") as received:
        client.socket.sendall(raw.query(b"select pg_terminate_backend(pg_backend_pid())"))
        assert received.read().count(b"VFATAL") == 1
