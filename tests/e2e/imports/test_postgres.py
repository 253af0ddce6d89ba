"""Goal: a running PostgreSQL moves in with all rows, or is refused, and is never harmed.

Method: `boreal import` from a stock server on loopback. Rows, sequences and pg_dump's schema are
compared afterwards, and the source must have no slot or publication left.
"""

from __future__ import annotations

import signal
import subprocess
import threading
from contextlib import closing, contextmanager
from dataclasses import replace
from datetime import UTC, datetime

import psycopg
import pytest

from boreal.engines.majors import DEFAULT
from boreal.local.cluster import directory_of
from boreal.operations.reporter import Silent
from data_import import run
from data_import.destination import Destination
from data_import.postgres.programs import client_for
from data_import.postgres.server import Server
from data_import.postgres.verification import Verification
from tests.e2e.imports.json_output import checked_json
from tests.e2e.imports.postgres_source import (
    PASSWORD,
    UNQUALIFIED,
    contents,
    import_json,
    imported,
    running_source,
)
from tests.e2e.local import LocalCluster, local_cluster
from tests.support.command import BOREAL
from tests.support.waiting import TIMEOUT_S, until

SHOP = '''
create role "Shop ""Owner""" nologin;
create role clerk login password 'clerk-secret' connection limit 7 in role pg_monitor;
create role auditor;
create role rotated login password 'revoked' valid until '2020-01-01' in role pg_monitor, auditor;
create role locked login password 'secret';
create role dropped login password 'secret';
create role downgraded login password 'revoked';
create role barred login password 'secret';
create role by_hand login;
revoke connect on database shop from public;
grant connect on database shop to clerk, rotated, locked, dropped, downgraded, barred, by_hand;
alter role rotated set work_mem = '1MB';
alter role clerk set search_path = "Odd %s", public;
alter database shop owner to "Shop ""Owner""";
alter database shop set datestyle = 'SQL, DMY';
create extension hstore;
set role "Shop ""Owner""";
create extension citext;
reset role;
create schema "Odd %s";
create type mood as enum ('sad', 'glad');
create table orders (
  id bigint generated always as identity primary key, note text, mood mood, day date, tags hstore,
  price float8, twice float8 generated always as (price * 2) stored);
insert into orders (note, mood, day, tags, price)
  select e'caf\\u00e9\\t\\\\.\\n' || n, 'glad', '2020-02-03', 'a=>b', n / 7.0
  from generate_series(1, 500) n;
create table "Odd %s"."it's; --" (id serial primary key, "order" bigint references orders);
insert into "Odd %s"."it's; --" ("order") values (1);
create table history (n int, what json);
create table edited (n int unique, what text);
create table tally (n int);
insert into edited values (1, 'a'), (2, 'b');
insert into tally values (1), (1), (2);
create domain positive as int;
create table ledger (n positive, at timestamptz check (at::date = '2026-03-02'));
create table old_ledger (note text) inherits (ledger);
create table stock (id int primary key, n positive);
alter database shop set timezone = 'Asia/Tokyo';
set timezone = 'Asia/Tokyo';
insert into old_ledger values (-1, '2026-03-02 01:00'), (1, null);
insert into stock values (1, -1), (2, 2);
alter table old_ledger add constraint "above %s" check (n > 0) not valid;
alter table ledger add constraint "above %s" check (n > 0) not valid;
alter domain positive add constraint above check (value > 0) not valid;
comment on constraint above on domain positive is 'since ''26';
create unlogged table scratch (n int primary key);
create table no_columns ();
insert into no_columns default values;
create table parts (n int primary key) partition by range (n);
create table low partition of parts for values from (0) to (10);
create table high partition of parts for values from (10) to (maxvalue);
insert into parts values (1), (11);
create table shops (id int primary key); insert into shops values (1);
create table visits (shop int primary key references shops) partition by list (shop);
create table all_visits partition of visits default;
create unlogged table new_visits (shop int references shops);
insert into visits values (1); insert into new_visits values (1);
alter table visits owner to auditor;
create table prices (id int primary key, cents int); insert into prices values (1, 1);
alter table prices add currency text default 'EUR';
create table private (n int primary key, who name);
insert into private values (1, 'clerk'), (2, 'nobody');
alter table private enable row level security, force row level security, owner to auditor;
create policy own on private using (who = current_user);
create table audit (n serial primary key);
create function audit() returns trigger language plpgsql
  as $$ begin insert into public.audit default values; return new; end $$;
create trigger audit after insert on orders for each row execute function audit();
alter table orders enable always trigger audit, owner to "Shop ""Owner""";
create function ddl() returns event_trigger language plpgsql
  as $$ begin insert into public.history values (-1); end $$;
create materialized view z_count as select count(*) from parts;
create view plain_count as select * from z_count;
create materialized view a_count as select * from plain_count;
create function counted() returns bigint language plpgsql
  as $$ begin return (select count from a_count); end $$;
create materialized view a_by_function as select counted();
create materialized view stale as select count(*) from parts;
create materialized view emptied as select count(*) from parts;
create materialized view of_emptied as select * from emptied;
create materialized view filled as select at::date from ledger where at is not null with no data;
create materialized view secured as select count(*) from private with no data;
alter materialized view secured owner to auditor;
grant select on orders to clerk with grant option;
grant select on private to clerk;
set role clerk; grant select on orders to auditor; reset role;
alter default privileges for role auditor grant select on tables to clerk;
comment on table orders is 'a; \\! b';
create event trigger ddl on ddl_command_end when tag in ('GRANT', 'ALTER TABLE')
  execute function ddl();
'''
CHANGES = """
update orders set note = 'changed' where id = 2; delete from orders where id = 3;
update parts set n = 12 where n = 1; insert into private values (3, 'clerk');
delete from edited where n = 1; insert into edited values (1, 'again');
update tally set n = 3 where n = 2; insert into scratch values (1);
update old_ledger set n = 2 where n = 1; update stock set id = 3 where id = 1;
truncate shops restart identity cascade; insert into shops values (2);
"""
ROLE_CHANGES = """
alter role rotated password 'current' valid until 'infinity' createdb;
revoke pg_monitor from rotated; alter role rotated reset work_mem;
alter role locked nologin; alter role by_hand connection limit 5;
revoke connect on database shop from dropped, barred; drop role dropped;
create role hired login password 'secret' in role clerk; alter role hired set work_mem = '2MB';
set password_encryption = md5; alter role downgraded password 'current';
"""
REFRESHES = """
insert into parts values (2); refresh materialized view stale; insert into parts values (3);
refresh materialized view z_count; refresh materialized view a_count;
refresh materialized view a_by_function; refresh materialized view filled;
refresh materialized view secured; refresh materialized view emptied;
refresh materialized view of_emptied; refresh materialized view emptied with no data;
"""
VIEWS = """select (table a_count), (table a_by_function), (table of_emptied), (table viewed),
  (table stale), (table secured), (select to_char(at, 'MM-DD') from filled),
  (select ispopulated from pg_matviews where matviewname = 'emptied')"""
UNQUALIFIED_CHANGES = """
insert into checked values (2); insert into computed values (2);
update indexed set n = 2; update typed set n = '{2}';
"""


@pytest.fixture(scope="module")
def source():
    """An older major than the new clusters', and the last that has adminpack."""
    with running_source(16) as running:
        yield running


@pytest.fixture
def small(source, name):
    """The URL of a database `name` with one table, for a user who is no superuser."""
    source.server.run(f'create database "{name}" owner manager')
    with source.connect(name, "manager") as session:
        session.execute("create table t (n serial primary key); insert into t default values")
    return source.url(name, "manager")


@contextmanager
def writing(source, database, statement):
    """Repeat the statement. No write may fail."""
    stop, done = threading.Event(), []

    def write():
        with source.connect(database) as session:
            while not stop.wait(0.02):
                session.execute(statement)
        done.append(True)

    thread = threading.Thread(target=write)
    thread.start()
    try:
        yield
    finally:
        stop.set()
        thread.join()
    assert done


def schema_of(dsn, major=DEFAULT.number):
    # A stock server's client_encoding is the database's, and Aurora's is UTF8.
    command = [client_for("pg_dump", major), "--schema-only", "--encoding=UTF8", dsn]
    dump = subprocess.run(command, capture_output=True, check=True).stdout
    return [line for line in dump.splitlines() if not line.startswith((b"\\", b"--"))]


def findings(result, severity):
    return " ".join(
        f"{each['text']}: {' '.join(each['objects'])}"
        for each in result["findings"]
        if each["severity"] == severity
    )


def assert_role_changes_arrived(cluster):
    def answer(user, password, query="select true"):
        try:
            with cluster.connect(dbname="shop", user=user, password=password) as session:
                return session.execute(query).fetchone()
        except psycopg.OperationalError as error:
            return str(error)

    for user in ("rotated", "downgraded"):
        assert "authentication failed" in answer(user, "revoked")
    assert "authentication failed" in answer("dropped", "secret")
    assert "not permitted to log in" in answer("locked", "secret")
    assert "permission denied for database" in answer("barred", "secret")
    assert answer("by_hand", "set here") == (True,)
    rights = """select pg_has_role('pg_monitor', 'member'), pg_has_role('auditor', 'member'),
        rolcreatedb, current_setting('work_mem') from pg_roles where rolname = user"""
    assert answer("rotated", "current", rights) == (False, True, True, "4MB")
    assert answer("hired", "secret", rights) == (True, False, False, "2MB")


def test_a_database_moves_in_under_load_and_across_restarts(fleet, source, name):
    version = "--engine-version=16"  # the last that accepts UNQUALIFIED
    source.server.run("create database shop template template0 encoding 'LATIN1' locale 'C'")
    with source.connect("shop") as session:
        session.execute((UNQUALIFIED + SHOP).encode())
    load = "insert into orders (note) values ('new'); insert into history values (1, '{}')"
    cluster = LocalCluster(directory_of(fleet.directory, name))
    with writing(source, "shop", load):
        said = fleet.boreal("import", name, "--from", source.url("shop"), version, "--yes")
        source.server.run(CHANGES + UNQUALIFIED_CHANGES, database="shop")
        with imported(fleet, name, "shop") as new:
            new.execute("begin read write; update stock set n = 9 where id = 2; commit")
            new.execute("begin read write; alter role by_hand password 'set here'; commit")
        verified = fleet.boreal("import", name, "--verify", check=False)
        assert verified.strip().endswith("because they differ: public.stock")
        cluster.kill_cold()
        cluster.query("select 1")
        refusal = fleet.boreal("import", name, "--finish", "--wait=1", check=False)
    assert "still written to" in refusal
    assert "import: following" in fleet.boreal("clusters")
    assert cluster.entry().spec.pause_after_s == 0
    source.server.stop()
    source.server.start()
    source.server.run("insert into orders (note) values ('last')", REFRESHES, database="shop")
    source.server.run(ROLE_CHANGES, database="shop")
    conversion = "alter table prices alter cents type int using 100 * cents"
    source.server.run("vacuum full prices", conversion, database="shop")
    until(lambda: not import_json(fleet, name)["problems"], "the subscription to work")
    public = said + str(cluster.entry()) + cluster.boreal("logs", "db-1")

    finished = fleet.boreal("import", name, "--finish", "--json")

    assert checked_json("--finish (postgres)", finished)["stage"] == "finished"
    assert "public.history" not in finished
    assert "public.viewed" not in finished
    assert "equal to the source's: public.a_by_function" in finished
    assert finished.count("is stale") == finished.count("reproducible: public.stale") == 1
    for table in ("tally", "old_ledger", "stock", "scratch", "indexed", "prices"):
        assert f"public.{table} is copied again" in finished
    assert source.leftovers("shop") == []
    assert "set them again with ALTER ROLE: downgraded" in finished
    assert_role_changes_arrived(cluster)
    assert schema_of(f"{cluster.dsn.rpartition('/')[0]}/shop") == schema_of(source.url("shop"))
    with imported(fleet, name, "shop", user="clerk", password="clerk-secret") as clerk:
        assert clerk.execute("select n from private order by 1").fetchall() == [(1,), (3,)]
        assert clerk.execute("show search_path").fetchone() == ('"Odd %s", public',)
        assert clerk.execute("show server_encoding").fetchone() == ("LATIN1",)
    with imported(fleet, name, "shop") as new, source.connect("shop") as old:
        for session in (new, old):
            session.execute("set session_replication_role = replica")
            session.execute("alter table private no force row level security")
        assert contents(new) == contents(old)
        assert new.execute(VIEWS).fetchone() == (4, 4, 4, 2, 4, 0, "03-02", False)
        owners = "select extname, pg_get_userbyid(extowner) from pg_extension where oid > 16383"
        assert set(new.execute(owners)) == set(old.execute(owners))
        superusers = new.execute("select rolname from pg_roles where rolsuper").fetchall()
        assert superusers == [("boreal_admin",)]
        assert new.execute("select count(*) from pg_subscription").fetchone() == (0,)
    assert PASSWORD[-13:] not in public  # the part that no quoting changes
    assert "import" not in cluster.entry().spec.attributes
    assert cluster.entry().spec.pause_after_s > 0
    assert not (cluster.directory / "import-source").exists()


def test_a_copy_that_differs_is_not_reported_as_a_success(fleet, source, name, small):
    function = "create or replace function f(int) returns int immutable return $1 + {}"
    with source.connect(name, "manager") as session:
        session.execute(function.format(1))
        session.execute("alter table t add stale int generated always as (f(n)) stored")
        session.execute(function.format(2))
    said = fleet.boreal("import", name, "--from", small, "--yes", check=False)
    assert "public.t differs from the source in stale" in said
    assert source.leftovers(name) == []
    assert name not in fleet.boreal("clusters")


def test_the_cutover_skips_only_tables_that_cannot_have_diverged(fleet, source, name, small):
    with source.connect(name, "manager") as session:
        session.execute("""create extension hstore; create table rebuilt (n int primary key);
            create function day(timestamptz) returns date immutable return $1::date;
            create table visits (at timestamptz primary key,
              day date generated always as (day(at)) stored);
            create materialized view ratio as select 1 / (1 - count(*)) from rebuilt""")
    fleet.boreal("import", name, "--from", small, "--yes")
    destination, server = Destination(place=fleet.config, name=name), Server.parse(small)

    def unproven():
        job = destination.job(Silent())
        with server.session() as old, Server.of(job.target, name).session() as new:
            return [table.name for table in Verification(job, server, old, new).unproven()]

    with imported(fleet, name, name) as new, source.connect(name) as old:
        assert "public.t" in unproven()
        new.execute("set default_transaction_read_only = off")
        new.execute("""drop table rebuilt cascade; create table rebuilt (n int primary key);
            create materialized view ratio as select 1 / (1 - count(*)) from rebuilt
            with no data""")
        with writing(source, name, "insert into t default values"):
            fleet.boreal("import", name, "--verify")
        old.execute("insert into rebuilt values (1); set timezone = 'Asia/Tokyo'")
        old.execute("insert into visits values ('2026-03-02 01:00')")
        until(lambda: new.execute("table visits").fetchall(), "the last change")
        assert unproven() == ["public.rebuilt", "public.visits"]
        refusal = fleet.boreal("import", name, "--finish", check=False)
        assert "1 tables were equal" in refusal
        assert "public.visits differs from the source in day" in refusal

        old.execute("delete from visits")
        old.execute("create table member (n int); alter extension hstore add table member")
        assert "lost: public.member" in fleet.boreal("import", name, "--finish", check=False)
        old.execute("alter extension hstore drop table member; drop table member")
        refusal = fleet.boreal("import", name, "--finish", check=False)
        assert "cannot refresh public.ratio: division by zero" in refusal
        old.execute("refresh materialized view ratio with no data")

        class WritesAfterComparison(Silent):
            def phase(self, text, _seconds):
                if "have stopped" in text:
                    new.execute("update t set n = -1 where n = 1")

        run.finish(destination, "", TIMEOUT_S, WritesAfterComparison())
        assert contents(new) == contents(old)


def store(destination, record):
    cluster = LocalCluster(directory_of(destination.place.fleet.directory, destination.name))
    cluster.catalog(lambda catalog: catalog.update(destination.name, record.store))


def test_after_a_schema_change_or_a_backtrack_only_abort_works(fleet, source, name, small):
    assert "say --yes" in fleet.boreal("import", name, "--from", small, check=False)
    result = import_json(fleet, name, "--from", small, "--yes")
    assert "cannot read; set them with ALTER ROLE" in findings(result, "left behind")
    before = datetime.now(UTC)
    source.server.run("insert into t default values", database=name)
    with imported(fleet, name, name) as new:
        until(lambda: new.execute("select n from t where n = 2").fetchone(), "the row to arrive")
        new.execute("set default_transaction_read_only = off")
        new.execute("create table durable ()")  # unlike the subscription, it waits for storage
    destination = Destination(place=fleet.config, name=name)
    _, record = destination.unfinished()
    notes = {key: text for key, text in record.notes.items() if key != "role digests"}
    store(destination, replace(record, notes=notes))  # as releases before 2.0 did
    refusal = fleet.boreal("import", name, "--finish", check=False)
    assert f"--abort --data-dir {fleet.directory}`, and import again" in refusal
    store(destination, record)
    assert import_json(fleet, name)["problems"] == []
    source.server.run("cluster t using t_pkey", database=name)
    assert import_json(fleet, name)["problems"] == []
    # The definition stays the same, and logical replication sends nothing.
    source.server.run("alter table t alter n type int using n + 100", database=name)

    assert "schema has changed" in fleet.boreal("import", name)
    assert "schema has changed" in fleet.boreal("import", name, "--finish", check=False)

    fleet.boreal("backtrack", f"--cluster={name}", f"--to={before}")
    assert "backtracked" in fleet.boreal("import", name, "--finish", check=False)

    assert import_json(fleet, name, "--abort", "--yes")["stage"] == "aborted"
    assert source.leftovers(name) == []
    assert name not in fleet.boreal("clusters")


@pytest.mark.long
def test_nothing_is_lost_or_held_up_unnoticed_around_the_cut_over(fleet, source, name, small):
    source.server.run(
        "create extension hstore; grant execute on function akeys to manager",
        "create table keyless (n int); alter table keyless owner to manager",
        database=name,
    )
    said = fleet.boreal("import", name, "--from", small, "--yes")
    assert "or of extensions: function public.akeys" in said
    assert 'left behind: no privileges were granted for "akeys"' in said

    with imported(fleet, name, name) as new, source.connect(name) as old:
        with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
            new.execute("insert into t values (-1)")
        # The comparison of this table does not end, and a writer must get through all the same.
        new.execute("begin read write; lock keyless")
        command = [BOREAL, "import", f"--data-dir={fleet.directory}", name, "--finish"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as finishing:
            try:
                waiting = "select from pg_locks where not granted"
                until(lambda: new.execute(waiting).rowcount > 0, "the comparison")
                old.execute("set lock_timeout = '20s'; insert into keyless values (1)")
            finally:
                new.execute("commit")
            assert "stay read-only" in finishing.communicate(timeout=TIMEOUT_S)[0]
    with imported(fleet, name, name) as new:
        assert new.execute("delete from keyless returning n").fetchall() == [(1,)]


@contextmanager
def held_up(fleet, source, name, url):
    """An import whose slot waits for a transaction."""
    command = [BOREAL, "import", f"--data-dir={fleet.directory}", name, "--from", url, "--yes"]
    with closing(source.connect(name)) as session:
        session.execute("begin; insert into t default values")
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                until(lambda: len(source.leftovers(name)) == 4, "the slot and three publications")
                yield process
            finally:
                process.kill()


@pytest.mark.long
def test_deleting_the_fleet_cleans_up_the_source(source, name, small):
    with local_cluster("--readers=0", "--postgres=bundled") as doomed:
        doomed.boreal("import", name, "--from", small, "--yes", "--method=logical")
        assert source.leftovers(name)
        doomed.boreal("delete", "--yes")
        assert source.leftovers(name) == []


@pytest.mark.long
def test_dropping_a_killed_import_cleans_up_the_source(fleet, source, name, small):
    with held_up(fleet, source, name, small) as process:
        process.kill()
        assert "import: copying" in fleet.boreal("clusters")
        assert "not complete" in fleet.boreal("import", name, "--finish", check=False)
        fleet.boreal("drop", name, "--yes")
        assert source.leftovers(name) == []


@pytest.mark.long
def test_drop_says_how_to_clean_up_a_source_that_is_down(fleet, source, name, small):
    fleet.boreal("import", name, "--from", small, "--yes")
    source.server.stop()
    try:
        refusal = fleet.boreal("import", name, "--abort", "--yes", check=False)
        assert f"--abort --data-dir {fleet.directory}` when the" in refusal
        said = fleet.boreal("drop", name, "--yes")
    finally:
        source.server.start()
    assert source.leftovers(name)
    source.server.run(*(line for line in said.splitlines() if line.endswith(";")), database=name)
    assert source.leftovers(name) == []


@pytest.mark.long
@pytest.mark.parametrize("number", [signal.SIGINT, signal.SIGTERM])
def test_ctrl_c_and_sigterm_leave_nothing(fleet, source, name, small, number):
    with held_up(fleet, source, name, small) as process:
        process.send_signal(number)
        assert process.wait(TIMEOUT_S) == 130
    assert source.leftovers(name) == []
    assert name not in fleet.boreal("clusters")


@pytest.mark.long
def test_the_copy_starts_over_when_the_source_restarts(fleet, source, name, small):
    with held_up(fleet, source, name, small) as process:
        source.server.stop()
        source.server.start()
        assert "starting over" in process.communicate(timeout=TIMEOUT_S)[0]
        assert process.returncode == 0
    fleet.boreal("import", name, "--finish")
    with imported(fleet, name, name) as new, source.connect(name) as old:
        assert contents(new) == contents(old)
    assert source.leftovers(name) == []


def test_the_check_names_all_obstacles_and_changes_nothing(fleet, source, name, small):
    source.server.run(
        "create extension adminpack",
        "create table foreign_owned (n int)",
        "create function raw(int) returns int language internal as 'int4abs'",
        "select lo_create(0)",
        "create table hidden (n int); alter table hidden owner to manager",
        "alter table hidden enable row level security, force row level security",
        'create materialized view "view\x1b[2J" as select 1',
        "revoke execute on function pg_sleep from public",
        f"alter database \"{name}\" set app.key = 'x'",
        database=name,
    )
    output = fleet.boreal("import", name, "--from", small, "--yes", "--json", check=False)
    result = checked_json("--from (postgres, refused)", output)
    for word in ("adminpack", "publish these", "raw(integer)", "large objects", "public.hidden"):
        assert word in findings(result, "refused")
    for word in ("materialized", "pg_sleep", "app.key"):
        assert word in findings(result, "left behind")
    assert "\x1b" not in fleet.boreal("import", name, "--from", small, "--check", check=False)
    assert source.leftovers(name) == []
    assert name not in fleet.boreal("clusters")


def test_the_check_compares_settings_with_the_new_clusters_defaults(fleet, name):
    settings = {
        "timezone": "Etc/UTC",
        "intervalstyle": "iso_8601",
        "max_prepared_transactions": "5",
    }
    with running_source(**settings) as source:
        source.server.run("create database shop", "alter database shop set datestyle = German")
        check = ("--from", source.url("shop"), "--check")
        usual = findings(import_json(fleet, name, *check), "left behind")
    assert "intervalstyle=iso_8601 (here postgres)" in usual
    assert not [word for word in ("timezone", "datestyle") if word in usual]
    assert "max_prepared_transactions=5 (here 0)" in usual


@pytest.mark.long
def test_a_cluster_of_18_takes_what_16_lacks(fleet, name):
    with running_source(18, max_prepared_transactions="0") as source:
        source.server.run(
            "create role clerk",
            "create database shop template template0 locale_provider builtin builtin_locale 'C'",
        )
        source.server.run(
            "create table t (id int primary key, twice int generated always as (id * 2),"
            ' a text collate pg_c_utf8, b text collate "de-x-icu")',
            "insert into t (id) values (1); grant maintain on t to clerk",
            database="shop",
        )
        given = ("import", name, "--from", source.url("shop"), "--method=logical")
        assert "--engine-version 18" in fleet.boreal(*given, "--check", check=False)
        assert "left behind:" not in fleet.boreal(*given, "--engine-version=18")
        source.server.run("insert into t (id) values (2)", database="shop")
        fleet.boreal("import", name, "--finish")
    with imported(fleet, name, "shop") as new:
        assert new.execute(
            "select sum(twice), has_table_privilege('clerk', 't', 'maintain'),"
            " (select datlocprovider from pg_database where datname = 'shop') from t"
        ).fetchone() == (6, True, "b")
