"""Goal: a major upgrade keeps what the master user made, or is refused while the writer serves.

Method: the checks, the rehearsal and pg_upgrade run on one server without a volume, from 16 to 18.
"""

import re
from types import SimpleNamespace

import psycopg
import pytest

from boreal.engines.majors import MAJORS
from boreal.errors import BadUsage
from compute_node.engines.postgres import extension
from compute_node.engines.postgres.major_upgrade import checks, preserved
from compute_node.engines.postgres.major_upgrade.pg_upgrade import Workspace
from compute_node.engines.postgres.major_upgrade.rehearsal import changed_sort_orders, rehearse
from compute_node.engines.postgres.server import catalog
from tests.support.admin_sessions import admin_sessions
from tests.support.prepared_postgres import prepared_postgres
from tests.support.stock_postgres import laid_out, stock_postgres

ODD = "-c it's ü"
SHARED = (
    "create role app login createrole; grant app to boreal; grant rds_replication to app",
    "create role token; grant rds_iam to token; alter role app set log_statement = 'ddl'",
    f'create database "{ODD}" owner app',
    f'alter database "{ODD}" set default_transaction_isolation = serializable',
    "select pg_replication_origin_create(name) from unnest(array['idle', E'ü''\\n']) name",
    "select pg_replication_origin_advance(E'ü''\\n', '1/23')",
)
OBJECTS = """
    create extension pg_stat_statements; create extension aws_s3 cascade;
    create extension postgres_fdw; create server far foreign data wrapper postgres_fdw;
    create user mapping for app server far;
    set role app; create extension hstore; reset role;
    grant usage on schema aws_s3 to app;
    create publication everything for all tables;
    create publication one_schema for tables in schema public;
    alter default privileges grant select on tables to app;
    create table t (relation regclass); create policy own on t to app using (true);
    create function one() returns int immutable language plpgsql as
      'begin assert current_user = ''boreal''; return 1; end';
    create function plus(n int, m int) returns int language sql return n + m;
    create function twice(n int) returns int language sql return plus(n, n);
    create function is_small(n int) returns bool language sql
      return n < 9 and current_user = 'boreal';
    create domain small as int check (is_small(value) and clock_timestamp() > '2000-01-01');
    create table planned (n int, m int generated always as (twice(n) + one()) stored,
      sizes small[] default '{1}') partition by list ((twice(n) + one()));
    select lo_create(7); grant select on large object 7 to app;
    create function deny() returns event_trigger language plpgsql
      as 'begin raise division_by_zero; end';
    create event trigger "ü'\n" on ddl_command_end when tag in ('GRANT') execute function deny();
    alter event trigger "ü'\n" enable always"""
STATE = (
    """select pg_describe_object(classid, objid, objsubid), refobjid::regrole::text, deptype
       from pg_shdepend join pg_database d on d.oid = dbid
       where datname = current_database() and deptype <> 'i'""",
    "select extname, extversion, extowner from pg_extension",
    "select evtname, evtowner, evtenabled from pg_event_trigger",
    "select oid, rolname, rolsuper, rolreplication, rolpassword from pg_authid where oid > 16383",
    "select roleid, member, grantor, admin_option from pg_auth_members where roleid > 16383",
    "select setdatabase, setrole, setconfig::text from pg_db_role_setting where setrole <> 10",
)
ORIGINS = "select *, pg_replication_origin_progress(roname, true) from pg_replication_origin"


@pytest.fixture
def postgres():
    with prepared_postgres({"max_replication_slots": "20"}) as server:
        home = server.socket_directory
        server.config = SimpleNamespace(
            data_dir=home,
            run_dir=home,
            engine_dir=home / "engine",
            pgdata=server.data,
            postgres_port=5432,
        )
        yield server


@pytest.fixture
def target():
    return laid_out(MAJORS[18].bundled)


def as_master(postgres, *statements, database="postgres"):
    with postgres.connect(database, "boreal") as master:
        for statement in statements:
            master.execute(statement)


def state(postgres):
    return {row for query in STATE for row in postgres.run(query, database=ODD)} | {
        *postgres.run(ORIGINS)
    }


async def test_owners_privileges_and_origins_are_kept(postgres, target):
    as_master(postgres, *SHARED)
    as_master(postgres, OBJECTS, database=ODD)
    before = state(postgres)
    async with admin_sessions(postgres) as server:
        files = await checks.check(server, postgres.data, postgres.engine, target)
        statements = await preserved.read(server)
    postgres.stop()

    workspace = Workspace(postgres.config)
    workspace.take_pgdata(postgres.engine)
    await workspace.upgrade(postgres.engine, target, len(files), statements)
    postgres.engine, postgres.data = target, workspace.new
    (postgres.data / "pg_hba.conf").write_text("local all all trust\n")
    library = extension.install(postgres.config.engine_dir, target.major)
    postgres.start({"shared_preload_libraries": f'"{library}"'})
    async with admin_sessions(postgres) as server:
        await catalog.migrate(server)

    assert state(postgres) == before
    as_master(
        postgres, "alter extension pg_stat_statements update", "drop extension hstore", database=ODD
    )


async def test_the_rehearsal_names_only_what_the_new_version_rejects(postgres, target):
    fine = "create view fine as select * from aurora_replica_status(), aurora_show_volume_status()"
    as_master(postgres, *SHARED, fine)
    stale = "create view stale as select buffers_backend from pg_stat_bgwriter"
    as_master(postgres, OBJECTS, stale, database=ODD)
    async with admin_sessions(postgres) as server:
        reasons = await rehearse(postgres.config, server, target)
    assert reasons == [
        (
            f"in database {ODD}, change or drop the view public.stale, "
            "which the new version rejects: "
            'column "buffers_backend" does not exist'
        )
    ]
    assert not Workspace(postgres.config).root.exists()


async def test_what_pg_upgrade_would_refuse_or_change_is_named_with_a_remedy(postgres, target):
    as_master(
        postgres,
        "create database ü template template0 encoding 'LATIN1' locale 'C'",
        "create domain handler as regproc; create table handlers (f handler[], am pg_am)",
        "create table parent (n int not null); create table child () inherits (parent)",
        "alter table child alter n drop not null",
        "create domain direct as text check (set_config('role', value, true) <> '')",
        "create function f(x text default set_config('role', '', true)) returns bool return true",
        "create domain by_default as text check (f())",
        "create function g(text, text) returns bool return true",
        "create operator === (leftarg = text, rightarg = text, function = g)",
        "create domain by_operator as text check (value === '')",
        "create table whole (n int) partition by list (n)",
        "create table part partition of whole for values in (1)",
        "select pg_replication_origin_create(n::text),"
        " pg_replication_origin_advance(n::text, '0/1') from generate_series(1, 11) n",
    )
    with postgres.connect() as blocker:
        blocker.execute("begin isolation level repeatable read; table whole")
        for interrupted in (
            "alter table whole detach partition part concurrently",
            "create unique index concurrently half on parent (n)",
        ):
            with pytest.raises(psycopg.errors.LockNotAvailable):
                as_master(postgres, "set lock_timeout = 50", interrupted)
    async with admin_sessions(postgres) as server:
        with pytest.raises(BadUsage) as refusal:
            await checks.check(server, postgres.data, postgres.engine, target)
        for name in ("handlers.f", "handlers.am", "child.n", ".part", ".half", ": 11", ": ü"):
            assert name in refusal.value.message
        assert "public.by_default, public.by_operator, public.direct" in refusal.value.message
        as_master(
            postgres,
            "alter database ü rename to u",
            "drop domain direct, by_default, by_operator",
            "alter table handlers alter f type text, alter am type text",
            "alter table child alter n set not null",
            "alter table whole detach partition part finalize",
            "reindex index half; select pg_replication_origin_drop('11')",
        )
        assert await checks.check(server, postgres.data, postgres.engine, target)


async def test_what_stores_the_stems_of_words_is_named_with_a_remedy(postgres, target):
    as_master(
        postgres,
        """create domain words as tsvector;
        create function stems(t text) returns text[] immutable
          return tsvector_to_array(to_tsvector('english', t));
        create table docs (
          body text, filled words, whole tsvector generated always as (to_tsvector('simple', body))
          stored, stemmed tsvector generated always as (to_tsvector('english', body)) stored
        ) partition by list (body);
        create table some_docs partition of docs default;
        create index by_column on docs using gin (stemmed); create index on docs (lower(body));
        create index by_whole_words on docs using gin (to_tsvector('simple', body));
        create index by_stems on docs using gin (to_tsvector('english', body));
        create index by_function on docs using gin (stems(body));
        create materialized view found as select filled from docs;
        create materialized view bodies as select body from docs""",
    )
    async with admin_sessions(postgres) as server:
        assert await checks.warning(server, target, target) == ""
        warning = await checks.warning(server, postgres.engine, target)
    assert re.findall(r"(REINDEX|SET EXPRESSION|UPDATE|REFRESH)[^:]*: ([^;]*)", warning) == [
        ("REINDEX", "public.by_function, public.by_stems"),
        ("SET EXPRESSION", "public.docs.stemmed"),
        ("UPDATE", "public.docs.filled"),
        ("REFRESH", "public.found"),
    ]


async def test_indexes_that_depend_on_icu_are_named(postgres, target):
    """18 stands for a build with ICU, and 16, which has none, for one that sorts differently."""
    with stock_postgres(binaries=target) as icu:
        icu.run(
            "create role boreal_admin superuser login",
            "create database de template template0 locale_provider icu icu_locale 'de'",
        )
        icu.run(
            'create table t (a text unique, b text collate "sv-x-icu" unique, c name unique)',
            "create index words on t using gin (to_tsvector('german', a))",
            database="de",
        )
        async with (
            admin_sessions(icu) as same,
            admin_sessions(postgres) as other,
            same.connect("de") as old,
        ):
            assert await changed_sort_orders(old, await same.session()) == []
            reasons = await changed_sort_orders(old, await other.session())
            named = {each.rpartition(": ")[2] for each in reasons}
            assert named == {"public.t_a_key", "public.t_b_key"}
            with pytest.raises(BadUsage, match=r"folds case.*: public\.words$"):
                await checks.check(same, icu.data, postgres.engine, target)
