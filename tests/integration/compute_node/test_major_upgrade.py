"""Goal: a major upgrade keeps what the master user made, or is refused while the writer serves.

Method: checks, trial restore and pg_upgrade run on one server without a volume, from 16 to 18.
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
from compute_node.engines.postgres.major_upgrade.trial_restore import (
    changed_sort_orders,
    try_restore,
)
from compute_node.engines.postgres.server import aurora_databases, catalog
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
    create extension rds_tools; create extension aurora_stat_utils; create extension sslinfo;
    create view busiest as select query, calls from aurora_stat_statements(true);
    create extension postgres_fdw; create server far foreign data wrapper postgres_fdw;
    create user mapping for app server far;
    set role app; create extension hstore; reset role;
    grant usage on schema aws_s3 to app;
    create publication everything for all tables;
    create publication one_schema for tables in schema public;
    alter default privileges grant select on tables to app;
    create table t (relation regclass); create policy own on t to app using (true);
    create function one() returns int immutable language plpgsql as
      'begin assert current_setting(''port'') = ''5432'', ''it ran in pg_upgrade''; return 1; end';
    create function plus(n int, m int) returns int language sql return n + m;
    create function twice(n int) returns int language sql return plus(n, n);
    create domain small as int constraint small check (value < 9 * public.one());
    comment on constraint small on domain small is 'a comment';
    create domain unprivileged as small check (case when current_user = 'boreal_admin'
      then set_config('ran as a superuser', '', false) = '' end);
    alter domain unprivileged add constraint later check (value > one()) not valid;
    create table planned (n int, m int generated always as (twice(n) + one()) stored,
      sizes unprivileged[] default '{2}', code text check (n > one()))
      partition by range ((twice(n) + one()), code collate "C", (code || one()::text));
    create table first partition of planned for values from (0, '', '') to (9, '', '');
    create index on planned ((twice(n) + one()));
    create type holder as (size unprivileged);
    create table held (n int generated always as ((populate_record(null::holder, 'size=>2')).size)
      stored);
    create schema shop; grant usage, create on schema shop to app; set role app;
    create function shop.digits(t text) returns bool immutable return t ~ '^[0-9]+$';
    create function shop.is_zip(t text) returns bool immutable language plpgsql as
      'begin return shop.digits(t); end';
    create domain shop.zip as text check (shop.is_zip(value));
    create table shop.customers (
      id int primary key, zip shop.zip, known bool generated always as (shop.is_zip('1')) stored);
    create table shop.orders (customer int references shop.customers check (shop.is_zip('1')));
    insert into shop.customers select n, n % 3 from generate_series(1, 20) n;
    analyze shop.customers; reset role;
    select lo_create(7); grant select on large object 7 to app;
    create function deny() returns event_trigger language plpgsql
      as 'begin raise division_by_zero; end';
    create event trigger "ü'\n" on ddl_command_end when tag in ('GRANT') execute function deny();
    alter event trigger "ü'\n" enable always"""
STATE = (
    """select pg_describe_object(classid, objid, objsubid), refobjid::regrole::text, deptype
       from pg_shdepend join pg_database d on d.oid = dbid
       where datname = current_database() and deptype <> 'i'""",
    """select conname, convalidated, pg_get_constraintdef(oid), obj_description(oid)
       from pg_constraint where oid > 16383 and contype <> 'n'""",
    """select relname, pg_get_partkeydef(oid), pg_get_expr(relpartbound, oid), pg_get_indexdef(oid)
       from pg_class where oid > 16383 and relnamespace = 'public'::regnamespace""",
    "select attname, most_common_vals::text from pg_stats where tablename = 'customers'",
    "select extname, extversion, extowner from pg_extension",
    "select evtname, evtowner, evtenabled from pg_event_trigger",
    "select oid, rolname, rolsuper, rolreplication, rolpassword from pg_authid where oid > 16383",
    "select roleid, member, grantor, admin_option from pg_auth_members where roleid > 16383",
    "select oid, rolname from pg_authid where rolname ~ 'rds' order by 1",
    "select setdatabase, setrole, setconfig::text from pg_db_role_setting where setrole <> 10",
)
ORIGINS = "select *, pg_replication_origin_progress(roname, true) from pg_replication_origin"


@pytest.fixture
def postgres():
    # The closed database rdsadmin admits only the agent's peer logins, and these are by trust.
    with prepared_postgres({"max_replication_slots": "20", "boreal.like_aurora": "off"}) as server:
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


async def upgrade(postgres, target):
    async with admin_sessions(postgres) as server:
        files = await checks.check(server, postgres.engine, target)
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


async def test_definitions_privileges_and_origins_are_kept_and_no_users_code_runs(postgres, target):
    as_master(postgres, *SHARED)
    as_master(postgres, OBJECTS, database=ODD)
    before = state(postgres)
    await upgrade(postgres, target)
    assert state(postgres) == before
    with pytest.raises(psycopg.errors.CheckViolation, match="zip_check"):
        as_master(postgres, "insert into shop.customers values (0, 'x')", database=ODD)
    as_master(
        postgres,
        "insert into planned values (2, default, default, 'a')",
        "alter extension pg_stat_statements update",
        "drop extension hstore cascade",
        database=ODD,
    )


async def test_auroras_databases_and_the_master_users_template_are_kept(postgres, target):
    async def set_up():
        async with admin_sessions(postgres) as server:
            await aurora_databases.set_up(server)
        return set(postgres.run("select datname, datdba, unnest(datacl)::text from pg_database"))

    before = await set_up()
    as_master(
        postgres,
        "create table inherited as select 1 as id",
        """create function deny() returns event_trigger language plpgsql as
          'begin assert current_user <> ''boreal_admin'', ''it ran as a superuser''; end'""",
        "create event trigger deny on ddl_command_start execute function deny()",
        "alter database template1 set default_transaction_read_only = on",
        "alter database template1 set role = boreal",
        database="template1",
    )
    await upgrade(postgres, target)
    assert await set_up() == before
    as_master(postgres, "create database copied")
    as_master(postgres, "table inherited", database="copied")


async def test_no_catalog_row_is_older_than_its_tables_frozen_xid(postgres, target):
    postgres.run(
        "do $$ begin for n in 1..500 loop perform txid_current(); commit; end loop; end $$"
    )
    postgres.run("update pg_database set datallowconn = true where datname = 'template0'")
    for database in ("template0", "template1", "postgres"):
        postgres.run("vacuum freeze", database=database)
    postgres.run("update pg_database set datallowconn = false where datname = 'template0'")
    await upgrade(postgres, target)
    postgres.run("create database fresh template template0")
    damage = "select msg from pg_class c, verify_heapam(c.oid) where relkind = 'r'"
    for database in ("fresh", "postgres"):
        postgres.run("create extension amcheck", database=database)
        assert postgres.run(damage, database=database) == []
        postgres.run("vacuum freeze", database=database)


@pytest.mark.long
async def test_json_is_converted_to_a_domain_as_before(postgres, target):
    """The parser chooses the conversion by whether the domain has a check. 17 has JSON_VALUE."""
    await upgrade(postgres, laid_out(MAJORS[17].bundled))
    postgres.config.data_dir = postgres.config.data_dir / "second"
    postgres.config.data_dir.mkdir()
    postgres.config.pgdata = postgres.data
    as_master(
        postgres,
        "create domain flag as text check (value in ('true', 'false'))",
        "create view flags as select json_value('true', '$' returning flag)",
    )
    await upgrade(postgres, target)
    with postgres.connect(user="boreal") as master:
        assert master.execute("table flags").fetchall() == [("true",)]


async def test_the_trial_restore_names_only_what_the_new_version_rejects(postgres, target):
    fine = "create view fine as select * from aurora_replica_status(), aurora_show_volume_status()"
    fine += ", aurora_stat_wait_type(), aurora_stat_dml_activity(5)"
    as_master(postgres, *SHARED, fine)
    stale = "create view stale as select buffers_backend from pg_stat_bgwriter"
    as_master(postgres, OBJECTS, stale, database=ODD)
    async with admin_sessions(postgres) as server:
        reasons = await try_restore(postgres.config, server, target)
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
            await checks.check(server, postgres.engine, target)
        for name in ("handlers.f", "handlers.am", "child.n", ".part", ".half", ": 11", ": ü"):
            assert name in refusal.value.message
        as_master(
            postgres,
            "alter database ü rename to u",
            "alter table handlers alter f type text, alter am type text",
            "alter table child alter n set not null",
            "alter table whole detach partition part finalize",
            "reindex index half; select pg_replication_origin_drop('11')",
        )
        assert await checks.check(server, postgres.engine, target)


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
                await checks.check(same, postgres.engine, target)
