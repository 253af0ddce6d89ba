"""Goal: a stock PostgreSQL moves in by base backup and WAL, whole and without its superusers.

Method: `boreal import` from stock servers on loopback, with the replicator and the instance killed
on the way. Rows, sequences and pg_dump's schema are compared, and no slot may be left.
"""

from __future__ import annotations

import os
import re
import signal
import subprocess
from contextlib import contextmanager

import psycopg
import pytest

from boreal.local.cluster import directory_of
from boreal.security import encrypted_log_file
from boreal.security.encrypted_output import decrypt_lines
from boreal.security.log_key import LogKey
from data_import.postgres.physical.sequences import Ahead, set_back
from data_import.postgres.server import Server
from tests.e2e.imports.postgres_source import (
    PASSWORD,
    contents,
    import_json,
    imported,
    running_source,
)
from tests.e2e.imports.test_postgres import CHANGES, SHOP, schema_of, writing
from tests.e2e.local import LocalCluster
from tests.support.command import BOREAL
from tests.support.incidents import expect
from tests.support.live_directory import find
from tests.support.waiting import TIMEOUT_S, until

POWERS = """
create role boss superuser login password 'boss-secret';
grant connect on database shop to boss, postgres;
grant pg_read_server_files, pg_execute_server_program, pg_write_all_data to clerk;
grant postgres to auditor;
grant pg_execute_server_program, boss to pg_monitor;
grant execute on function lo_import(text) to public;
grant select on pg_authid to pg_read_all_stats;
grant set on parameter log_statement, zero_damaged_pages to public;
grant delete on information_schema.enabled_roles to public;
grant select (umoptions) on information_schema._pg_user_mappings to pg_monitor;
alter role auditor bypassrls;
alter role clerk set session_preload_libraries = 'auto_explain';
alter role postgres set work_mem = '7MB';
grant alter system on parameter archive_command to clerk;
grant execute on function pg_read_file(text) to clerk;
grant select (rolpassword) on pg_authid to clerk;
grant create on schema pg_catalog to clerk;
create function is_super() returns bool language sql security definer
  return (select rolsuper from pg_roles where rolname = current_user);
create table fired (as_superuser bool);
grant insert on fired to public;
create function note_ddl() returns event_trigger language plpgsql
  as $$ begin insert into public.fired select rolsuper from pg_roles
    where rolname = current_user and rolsuper and current_setting('cluster_name') <> ''; end $$;
create event trigger always on ddl_command_start execute function note_ddl();
alter event trigger always enable always;
select lo_from_bytea(77, 'large');
grant select on large object 77 to clerk;
grant select, update (note) on orders to postgres with grant option;
grant insert on orders to postgres;
create policy of_postgres on private to postgres using (true);
alter default privileges grant select on tables to auditor;
create type span as range (subtype = float8);
create type pair as (a int, b int);
create statistics on n, what from edited;
create index on orders using gin (tags);
create index on orders using gist (tags);
create index on orders using hash (note);
create index on orders using brin (price);
create index on orders using spgist (note);
set role boss;
create extension dblink; create extension amcheck; create extension postgres_fdw;
grant execute on function dblink_connect_u(text) to clerk;
reset role;
create server elsewhere foreign data wrapper postgres_fdw;
create user mapping for postgres server elsewhere;
create user mapping for clerk server elsewhere options (user 'x', password_required 'false');
"""
CHURN = """
insert into orders (note) values ('meanwhile');
drop table if exists brief; create table brief as select generate_series(1, 1000); checkpoint;
"""
DENIED = (
    "select pg_read_file('PG_VERSION')",
    "select rolpassword from pg_authid",
    "copy (select) to program 'true'",
    "alter system set archive_command = 'true'",
    "create function pg_catalog.f() returns int return 1",
    "select public.dblink_connect_u('')",
    "set role boreal_admin",
    "select lo_import('PG_VERSION')",
    "set zero_damaged_pages = on",
    "delete from information_schema.enabled_roles where false",
    "select umoptions from information_schema._pg_user_mappings",
)
CHECKPOINTER = "select pid from pg_stat_activity where backend_type = 'checkpointer'"
BACKUPS = "from pg_stat_progress_basebackup"
EXPECTED_CHANGES = re.compile(
    rb"pg_catalog|information_schema|dblink_connect_u|FOREIGN DATA WRAPPER|FOR clerk"
    rb"|password_required|user. 'x'"
)


@pytest.fixture
def source():
    with running_source(wal_level="replica", physical=True) as running:
        running.server.run("create table t (n serial primary key); insert into t default values")
        yield running


def cluster_of(fleet, name):
    return LocalCluster(directory_of(fleet.directory, name))


def problems(fleet, name):
    return " ".join(import_json(fleet, name)["problems"])


def findings(fleet, name, url, *more):
    result = import_json(fleet, name, "--from", url, "--check", *more, check=False)
    return result["method"], str(result["findings"])


@pytest.mark.parametrize(
    "major", [17, *(pytest.param(x, marks=pytest.mark.long) for x in (16, 18))]
)
def test_a_server_moves_in_whole_and_its_superusers_lose_their_rights(fleet, name, major):
    settings = {"wal_log_hints": "on", "max_connections": "150", "max_prepared_transactions": "5"}
    with running_source(major, physical=True, **settings) as source:
        server, version = source.server, f"--engine-version={major}"
        has_checksums = server.run("show data_checksums") == [("on",)]
        server.stop()
        if not has_checksums:
            server.engine.run("pg_checksums", "--enable", "--no-sync", f"--pgdata={server.data}")
        server.open_timeline()
        server.run("alter system set archive_command = 'false'", "create database shop")
        (server.data / "server.key").write_text("secret")
        server.engine.account.own(server.data / "server.key")
        with source.connect("shop") as old:
            # From 17 on, a materialized view is filled without the session's search_path.
            old.execute((SHOP.replace("from a_count", "from public.a_count") + POWERS).encode())
        url = source.url("shop")
        start = ("import", name, "--from", url, "--method=physical", version, "--yes")
        assert "shop: public.new_visits, shop: public.scratch" in fleet.boreal(*start, check=False)
        assert source.leftovers("shop") == []
        for table in ("scratch", "new_visits"):
            server.run(f"alter table {table} set logged", database="shop")
        with writing(source, "shop", CHURN):
            said = fleet.boreal(*start)
            assert "pg_monitor in pg_execute_server_program" in said
            assert "still written to" in fleet.boreal(
                "import", name, "--finish", "--wait=0", check=False
            )
            cluster = cluster_of(fleet, name)
            with pytest.raises(psycopg.OperationalError, match="rejects"):
                psycopg.connect(cluster.dsn_of("db-1"), user="postgres", password=PASSWORD)
        server.run(CHANGES, "vacuum", database="shop")
        assert (
            "view information_schema.enabled_roles"
            in findings(fleet, "x", source.url(""), version)[1]
        )
        server.run("create role boreal_late bypassrls")
        server.run("create database copied template shop strategy file_copy")
        said = fleet.boreal("import", name, "--finish")
        assert "BYPASSRLS: boreal_late" in said
        assert "WARNING" not in said
        assert "boreal_import_" not in said

        assert server.run("select slot_name from pg_replication_slots") == []
        for database in ("shop", "copied"):
            with source.connect(database) as old:
                old.execute("alter table private no force row level security")
                with imported(fleet, name, database) as new:
                    new.execute("alter table private no force row level security")
                    assert contents(new) == contents(old)
        here = cluster.dsn.rpartition("/")[0] + "/shop"
        lost = set(schema_of(url, major)) ^ set(schema_of(here, major))
        assert [line for line in lost if not EXPECTED_CHANGES.search(line)] == []
        logins = {"postgres": PASSWORD, "boss": "boss-secret", "clerk": "clerk-secret"}
        for user, password in logins.items():
            with imported(fleet, name, "shop", user=user, password=password) as session:
                assert session.execute("select public.is_super()").fetchone() == (False,)
                for statement in DENIED:
                    with pytest.raises(psycopg.errors.InsufficientPrivilege):
                        session.execute(statement)
        with imported(fleet, name, "shop", user="postgres", password=PASSWORD) as new:
            for query, expected in {
                "select array(select rolname from pg_roles where rolsuper or rolbypassrls"
                " order by 1)": ["auditor", "boreal_admin"],
                "select pg_has_role('rds_superuser', 'usage')": True,
                "select pg_has_role('pg_monitor', 'pg_read_all_stats', 'usage')": True,
                "select count(*) > 0 from information_schema.enabled_roles": True,
                "select count(*) from fired": 0,
                "show work_mem": "7MB",
                "show max_prepared_transactions": "5",
                "show wal_level": "logical",
                "show track_io_timing": "off",
                "show boreal.like_aurora": "on",
                "show data_checksums": "off",
                "show autovacuum": "on",
                "select setting from pg_settings where name = 'archive_command'": "(disabled)",
                "select lo_get(77)": b"large",
                "select count(*) from pg_db_role_setting where setconfig::text ~ 'preload'": 0,
                "select count(*) > 0 from aurora_replica_status()": True,
            }.items():
                assert new.execute(query).fetchone() == (expected,), query
        chosen = cluster.chosen_settings()
        assert (chosen["max_prepared_transactions"], chosen["rds.logical_replication"]) == (
            "5",
            "1",
        )
        assert not (cluster.pgdata() / "server.key").exists()
        assert " 0  pages differ" in fleet.boreal("verify", f"--cluster={name}")

    with imported(fleet, name, "shop") as new:
        new.execute("select bt_index_check('orders_pkey', true), verify_heapam('orders')")
        # DROP ROLE finds a role's objects and privileges by pg_shdepend.
        with pytest.raises(psycopg.errors.DependentObjectsStillExist, match="large object 77"):
            new.execute("drop role postgres")
        new.execute("drop event trigger always, ddl")
        new.execute("create extension pg_stat_statements")
        texts = str(new.execute("select query from pg_stat_statements").fetchall())
        assert "create role boreal login" in texts
        assert "SCRAM-SHA-256$" not in texts
        new.execute("drop owned by postgres cascade")
        assert new.execute("select to_regclass('history'), to_regtype('span')").fetchone() == (
            None,
            None,
        )


@pytest.mark.long
def test_an_import_outlasts_restarts_and_a_crash_of_its_first_writer(fleet, source, name):
    url, server = source.url("postgres"), source.server
    assert import_json(fleet, name, "--from", url, "--yes")["method"] == "physical"
    cluster = cluster_of(fleet, name)
    with writing(source, "postgres", "insert into t default values"):
        fleet.boreal("restart", "replicator")
        until(lambda: "needs the source's password" in problems(fleet, name), "the problem")
        assert "problem" not in fleet.boreal("import", name, "--from", url)
    server.stop(signal.SIGQUIT)
    server.start()
    server.run("insert into t select generate_series(-50000, -1)", "select pg_switch_wal()")
    server.stop()  # a clean shutdown waits until the import has confirmed all WAL
    server.start()
    server.run("create sequence s", "select nextval('s')")

    def text_of(log):  # another test may have given the fleet a log key
        key = LogKey.in_directory(fleet.directory)
        return decrypt_lines(encrypted_log_file.read_all(log, key), key).decode(errors="replace")

    command = [BOREAL, "import", name, "--finish", f"--data-dir={fleet.directory}"]
    with subprocess.Popen(command, stdout=subprocess.DEVNULL) as finishing:
        logs = find(cluster.directory, "db-1*.log")
        log = next(path for path in logs if "PostgreSQL is consistent" in text_of(path))
        until(lambda: "the superuser is replaced" in text_of(log), "the conversion")
        cluster.kill_pid(cluster.postmaster(), "postgres")
        finishing.kill()
    # Both sides draw values, until the new cluster is where the source's WAL is.
    server.run("select nextval('s') from generate_series(1, 33)")
    with imported(fleet, name, "postgres") as new:
        drawn = new.execute("select max(nextval('s')) from generate_series(1, 33)").fetchone()
    assert [drawn] == server.run("select last_value + log_cnt from s")
    assert "an earlier --finish has cut over" in fleet.boreal("import", name, "--finish")
    with imported(fleet, name, "postgres", user="postgres", password=PASSWORD) as new:
        with source.connect("postgres") as old:
            assert contents(new)["public.t"] == contents(old)["public.t"]
        assert new.execute("select nextval('s')").fetchone() > drawn
        assert new.execute("show is_superuser").fetchone() == ("off",)
    assert source.leftovers("postgres") == []
    logs = (text_of(path) for path in find(fleet.directory, "*.log"))
    assert not any("rd-of-the-source" in log for log in logs)


def test_a_sequence_that_a_client_draws_from_is_not_set_back(source):
    ahead = [Ahead("public.s", 1, 33)]
    source.server.run("create sequence s", "select setval('s', 33)")
    with (
        source.connect("postgres") as client,
        Server.parse(source.url("postgres")).session() as own,
    ):
        with client.transaction():
            assert client.execute("select nextval('s')").fetchone() == (34,)
            with pytest.raises(psycopg.errors.LockNotAvailable):
                set_back(own, ahead)
        set_back(own, ahead)
        assert client.execute("select nextval('s')").fetchone() == (35,)

        client.execute("select setval('s', 33)")
        set_back(own, ahead)
        draw = "select max(nextval('s')) from generate_series(1, 32)"
        assert client.execute(draw).fetchone() == (33,)
        set_back(own, ahead)  # as by a second --finish at the same time
        assert client.execute("select nextval('s')").fetchone() == (34,)


@pytest.mark.long
def test_what_appears_later_on_the_source_stops_the_import(fleet, source, name):
    server = source.server
    fleet.boreal("import", name, "--from", source.url("postgres"), "--yes")
    renamed = "update pg_extension set extname = 'adminpack' where extname = 'tcn'"
    server.run(f"create extension tcn; {renamed}")  # 17 has none that Boreal refuses
    assert "postgres: adminpack" in fleet.boreal("import", name, "--finish", check=False)
    server.run("drop extension adminpack")
    assert problems(fleet, name) == ""

    server.run("checkpoint", "set wal_compression = on", "insert into t default values")
    until(lambda: "wal_compression was turned on" in problems(fleet, name), "the refusal")
    assert "--abort" in fleet.boreal("import", name, "--finish", check=False)
    fleet.boreal("drop", name, "--yes")
    assert source.leftovers("postgres") == []


def test_an_incomplete_base_backup_fails_and_leaves_nothing(fleet, source, name):
    ((path,),) = source.server.run("select pg_relation_filepath('t')")
    file = source.server.data / path
    file.rename(source.server.data / "elsewhere")
    file.symlink_to("../../elsewhere")
    said = fleet.boreal("import", name, "--from", source.url("postgres"), "--yes", check=False)
    assert "incomplete" in said
    assert path in said
    assert fleet.catalog(lambda catalog: catalog.find(name)) is None
    assert source.leftovers("postgres") == []


def test_auto_says_why_it_takes_the_logical_method(fleet, source, name):
    url, server = source.url("postgres"), source.server
    for change, undo, reason in (
        ("create database other", "drop database other", "also copy the other databases: other"),
        ("create unlogged table u ()", "drop table u", "unlogged tables"),
    ):
        server.run(change)
        method, found = findings(fleet, name, url)
        assert (method, reason in found) == ("logical", True), found
        server.run(undo)

    server.run(
        "create function raw() returns int language internal as 'pg_backend_pid'",
        "create function pg_catalog.aurora_replica_status() returns int return 1",
        "create extension file_fdw; create server files foreign data wrapper file_fdw",
        "create foreign table run (line text) server files options (program 'true')",
        "create collation aged (locale = 'C.UTF-8'); create table sorted (word text collate aged)",
        "update pg_collation set collcollate = 'xx_XX' where collname = 'aged'",
    )
    found = findings(fleet, name, url, "--method=physical")[1]
    for refused in ("public.raw()", "aurora_replica_status()", "public.run", "postgres: aged"):
        assert refused in found
    server.run(
        "create role boreal_admin",
        "alter role manager set wal_compression = on",
        "set allow_in_place_tablespaces = on",
        "create tablespace fast location ''",
    )
    found = findings(fleet, name, url, "--method=physical")[1]
    for refused in ("boreal_admin", "wal_compression", "fast"):
        assert refused in found
    assert source.leftovers("postgres") == []


@contextmanager
def held_up(fleet, source, name):
    """An import whose base backup waits for the source's checkpoint until the block ends."""
    ((checkpointer,),) = source.server.run(CHECKPOINTER)
    command = [BOREAL, "import", f"--data-dir={fleet.directory}", name, "--yes"]
    os.kill(checkpointer, signal.SIGSTOP)
    with subprocess.Popen(
        [*command, "--from", source.url("postgres")], stdout=subprocess.PIPE, text=True
    ) as process:
        try:
            until(lambda: source.server.run(f"select pid {BACKUPS}"), "the base backup")
            yield process
        finally:
            os.kill(checkpointer, signal.SIGCONT)
        process.said = process.communicate(timeout=TIMEOUT_S)[0]


@pytest.mark.long
def test_a_base_backup_that_fails_without_its_command_asks_for_abort(fleet, source, name):
    with held_up(fleet, source, name) as process:
        process.kill()
        source.server.run(f"select pg_terminate_backend(pid) {BACKUPS}")
    until(lambda: "the slot keeps WAL" in problems(fleet, name), "the failure")
    assert "was interrupted" in problems(fleet, name)
    said = fleet.boreal("import", name, "--from", source.url("postgres"), check=False)
    assert "use --abort" in said
    fleet.boreal("import", name, "--abort", "--yes")
    assert source.leftovers("postgres") == []


def assert_finishes(fleet, source, name):
    fleet.boreal("import", name, "--finish")
    with imported(fleet, name, "postgres") as new, source.connect("postgres") as old:
        assert contents(new) == contents(old)
    assert source.leftovers("postgres") == []


@pytest.mark.long
@pytest.mark.parametrize("victim", ["sender", "replicator", "command"])
def test_a_base_backup_outlasts_the_death_of(fleet, source, name, victim):
    with held_up(fleet, source, name) as process:
        if victim == "sender":
            source.server.run(f"select pg_terminate_backend(pid) {BACKUPS}")
        elif victim == "replicator":
            expect("restart")
            os.kill(fleet.pid("replicator"), signal.SIGKILL)
        else:
            process.kill()
    if victim == "command":
        assert "follows" in fleet.boreal("import", name, "--from", source.url("postgres"))
    else:
        assert process.returncode == 0
        assert ("starting over" in process.said) == (victim == "sender")
    assert_finishes(fleet, source, name)


@pytest.mark.long
def test_an_encrypted_import_with_a_reader_outlasts_a_restart_of_the_fleet(fleet, source, name):
    url = source.url("")
    fleet.boreal("import", name, "--from", url, "--yes", "--encrypt")
    fleet.catalog(lambda catalog: catalog.update(name, lambda spec: spec.instances.add(tier=1)))
    source.server.run("begin; insert into t default values; prepare transaction 'open'")
    fleet.boreal("down")
    source.server.run("insert into t default values")
    fleet.boreal("up")
    assert "prepared" in fleet.boreal("import", name, "--finish", "--wait=0", check=False)
    source.server.run("commit prepared 'open'")
    assert_finishes(fleet, source, name)

    cluster = cluster_of(fleet, name)
    assert cluster.query("select count(*) from t", cluster.reader_dsn) == [(3,)]
    (reader,) = cluster.reader_names()
    assert cluster.query("select count(*) from t", cluster.dsn_of(reader)) == [(3,)]
    cluster.boreal("failover")
    cluster.kill_cold(reader)
    assert cluster.query("insert into t default values returning n > 3") == [(True,)]


def test_a_damaged_page_ends_the_import(fleet, source, name):
    server, url = source.server, source.url("postgres")
    ((path,),) = server.run("select pg_relation_filepath('t')")
    server.stop()
    server.engine.run("pg_checksums", "--enable", "--no-sync", f"--pgdata={server.data}")
    sound = (server.data / path).read_bytes()
    (server.data / path).write_bytes(sound[:-1] + b"!")
    server.start()
    assert "checksum" in fleet.boreal("import", name, "--from", url, "--yes", check=False)
    assert source.leftovers("postgres") == []


def test_an_unlogged_table_and_a_failover_of_the_source_stop_the_import(fleet, source, name):
    server, url = source.server, source.url("postgres")
    fleet.boreal("import", name, "--from", url, "--yes")
    server.run("alter table t set unlogged")
    said = fleet.boreal("import", name, "--finish", check=False)
    assert "SET LOGGED on the source, or drop them: postgres: public.t" in said
    server.run("alter table t set logged")
    assert problems(fleet, name) == ""

    server.stop()
    server.open_timeline()
    until(lambda: "restored or promoted" in problems(fleet, name), "the refusal")
    fleet.boreal("import", name, "--abort", "--yes")
    assert source.leftovers("postgres") == []
