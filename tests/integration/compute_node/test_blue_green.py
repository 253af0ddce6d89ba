"""Goal: PostgreSQL's green takes over only with all of blue's rows, and with little read again.

Method: two real servers with Boreal's extension; green starts as a copy of blue's files. Each test
has tables of its own, which it leaves equal. tests/e2e/versions has whole switchovers.
"""

from __future__ import annotations

import shutil
import signal
import subprocess
from contextlib import aclosing
from types import SimpleNamespace

import psycopg
import pytest
import pytest_asyncio

from boreal.errors import BadUsage, Failed, Refused
from boreal.names import MASTER_USER
from boreal.types import parse_lsn
from compute_node.config import ADMIN
from compute_node.engines import blue_green_comparison
from compute_node.engines.postgres.blue_green.deployment import PostgresDeployment
from tests.e2e.verifying import repeating
from tests.support.admin_sessions import admin_sessions
from tests.support.compute_node.blue_green_kit import Switchovers, ask, orders
from tests.support.prepared_postgres import prepared_postgres
from tests.support.waiting import until

pytestmark = pytest.mark.asyncio(loop_scope="module")

_SETTINGS = {"wal_level": "logical", "wal_retrieve_retry_interval": "100ms"}
_SCHEMA = """
create table big (id int primary key, pad text);
insert into big select i, repeat('x', 1000) from generate_series(1, 10000) i;
create table hot (id int primary key, n int, pad text);
alter table hot alter pad set storage external;
insert into hot values (1, 0, repeat('x', 9000));
create table "odd'%s{}" (id serial primary key, twice int generated always as (2 * id) stored);
alter table "odd'%s{}" enable row level security;
create table log (n numeric); alter table log replica identity full;
create function day_of(at timestamptz) returns date immutable language sql return at::date;
create table sales (at timestamptz primary key, day date generated always as (day_of(at)) stored);
create table rebuilt (id int primary key);
create table altered (id int primary key, price numeric(5, 1), doc json, f real, old int);
insert into altered values (1, 1.5, '{"a":1}', 0.1, 1), (2, null, null, null, null);
alter table altered add at timestamp default '2026-01-01 12:00';
alter database postgres set timezone = 'America/Lima';
create table parts (id int primary key) partition by list (id);
create table one partition of parts for values in (1);
create table "the rest" partition of parts default;
create table counted (id serial primary key);
create extension unaccent;
create table queue (id serial primary key); create table spool (n int);
alter extension unaccent add table queue; alter extension unaccent add table spool;
alter extension unaccent add sequence queue_id_seq;
create function plain(t text) returns text immutable language plpgsql as
  'begin return unaccent(t); end';
create function inlined(t text) returns text immutable language sql as 'select plain(t)';
create function unprivileged() returns bool immutable language plpgsql as
  'begin assert not (select rolbypassrls from pg_roles where rolname = user); return true; end';
create table names (name text primary key check (inlined(name) <> ''));
create index on names (inlined(name)) where unprivileged();
create materialized view totals as select 1 as n;
create index on totals ((n + length(plain('unqualified')))) where unprivileged();
create unlogged table staging (id serial primary key);
create table shops (id int primary key) partition by list (id);
create table all_shops partition of shops default;
create table visits (id int primary key, shop int references shops) partition by list (id);
create table all_visits partition of visits default;
create table no_visits (shop int references shops) partition by list (shop);
create unlogged table new_visits (visit int references visits);
select lo_from_bytea(4242, 'abc');
alter default privileges revoke execute on functions from public;
create function code(t text) returns int immutable language sql return length(t);
create extension hstore;
create domain guarded as text check (code(value) > 0 and not starts_with(current_user, 'boreal_'));
create type holder as (a guarded);
create table tickets (state int); alter table tickets replica identity full;
create index on tickets (state) where state = code('open');
create index on tickets ((state + length((populate_record(null::holder, 'a=>x')).a)));
create materialized view open_tickets as table tickets;
create index on open_tickets ((state + length((populate_record(null::holder, 'a=>x')).a)))
  where state = code('open')"""


def run(server, statements):
    with server.connect(user=MASTER_USER) as session:
        cursor = session.execute(statements.encode())
        return cursor.fetchall() if cursor.description else None


def clone(blue, green):
    for server in (blue, green):
        server.stop()
    shutil.rmtree(green.data)
    (blue.data / "boreal").mkdir(exist_ok=True)
    subprocess.run(("cp", "--archive", blue.data, green.data), check=True)
    for server in (blue, green):
        server.start()


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def deployed():
    with prepared_postgres(_SETTINGS) as blue, prepared_postgres(_SETTINGS) as green:
        run(blue, _SCHEMA)
        async with admin_sessions(blue) as sessions:
            await ask(PostgresDeployment(orders(), sessions, blue.data), "PUBLISH")
        run(blue, "insert into new_visits values (null)")
        start_lsn = parse_lsn(run(blue, "select pg_current_wal_insert_lsn()::text")[0][0])
        clone(blue, green)
        endpoint = f"{blue.socket_directory}:5432"
        async with admin_sessions(green) as sessions:
            agent = PostgresDeployment(orders(), sessions, green.data)
            await ask(agent, "SUBSCRIBE", endpoint=endpoint, start_lsn=start_lsn)
        run(blue, "truncate new_visits")
        yield blue, green, endpoint


@pytest.fixture
def blue(deployed):
    return deployed[0]


@pytest.fixture
def green(deployed):
    return deployed[1]


@pytest_asyncio.fixture(loop_scope="module")
async def switchover(deployed):
    blue, green, endpoint = deployed
    async with admin_sessions(blue) as at_blue, admin_sessions(green) as at_green:
        made = Switchovers(
            PostgresDeployment(orders(), at_blue, blue.data),
            PostgresDeployment(orders(), at_green, green.data),
            endpoint,
        )
        yield made
        made.green.allow_writes()


async def test_exact_tables_are_not_read_during_the_stall(switchover, blue, green):
    await switchover.compare()
    run(blue, """insert into "odd'%s{}" default values; insert into queue default values""")
    run(blue, "delete from big where id = 5; insert into names values ('Zoë')")
    run(blue, "insert into log values (1)")
    assert await switchover.take_over() == set()
    assert run(green, "select last_value, is_called from queue_id_seq") == [(1, True)]
    assert run(green, "select id, name from queue, names where id > 0") == [(1, "Zoë")]

    run(blue, "delete from log; insert into sales values ('2026-01-01 12:00Z')")
    assert await switchover.take_over() == {"public.log", "public.sales"}


async def test_index_expressions_have_their_owners_rights_and_no_others(switchover, blue, green):
    """`code` is closed to all but its owner, and `guarded` fails for each role of Boreal."""
    run(blue, "insert into tickets values (4), (5); delete from tickets where state = 5")
    await switchover.compare()
    await switchover.take_over()
    await switchover.give_up()
    run(green, "create index on tickets (state)")  # the worker must evaluate them again
    run(blue, "truncate tickets; insert into tickets values (4)")
    await switchover.compare()
    assert run(green, "table tickets") == [(4,)]


async def test_a_database_that_was_closed_on_green_is_compared(switchover, green):
    run(green, "revoke connect on database postgres from public")
    await switchover.compare()
    await switchover.give_up()
    run(green, "grant connect on database postgres to public")


@pytest.mark.parametrize(
    ("change", "undo", "message"),
    [
        (*["update big set id = -id where abs(id) = 9999"] * 2, r"differ .* postgres.public.big\."),
        ("select lo_put(4242, 0, 'b')", "select lo_put(4242, 0, 'a')", "differ .*pg_largeobject"),
        ("alter table log rename to l", "alter table l rename to log", "lacks postgres.public.log"),
    ],
)
async def test_a_change_on_green_is_found(switchover, green, change, undo, message):
    run(green, change)
    with pytest.raises(Failed, match=message):
        await switchover.compare()
    await switchover.give_up()
    run(green, undo)


@pytest.mark.parametrize(
    ("change", "undo", "what"),
    [
        ("create table later ()", "drop table later", "the schema in database postgres"),
        ("select lo_create(77)", "select lo_unlink(77)", "large objects"),
        ("create role clerk", "drop role clerk", "a role"),
    ],
)
async def test_a_change_that_replication_misses_is_refused(switchover, blue, change, undo, what):
    await switchover.compare()
    run(blue, change)
    with pytest.raises(BadUsage, match=f"does not carry blue's change of {what}"):
        await switchover.take_over()
    await switchover.give_up()
    run(blue, undo)


async def test_maintenance_during_the_comparison_stops_at_most_that_switchover(switchover, blue):
    await switchover.compare()
    run(blue, "vacuum full altered")  # like ALTER ... TYPE ... USING, it updates the column `at`
    with pytest.raises(Failed, match=r"rewritten or renamed .* Repeat the switchover"):
        await switchover.take_over()
    await switchover.compare()
    for statement in ("vacuum full altered", "reindex table concurrently hot"):
        run(blue, statement)
    await switchover.take_over()


async def test_a_table_that_was_renamed_for_a_while_fails_the_switchover(switchover, blue):
    await switchover.compare()
    run(blue, "alter table hot rename to cold; alter table cold rename to hot")
    with pytest.raises(Failed, match="rewritten or renamed"):
        await switchover.take_over()


async def test_green_follows_a_truncate_of_a_referenced_table(switchover, blue, green):
    fill = "insert into shops values (1); insert into visits values (1, 1)"
    run(blue, f"{fill}; truncate shops cascade; {fill}")
    run(blue, "truncate all_shops cascade; insert into shops values (2)")
    await switchover.compare()
    assert run(green, "select id, (select count(*) from visits) from shops") == [(2, 0)]
    await switchover.give_up()

    run(green, "create table own (shop int references shops); insert into own values (2)")
    run(blue, "truncate shops cascade")
    with pytest.raises(Failed, match="replication fails in postgres"):
        await switchover.compare()
    await switchover.give_up()
    assert run(green, "table own") == [(2,)]
    run(green, "drop table own")
    until(lambda: run(green, "table shops") == [], "the TRUNCATE")


async def test_blue_writes_on_after_several_tables_lose_their_keys_at_once(blue):
    with blue.connect(user=MASTER_USER) as session, session.transaction(force_rollback=True):
        session.execute("insert into parts values (1), (2)")
        session.execute("alter table parts drop constraint parts_pkey")
        assert session.execute("delete from parts").rowcount == 2


async def test_a_row_that_keeps_changing_is_compared_at_one_position(switchover, blue, green):
    client = SimpleNamespace(connect=lambda: blue.connect(user=MASTER_USER))
    with repeating(client, "update hot set n = n + 1", "select pg_sleep(0.001)"):
        run(green, "update hot set pad = upper(pad)")  # unchanged TOAST values are not sent
        with pytest.raises(Failed, match=r"in postgres.public.hot\."):
            await switchover.compare()
        await switchover.give_up()
        run(green, "update hot set pad = lower(pad)")
        await switchover.compare()


async def test_green_takes_no_writes_once_the_comparison_has_begun(switchover, green):
    with green.connect(user=MASTER_USER) as earlier:
        earlier.execute("begin; delete from big where id = 1")
        await switchover.compare()
        with pytest.raises(psycopg.OperationalError):
            earlier.execute("commit")
    for ending in ("commit", "prepare transaction 'later'"):
        with pytest.raises(psycopg.errors.ReadOnlySqlTransaction, match="switchover"):
            run(green, f"begin read write; delete from big where id = 1; {ending}")
    await switchover.give_up()
    with pytest.raises(Failed, match="were not compared"):
        await switchover.take_over()


@pytest.mark.parametrize(
    ("table", "on_green", "row"),
    [
        ("rebuilt", "drop table rebuilt; create table rebuilt (id int primary key)", "1"),
        ("spool", "select", "1"),
        ("sales", "select", "'2026-03-02 01:00'"),
    ],
)
async def test_a_commit_that_green_misses_or_alters(switchover, blue, green, table, on_green, row):
    run(green, on_green)
    await switchover.compare()
    run(blue, f"set timezone = 'Asia/Tokyo'; insert into {table} values ({row})")
    for step in (switchover.take_over, switchover.compare):
        with pytest.raises(Failed, match=rf"differ from blue's in postgres.public.{table}\."):
            await step()
    run(blue, f"delete from {table}")


async def test_a_trigger_on_green_has_all_tables_read_again(switchover, blue, green, monkeypatch):
    run(
        green,
        """create function note() returns trigger language plpgsql as
          'begin insert into log values (7); return null; end';
        create trigger note after insert on queue for each row execute function note();
        alter table queue enable always trigger note""",
    )
    await switchover.compare()
    run(blue, "insert into queue values (-1)")
    with pytest.raises(Failed, match=r"in postgres.public.log\."):
        await switchover.take_over()
    monkeypatch.setattr(blue_green_comparison, "_RESCAN_S", 0)
    with pytest.raises(Failed, match=r"would stall .* own triggers"):
        await switchover.take_over()
    await switchover.give_up()
    run(green, "drop function note cascade; delete from log where n = 7")


async def test_green_may_have_another_schema(switchover, green):
    run(
        green,
        """alter table altered alter id type bigint, alter price type numeric(9, 3),
          alter doc type jsonb, alter f type float8, drop old, add new int default 5,
          alter at type timestamptz;
        create table added (like counted including all); insert into added default values""",
    )
    assert await switchover.compare() == [
        "postgres.public.added: only green has it",
        "postgres.public.altered: only blue stores old",
        "postgres.public.altered: only green stores new",
        (
            "postgres.public.altered: the values before their conversion to another type in "
            "id, price, doc, f, at"
        ),
    ]
    await switchover.take_over()
    await switchover.give_up()
    assert run(green, "insert into added default values returning id") == [(2,)]


async def test_a_broken_replication_ends_the_switchover(switchover, blue, green):
    run(green, "insert into queue values (-2)")
    run(blue, "insert into queue values (-2)")
    with pytest.raises(Failed, match="replication fails in postgres"):
        await switchover.compare()
    await switchover.give_up()
    run(green, "delete from queue where id = -2")


async def test_green_keeps_no_unlogged_row_of_the_clone(green):
    assert run(green, "table new_visits") == []


async def test_an_unlogged_sequence_continues_after_greens_restart(switchover, blue, green):
    run(blue, "insert into staging select from generate_series(1, 3)")
    with pytest.raises(Failed, match=r"truncate the unlogged .*: public.staging"):
        await switchover.compare()
    run(blue, "truncate staging")
    await switchover.compare()
    await switchover.take_over()
    await switchover.give_up()
    green.stop(signal.SIGQUIT)
    green.start()
    assert run(green, "select nextval('staging_id_seq')") == [(4,)]


async def test_a_parameter_takes_unlogged_rows_along():
    parameter = "rds.logically_replicate_unlogged_tables"
    with (
        prepared_postgres(_SETTINGS | {parameter: "1"}) as blue,
        prepared_postgres(_SETTINGS) as green,
    ):
        run(blue, "create unlogged table staging (id int primary key)")
        run(blue, "insert into staging values (1), (2)")
        async with admin_sessions(blue) as sessions:
            await ask(PostgresDeployment(orders(), sessions, blue.data), "PUBLISH")
        start_lsn = parse_lsn(run(blue, "select pg_current_wal_insert_lsn()::text")[0][0])
        clone(blue, green)
        endpoint = f"{blue.socket_directory}:5432"
        async with admin_sessions(blue) as at_blue, admin_sessions(green) as at_green:
            agent = PostgresDeployment(orders(), at_green, green.data)
            await ask(agent, "SUBSCRIBE", endpoint=endpoint, start_lsn=start_lsn)
            switchover = Switchovers(
                PostgresDeployment(orders(), at_blue, blue.data), agent, endpoint
            )
            run(blue, "update staging set id = 3 where id = 2")
            await switchover.compare()
            await switchover.take_over()
            await switchover.give_up()
            assert run(green, "table staging order by id") == [(1,), (3,)]
            run(green, "delete from staging")
            with pytest.raises(Failed, match=r"differ .*public.staging"):
                await switchover.compare()
        blue.stop()
        blue.start({parameter: "0"})
        async with admin_sessions(blue) as sessions:
            watched = await ask(PostgresDeployment(orders(), sessions, blue.data), "WATCH")
        assert f"set {parameter} back" in watched.problem


async def test_a_function_that_needs_a_sessions_search_path_is_refused(switchover, blue):
    run(blue, "create database other")
    with blue.connect("other", MASTER_USER) as session:
        session.execute(
            """create schema app; set search_path = app; create extension unaccent;
            create function plain(t text) returns text immutable language plpgsql as
              'begin return unaccent(t); end';
            create table t (name text primary key); create index on t (plain(name));
            insert into t values ('é')"""
        )
        with pytest.raises(BadUsage, match=r"stop at app.t .* search_path on app.plain\(text\)"):
            await ask(switchover.blue, "CHECK")
        session.execute("alter database other set search_path = app")
        await ask(switchover.blue, "CHECK")
    run(blue, "drop database other")


async def test_a_comparison_can_block_writes_but_neither_write_nor_be_a_superuser(switchover):
    async with aclosing(switchover.blue.own_server()) as server:
        await server.rows("begin; lock public.big in share mode; rollback")
        for statement in ("delete from public.big", f"set session authorization {ADMIN}"):
            with pytest.raises(Refused, match="permission denied"):
                await server.rows(statement)
