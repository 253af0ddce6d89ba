"""Unlogged tables keep their rows through a crash, and otherwise behave as on a stock server.

Runs the same statements on a stock PostgreSQL and on one with Boreal's extension, and compares the
answers. `tests/differential` has clones, restores and failovers.
"""

from __future__ import annotations

import io
import signal
import tarfile
import threading
from contextlib import ExitStack

import psycopg
import pytest

from boreal.engines.majors import MAJORS
from boreal.engines.postgres.wal import last_record_end
from boreal.types import Lsn
from compute_node.config import ADMIN
from compute_node.engines.postgres.bundles import unlogged_appendix
from compute_node.engines.postgres.server import control_file, unlogged
from compute_node.engines.postgres.shutdown import clean_end
from tests.support.admin_sessions import admin_sessions
from tests.support.compute_node.stock_standby import stock_standby
from tests.support.prepared_postgres import prepared_postgres
from tests.support.stock_postgres import stock_postgres

WITHOUT_EXTENSION = {"shared_preload_libraries": ""}
PERSISTENCES = """select regexp_replace(relname, '_[0-9]+', ''), relkind, relpersistence, relrewrite
    from pg_class where oid >= 16384 order by 1, 2, 3"""
FILL = """
    create unlogged table u (id serial primary key, at point, words text[], filler text);
    create index on u using gist (at);
    create index on u using gin (words);
    create index on u using hash (id);
    create unlogged sequence numbers;
    select nextval('numbers') from generate_series(1, 40);
    insert into u (at, words, filler)
        select point(g, g), array[(g % 7)::text], g::text from generate_series(1, 3000) g;
    insert into u (filler) select string_agg(md5(g::text), '') from generate_series(1, 999) g;
    delete from u where id between 150 and 160"""
CONTENT = """set enable_seqscan = off; select
    (select sum(hashtext(filler)) from u),
    (select filler from u where id = 77),
    (select count(*) from u where words @> '{3}'),
    (select count(*) from u where at <@ box '((100, 100), (199, 199))')"""
TABLE = "create unlogged table u (id serial primary key, t text)"
DECODED = "select data from pg_logical_slot_get_changes(current_database(), null, null, "
DECODED += "'include-xids', '0', 'skip-empty-xacts', '1')"
SLOT = "select from pg_create_logical_replication_slot(current_database(), 'test_decoding')"
LONG_VALUE = "(select string_agg(md5(g::text), '') from generate_series(1, 999) g)"
PARTITIONED = """
    create unlogged table events (id int primary key, name text) partition by range (id);
    create unlogged table early partition of events for values from (0) to (9);
    create unlogged table notes (event int)"""
PARTITIONED_IN_18 = PARTITIONED.replace("unlogged table events", "table events")
UPSERT = "insert into counters values ({}, 1) on conflict (k) do update set n = counters.n + 1"

SCRIPTS = {
    "creation": [
        TABLE,
        "create unlogged table copied as select 'one'::text",
        "select 1 as n into unlogged selected",
        (
            "explain (analyze, costs off, timing off, summary off, buffers off)"
            " create unlogged table explained as select where false"
        ),
        "create schema s create unlogged table inside (n int generated always as identity)",
        "create table ordinary (like u including all)",
        "create unlogged table parted (n int) partition by list (n)",
        "create unlogged materialized view never as select 1",
        (
            "do $$ begin create unlogged table undone (); perform 1 / 0;"
            " exception when others then create unlogged table caught (); end $$"
        ),
    ],
    "a statement inside the creation": [
        (
            "create function f(n int) returns int language plpgsql as"
            " $$ begin execute format('create unlogged table t%s (n int)', n); return n; end $$"
        ),
        "create unlogged table u as select f(g) from generate_series(1, 3) g",
        "table u",
    ],
    "later changes": [
        "create unlogged table u (id int)",
        "alter table u add t text, add n serial, add m int generated always as identity",
        "create index on u (t)",
        "create index concurrently on u (n)",
        "reindex table concurrently u",
        "alter table u alter id type bigint",
        "vacuum full u",
        "cluster u using u_n_idx",
        "truncate u restart identity",
    ],
    "set logged and back": [
        TABLE,
        "alter table u set unlogged",
        "begin",
        "alter table u set logged",
        PERSISTENCES,
        "rollback",
        "alter table u set logged, add n int",
        "alter table u set unlogged, alter n type bigint",
        "alter sequence u_id_seq set logged",
        "alter table u set logged, set unlogged",
        "alter table if exists absent set unlogged",
        "create view v as select 1",
        "alter table v set unlogged",
        "create temporary table fleeting (); alter table fleeting set unlogged",
    ],
    "foreign keys": [
        TABLE,
        "create table bad (id int references u)",
        "create table child (id int primary key, self int references child)",
        "alter table child add foreign key (id) references u",
        "alter table child set unlogged",
        "alter table child add foreign key (id) references u",
        "alter table child set logged",
        "alter table u set logged",
        "alter table child set logged",
        "alter table u set unlogged",
        "alter table child set unlogged",
        "alter table u set unlogged",
    ],
    "partitioned tables": [
        PARTITIONED,
        "alter table notes add foreign key (event) references events",
        "alter table notes add other int references events",
        "alter table events alter name type varchar, add n serial",
        "alter table notes alter event type bigint",
        "create index on events (name)",
        "create table logged (event int references events)",
        "create table logged (event int)",
        "alter table logged add foreign key (event) references events",
        "create publication bad for table events",
        "alter table events set logged",
        "alter table events set unlogged",
        "alter table notes set logged",
        "create table parted (id int primary key) partition by list (id)",
        "alter table notes add foreign key (event) references parted",
        "alter table parted set unlogged",
    ],
    "upserts into partitions": [
        "create table counters (k int unique, n int) partition by list (k)",
        "create table low partition of counters for values in (1, 2) partition by list (k)",
        "create unlogged table one partition of low for values in (1)",
        "create table two partition of low for values in (2)",
        "create publication whole for all tables",
        UPSERT.format(1),
        UPSERT.format(1) + " returning n",
        f"with unread as ({UPSERT.format(1)}) select",
        UPSERT.format(2),
        "table counters",
        "create publication named for table counters",
        "create publication schema for tables in schema public",
        "select pubname, tablename from pg_publication_tables order by 1, 2",
    ],
    "a failed block in an event trigger": [
        (
            "create function undo() returns event_trigger language plpgsql as $$ begin"
            " set local work_mem = '1MB'; perform 1 / 0; exception when others then null; end $$"
        ),
        "create event trigger undo on ddl_command_end execute function undo()",
        TABLE,
    ],
    "reading pg_class": [
        TABLE,
        "select relname from pg_class where relpersistence = 'u' and relkind = 'r'",
        "select to_jsonb(c) -> 'relpersistence' from pg_class c where oid = 'u'::regclass",
        "create function listed() returns setof pg_class stable language sql as 'table pg_class'",
        "select relpersistence, count(*) from listed() where oid >= 16384 group by 1",
        (
            "select (select relpersistence from pg_class where oid = indexrelid) from pg_index"
            " where indrelid = 'u'::regclass union all select relpersistence from pg_index"
            " left join pg_class c on c.oid = indrelid where indrelid = 'u'::regclass"
        ),
    ],
    "publications": [
        "create unlogged table u (n int); create table logged (n int); insert into u values (1)",
        "create publication bad for table u",
        "create publication named for table logged",
        "alter publication named add table u",
        "alter table logged set unlogged",
        "create publication whole for all tables",
        "create publication schema for tables in schema public",
        "select pubname, tablename from pg_publication_tables order by 1",
        "select pg_relation_is_publishable('u'), pg_relation_is_publishable('logged')",
        "update u set n = 2",
        "delete from u",
        "delete from logged",
        "alter table u set logged",
        "delete from u",
    ],
    "decoding": [
        TABLE,
        "create table logged (n int)",
        SLOT,
        f"insert into u (t) values ({LONG_VALUE}); insert into logged values (1)",
        "alter table u alter id type bigint",
        f"update u set t = {LONG_VALUE} || '!'; insert into logged values (2)",
        "truncate u",
        "truncate u, logged",
        "alter table u set logged",
        "insert into u (t) values ('published')",
        DECODED,
        "select pg_drop_replication_slot(current_database())",
    ],
}


@pytest.fixture(
    scope="module", params=[16, *(pytest.param(each, marks=pytest.mark.long) for each in (17, 18))]
)
def major(request):
    return MAJORS[request.param]


def decoding_settings(major):
    plugins = {"output_plugin_libraries": "test_decoding"} if major.number >= 18 else {}
    return {"wal_level": "logical", **plugins}


@pytest.fixture(scope="module")
def servers(major):
    """A stock server, and one with the extension."""
    settings = decoding_settings(major)
    with (
        prepared_postgres(settings | WITHOUT_EXTENSION, major) as stock,
        prepared_postgres(settings, major) as ours,
    ):
        yield stock, ours


def answer(session, statement):
    try:
        cursor = session.execute(statement)
    except psycopg.DatabaseError as error:
        return error.sqlstate, error.diag.message_primary
    while cursor.nextset():
        pass
    return cursor.fetchall() if cursor.description else cursor.statusmessage


def new_database(server, name):
    with server.connect() as session:
        session.execute(f"create database {name}")
    return server.connect(name)


@pytest.mark.parametrize("name", SCRIPTS)
def test_statements_get_a_stock_servers_answers(servers, name):
    database = "".join(filter(str.isalpha, name))
    with ExitStack() as stack:
        sessions = [stack.enter_context(new_database(each, database)) for each in servers]
        for statement in SCRIPTS[name]:
            for question in (statement, PERSISTENCES):
                expected, got = (answer(session, question) for session in sessions)
                assert got == expected, statement
            assert not unlogged.init_forks(servers[1].data), statement


def test_pg_dump_calls_them_unlogged(servers):
    dumps = []
    for server in servers:
        with new_database(server, "dumped") as session:
            session.execute(FILL)
        host = f"--host={server.socket_directory}"
        dump = server.engine.run("pg_dump", host, f"--username={ADMIN}", "--schema-only", "dumped")
        dumps.append([line for line in dump.splitlines() if not line.startswith("\\")])
    assert "CREATE UNLOGGED TABLE public.u (" in dumps[0]
    assert dumps[1] == dumps[0]


def test_a_dump_with_a_key_to_a_partitioned_table_is_restored(servers):
    _, server = servers
    login = f"--host={server.socket_directory}", f"--username={ADMIN}"
    with new_database(server, "original") as original, new_database(server, "restored") as restored:
        original.execute(PARTITIONED if server.engine.major.number < 18 else PARTITIONED_IN_18)
        original.execute("alter table notes add foreign key (event) references events")
        dump = str(server.socket_directory / "original.dump")
        server.engine.run("pg_dump", *login, "--format=custom", f"--file={dump}", "original")
        server.engine.run("pg_restore", *login, "--exit-on-error", "--dbname=restored", dump)
        assert answer(restored, PERSISTENCES) == answer(original, PERSISTENCES)


def test_updates_need_no_replica_identity_while_the_table_is_invalidated(servers):
    _, server = servers
    with new_database(server, "busy") as session, server.connect("busy") as other:
        session.execute(
            "create unlogged table u as select 1 n; create publication p for all tables"
        )
        grants = (
            "do $$ begin for i in 1..500 loop grant select on u to public; commit; end loop; end $$"
        )
        granting = threading.Thread(target=other.execute, args=(grants,))
        granting.start()
        try:
            while session.execute("update u set n = n + 1").rowcount and granting.is_alive():
                pass
        finally:
            granting.join()
        assert session.execute("select n > 1 from u").fetchall() == [(True,)]


def test_a_parameter_replicates_them_like_logged_tables(servers, major):
    stock, _ = servers
    published = "select tablename from pg_publication_tables order by 1"
    statements = [
        "create {} table u (id serial primary key, t text); create {} table keyless (n int)",
        "create publication named for table u; create publication whole for all tables",
        SLOT,
        "copy u from program 'echo 0,first' (format csv)",
        DECODED,
        f"insert into u (t) values ({LONG_VALUE}); update u set id = -id",
        "alter table u alter id type bigint",
        "create {} table filled as select 1 n",
        "create {} table if not exists u as select 2 n",
        "do $$ begin execute 'explain analyze create {} table explained as select 3 n'; end $$",
        "create materialized view m as select 4; refresh materialized view m",
        "delete from keyless",
        "delete from u where id = 0; truncate u",
        published,
        DECODED,
        "select pg_drop_replication_slot(current_database())",
    ]
    settings = decoding_settings(major) | {"rds.logically_replicate_unlogged_tables": "1"}
    with (
        prepared_postgres(settings, major) as server,
        new_database(server, "replicated") as ours,
        new_database(stock, "replicated") as logged,
    ):
        for statement in statements:
            expected = answer(logged, statement.replace("{}", ""))
            assert answer(ours, statement.replace("{}", "unlogged")) == expected, statement
        tables = "select relname from pg_class where relpersistence = 'u' and relkind = 'r'"
        assert set(answer(ours, tables)) == {("u",), ("keyless",), ("filled",), ("explained",)}
        assert not unlogged.init_forks(server.data)
        ours.execute("alter table u set logged; alter table u set unlogged")
        server.stop()
        server.start({"rds.logically_replicate_unlogged_tables": "0"})
        with server.connect("replicated") as session:
            assert answer(session, published) == []
            session.execute("alter publication named set (publish = 'insert')")


def crash(server):
    server.stop(signal.SIGQUIT)
    server.start()


def test_a_crash_keeps_the_rows_and_a_standby_refuses_them(major):
    with prepared_postgres(major=major) as server:
        with server.connect() as session:
            session.execute(FILL)
            session.execute(
                "create table parted (n int) partition by list (n);"
                "create unlogged table part partition of parted for values in (1);"
                "create table logged as select 1 n; insert into parted values (1)"
            )
            session.execute("begin; create unlogged table prepared as select 1")
            session.execute("prepare transaction 'p'")
            before = answer(session, CONTENT)
        crash(server)
        with server.connect() as session:
            session.execute("commit prepared 'p'")
            assert answer(session, CONTENT) == before
            assert answer(session, "select nextval('numbers') > 40") == [(True,)]
            assert answer(session, "table parted union all table prepared") == [(1,), (1,)]
        (server.data / "standby.signal").touch()
        crash(server)
        refused = ("0A000", "cannot access temporary or unlogged relations during recovery")
        with server.connect() as session:
            assert answer(session, "table u") == answer(session, "table parted") == refused
            assert answer(session, "table logged") == [(1,)]
            with pytest.raises(psycopg.errors.FeatureNotSupported):
                session.cursor().copy("copy u to stdout").__enter__()


async def test_relations_that_were_not_logged_are_converted(major):
    with prepared_postgres(major=major) as server:
        server.stop()
        server.start(WITHOUT_EXTENSION)
        with new_database(server, "closed") as session:
            session.execute(FILL)
            before = answer(session, CONTENT), answer(session, PERSISTENCES)
        server.run(PARTITIONED if major.number < 18 else PARTITIONED_IN_18)
        server.run("alter database closed allow_connections false")
        server.stop()
        server.start()
        async with admin_sessions(server) as sessions:
            await unlogged.convert(sessions, server.data)
        assert not unlogged.init_forks(server.data)
        for key in ("foreign key (event)", "other int"):
            server.run("begin", f"alter table notes add {key} references events", "rollback")
        assert server.run("select datallowconn from pg_database where datname = 'closed'") == [
            (False,)
        ]
        server.run("alter database closed allow_connections true")
        with server.connect("closed") as session:
            assert answer(session, "select nextval('numbers')") == [(41,)]
        server.run("create table flushes_the_wal ()")
        crash(server)
        with server.connect("closed") as session:
            assert (answer(session, CONTENT), answer(session, PERSISTENCES)) == before
            assert answer(session, "select nextval('numbers') > 41") == [(True,)]


def test_a_clean_stop_ends_the_wal_with_its_checkpoint():
    with stock_postgres() as server:
        assert clean_end(server.data, Lsn(2**63)) is None  # it runs
        server.stop()
        start, log = server.wal()
        end = last_record_end(log, start)
        checkpoint = control_file.shut_down_at((server.data / control_file.PATH).read_bytes())
        assert clean_end(server.data, end) == end
        assert clean_end(server.data, checkpoint) is None


def test_files_that_an_earlier_release_saved_are_in_place_after_a_promotion():
    with stock_postgres() as primary:
        primary.run("create unlogged table u as select 7")
        ((path,),) = primary.run("select pg_relation_filepath('u')")
        primary.stop()
        archive = io.BytesIO()
        with tarfile.open(fileobj=archive, mode="w:gz") as packed:
            packed.add(primary.data / path, path.removeprefix("base/"))
        with stock_standby(primary) as standby:
            standby.start({"recovery_end_command": unlogged.PLACE_COMMAND})
            unlogged_appendix.stage(standby.data, archive.getvalue(), primary.engine.account)
            standby.run("select pg_promote()")
            assert standby.run("table u") == [(7,)]
