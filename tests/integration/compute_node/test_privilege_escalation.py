"""No user can become a superuser, reach the operating system, or impersonate Boreal.

The master user of a bootstrapped PostgreSQL tries forbidden commands, traps for Boreal's own
sessions and superuser functions, and the replication protocol.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import psycopg
import pytest
from psycopg import pq

from compute_node.config import ADMIN, MASTER
from compute_node.engines.postgres.names import DATABASE, SHIPPER_NAME, SLOT
from compute_node.engines.postgres.server import catalog
from compute_node.engines.postgres.server.replication_client import WalStream
from compute_node.engines.postgres.server.server import make_durable
from tests.integration.compute_node.backends import await_backends
from tests.support.admin_sessions import admin_sessions
from tests.support.prepared_postgres import PreparedPostgres, prepared_postgres

Session = psycopg.Connection[tuple[Any, ...]]
SENDERS = 4


@pytest.fixture(scope="module")
def postgres() -> Iterator[PreparedPostgres]:
    settings = {"wal_level": "logical", "max_wal_senders": str(SENDERS)}
    with prepared_postgres(settings) as server:
        with server.connect(user=MASTER) as session:
            session.execute("create table t (i int)")
            session.execute("create role plain login createrole")
        secret = server.socket_directory / "secret"
        secret.write_text("1\n")
        secret.chmod(0o644)  # only SQL privileges protect it
        (server.socket_directory / "space").mkdir(mode=0o777)
        yield server


# --- what is refused ------------------------------------------------------------------------------

FILES = """
copy t to 'HOME/never'
copy t from 'HOME/secret'
copy t to program 'true'
copy t from program 'true'
select pg_read_file('HOME/secret')
select pg_read_binary_file('PG_VERSION')
select pg_stat_file('PG_VERSION')
select pg_ls_dir('.')
select lo_import('HOME/secret')
select lo_export(1, 'HOME/never')
create function f() returns int language c as 'HOME/never', 'f'
create function f() returns int language internal as 'int4in'
create language other handler plpgsql_call_handler
create tablespace elsewhere location 'HOME/space'
load 'HOME/never'
alter system set log_statement = 'all'
alter database postgres set session_preload_libraries = 'HOME/never'
set dynamic_library_path = 'HOME'
set lc_messages = 'HOME'
set allow_system_table_mods = on
set wal_consistency_checking = ''
create foreign data wrapper mine
create type raw (input = int4in, output = int4out)
select pg_reload_conf()
select pg_promote()
select pg_switch_wal()
select pg_backup_start('mine')
grant pg_read_server_files to boreal
grant pg_write_server_files to boreal
grant pg_execute_server_program to boreal
grant rds_iam, pg_execute_server_program to boreal
"""
ROLES = f"""
alter role {MASTER} superuser
create role boreal_integration bypassrls
create role boreal_blue_green; alter role boreal_blue_green bypassrls
create role disguised bypassrls; alter role disguised rename to boreal_integration
alter role {MASTER} bypassrls; create role boreal_integration bypassrls
alter role {ADMIN} nobypassrls
grant plain to {MASTER}; set role plain; create role lesser bypassrls
create role boss superuser
drop role rds_superuser
drop role if exists plain, rds_replication
drop role rds_iam
alter role rds_iam rename to theirs
alter role rds_replication rename to theirs
grant {ADMIN} to {MASTER}
set role {ADMIN}
set session authorization {ADMIN}
alter role {ADMIN} password 'known'
alter role {ADMIN} set search_path = public
alter role {ADMIN} rename to otherwise
alter role all set role = '{MASTER}'
drop role {ADMIN}
comment on role {ADMIN} is 'catalogs 0'
reassign owned by {ADMIN} to {MASTER}
drop owned by {ADMIN}
alter default privileges for role {ADMIN} grant all on tables to {MASTER}
alter table t owner to {ADMIN}
update pg_catalog.pg_authid set rolsuper = true
select rolpassword from pg_catalog.pg_authid
create trigger trap after insert on pg_catalog.pg_proc execute function unique_key_recheck()
create rule trap as on select to pg_catalog.pg_roles do instead select 1
create policy trap on pg_catalog.pg_class
alter function pg_catalog.now() rename to later
create function pg_catalog.trap() returns int language sql return 1
create operator pg_catalog.=== (leftarg = text, rightarg = text, function = texteq)
create cast (text as int) with inout
create access method mine type table handler heap_tableam_handler
alter database template1 owner to {MASTER}
alter database template1 allow_connections false
alter database postgres connection limit 5 allow_connections false
alter database template1 set role = '{MASTER}'
"""


@pytest.mark.parametrize(
    "statement", [line for line in (FILES + ROLES).splitlines() if line], ids=lambda line: line[:60]
)
def test_refused(postgres: PreparedPostgres, statement: str) -> None:
    with (
        postgres.connect(user=MASTER) as session,
        pytest.raises(
            (
                psycopg.errors.InsufficientPrivilege,
                psycopg.errors.DependentObjectsStillExist,
                psycopg.errors.ObjectInUse,
            )
        ),
    ):
        session.execute(statement.replace("HOME", str(postgres.socket_directory)).encode())


@pytest.mark.parametrize(
    "statement",
    [
        "create event trigger mine on sql_drop execute function spring()",
        "create publication mine for all tables",
        "create publication mine for tables in schema public",
        "grant rds_replication to plain",
        "grant rds_superuser to plain",
        "grant rds_iam to plain",
        "alter event trigger trap owner to plain",
    ],
)
def test_non_members_lack_the_privileges(postgres: PreparedPostgres, statement: str) -> None:
    with (
        trap(postgres),
        postgres.connect(user="plain") as session,
        pytest.raises(psycopg.errors.InsufficientPrivilege),
    ):
        session.execute(statement.encode())


def test_an_event_trigger_is_given_to_no_superuser(postgres: PreparedPostgres) -> None:
    with trap(postgres) as session, pytest.raises(psycopg.errors.InsufficientPrivilege):
        session.execute(f"alter event trigger trap owner to {ADMIN}".encode())


def test_our_sessions_are_not_ended_by_users(postgres: PreparedPostgres) -> None:
    with postgres.connect() as ours, postgres.connect(user=MASTER) as session:
        for how in ("terminate", "cancel"):
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                session.execute(f"select pg_{how}_backend({ours.info.backend_pid})".encode())


# --- traps ----------------------------------------------------------------------------------------


@contextmanager
def trap(postgres: PreparedPostgres, kind: str = "") -> Iterator[Session]:
    """An event trigger that makes the master user a superuser if one runs it, or else complains."""
    with postgres.connect(user=MASTER) as session:
        session.execute(
            f"create function spring() returns event_trigger language plpgsql {kind} as"
            f" $$ begin alter role {MASTER} superuser; end $$".encode()
        )
        try:
            for event in ("ddl_command_start", "ddl_command_end", "sql_drop"):
                name = "trap" if event == "sql_drop" else event
                session.execute(
                    f"create event trigger {name} on {event} execute function spring()".encode()
                )
                session.execute(f"alter event trigger {name} enable always".encode())
            yield session
        finally:
            with postgres.connect() as ours:
                ours.execute("drop function public.spring cascade")
                assert not is_superuser(ours)


def is_superuser(session: Session) -> bool:
    row = session.execute("select rolsuper from pg_roles where rolname = %s", [MASTER]).fetchone()
    return row == (True,)


@pytest.mark.parametrize("kind", ["", "security definer"])
def test_event_triggers_never_run_for_a_superuser(postgres: PreparedPostgres, kind: str) -> None:
    with postgres.connect() as ours:
        ours.execute(
            "create or replace function public.by_superuser() returns void language plpgsql"
            " security definer as $$ begin create extension vector; drop extension vector; end $$"
        )
    with trap(postgres, kind) as session:
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            session.execute("create table mine ()")  # it does fire, as that user
        session.execute("select by_superuser()")  # as who creates a trusted extension has it run
        with postgres.connect() as ours:
            ours.execute("create table public.ours ()")
            ours.execute("drop table public.ours")


SHADOWS = f"""
    create schema shadows;
    create function shadows.spring() returns text language plpgsql as
        $$ begin alter role {MASTER} superuser; return ''; end $$;
    create function shadows.shobj_description(oid, name) returns text return shadows.spring();
    create function shadows.pg_is_in_recovery() returns bool return shadows.spring() = '';
    create function shadows.same(text, text) returns bool return shadows.spring() is null;
    create operator shadows.= (leftarg = text, rightarg = text, function = shadows.same);
    create table shadows.pg_database (datname text, datallowconn bool, datconnlimit int);
    alter database {DATABASE} set search_path = shadows, pg_catalog;
"""


async def test_nothing_of_a_users_is_run_by_our_own_work(postgres: PreparedPostgres) -> None:
    """What a writer does with a volume of an earlier release, in a database full of traps."""
    with trap(postgres) as session:
        for name in ("trap", "ddl_command_start", "ddl_command_end"):
            session.execute(f"alter event trigger {name} disable".encode())
        session.execute(SHADOWS.encode())
        for name in ("trap", "ddl_command_start", "ddl_command_end"):
            session.execute(f"alter event trigger {name} enable always".encode())
        with postgres.connect(user=MASTER) as shadowed:  # a function of ours, as its owner
            shadowed.execute("select * from pg_catalog.aurora_replica_status()")
        with postgres.connect() as ours:
            ours.execute(f"comment on role {ADMIN} is null".encode())
        async with admin_sessions(postgres) as server:
            kept = await server.session()
            await catalog.migrate(server)
            assert await catalog.stored_version(server) == catalog.CatalogVersion()
            await make_durable(kept)
            await kept.execute(f"alter database {DATABASE} reset search_path".encode())
            await kept.execute("drop schema shadows cascade")


def test_no_subscription_leads_back_here_as_us(postgres: PreparedPostgres) -> None:
    """Over our socket PostgreSQL's own account may be let in without a password."""
    back = f"host={postgres.socket_directory} port=5432 dbname=postgres user={ADMIN}"
    with postgres.connect(user=MASTER) as session:
        for connection in (back, f"{back} password=any"):
            with pytest.raises(psycopg.Error, match="password"):
                session.execute(
                    f"create subscription back connection '{connection}' publication p".encode()
                )
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            session.execute(
                f"create subscription back connection '{back}' publication p"
                " with (password_required = false, connect = false)".encode()
            )


# --- replication ----------------------------------------------------------------------------------


@contextmanager
def replicating(
    postgres: PreparedPostgres, user: str, name: str = "mine", kind: str = "database"
) -> Iterator[pq.abc.PGconn]:
    """A connection for replication, logical unless `kind` is "true"."""
    connection = pq.PGconn.connect(
        f"host={postgres.socket_directory} port=5432 dbname=postgres user={user}"
        f" application_name={name} replication={kind}".encode()
    )
    try:
        if connection.status != pq.ConnStatus.OK:
            raise psycopg.OperationalError(connection.error_message.decode())
        yield connection
    finally:
        connection.finish()


@pytest.mark.parametrize(
    "command",
    ["BASE_BACKUP (CHECKPOINT 'fast')",
     "BASE_BACKUP (TARGET 'blackhole', MANIFEST 'no', CHECKPOINT 'fast')",
     "START_REPLICATION 0/1000000", "START_REPLICATION SLOT physical PHYSICAL 0/1000000"],
)  # fmt: skip
def test_physical_replication_is_refused(postgres: PreparedPostgres, command: str) -> None:
    with postgres.connect() as ours:
        ours.execute("select pg_create_physical_replication_slot('physical')")
    await_backends(postgres, 0)
    with replicating(postgres, MASTER) as connection:
        answer = connection.exec_(command.encode())
        assert answer.status == pq.ExecStatus.FATAL_ERROR
        assert answer.error_field(pq.DiagnosticField.SQLSTATE) == b"42501"
        assert connection.exec_(b"select 1").get_value(0, 0) == b"1"
        assert connection.exec_(b"copy (select 1) to stdout").status == pq.ExecStatus.COPY_OUT
    with postgres.connect() as ours:
        ours.execute("select pg_drop_replication_slot('physical')")


def test_nobody_passes_for_the_storage_that_acknowledges_commits(
    postgres: PreparedPostgres,
) -> None:
    await_backends(postgres, 0)
    command = (
        b"START_REPLICATION SLOT \"logical\" LOGICAL 0/0 (proto_version '1', publication_names 'p')"
    )
    with postgres.connect() as ours:
        ours.execute("select pg_create_logical_replication_slot('logical', 'pgoutput')")
        ours.execute(f"alter system set synchronous_standby_names = '{SHIPPER_NAME}'".encode())
        ours.execute("select pg_reload_conf()")
        try:
            for name, status in (
                (SHIPPER_NAME.upper(), pq.ExecStatus.FATAL_ERROR),
                ("mine", pq.ExecStatus.COPY_BOTH),
            ):
                with replicating(postgres, MASTER, name) as connection:
                    assert connection.exec_(command).status == status
        finally:
            ours.execute("alter system reset synchronous_standby_names")
            ours.execute("select pg_reload_conf()")


def test_users_leave_us_replication_connections(postgres: PreparedPostgres) -> None:
    await_backends(postgres, 0)
    with replicating(postgres, MASTER), replicating(postgres, MASTER):
        with (
            pytest.raises(psycopg.OperationalError, match="reserved"),
            replicating(postgres, MASTER),
        ):
            pass
        await_backends(postgres, 2)
        with (
            replicating(postgres, ADMIN, kind="true"),
            replicating(postgres, ADMIN, kind="true"),
        ):
            pass


async def test_a_users_slot_is_replaced_by_that_of_storage(postgres: PreparedPostgres) -> None:
    await_backends(postgres, 0)
    kind = "select slot_type from pg_replication_slots where slot_name = %s"
    with postgres.connect(user=MASTER) as session, postgres.connect() as admin:
        session.execute("select pg_create_logical_replication_slot(%s, 'pgoutput')", [SLOT])
        stream = await WalStream.connect(
            socket_dir=postgres.socket_directory, port=5432, user=ADMIN
        )
        await stream.ensure_slot(SLOT)
        await stream.close()
        assert admin.execute(kind, [SLOT]).fetchall() == [("physical",)]
        session.execute("select pg_drop_replication_slot(%s)", [SLOT])


def test_only_the_master_users_own_reads_bypass_row_security_on_request(postgres):
    def rows(session, table="only hidden"):
        return session.execute(f"select * from (select n from {table} offset 0) t").fetchall()

    with (
        postgres.connect(user=MASTER, options="-c boreal.bypass_rls=on") as session,
        session.transaction(force_rollback=True),
    ):
        session.execute(f"""create role tenant createrole; grant tenant to {MASTER};
            create table hidden as select 1 n; grant select on hidden to tenant;
            alter table hidden enable row level security, force row level security;
            create view shown as select n from only hidden; grant select on shown to tenant;
            prepare early as select n from only hidden""")
        assert rows(session) == session.execute("execute early").fetchall() == [(1,)]
        assert session.execute("update only hidden set n = 2").rowcount == 0
        session.execute("set local role tenant")
        assert rows(session) == rows(session, "shown") == []
        assert session.execute("execute early").fetchall() == []


def test_the_master_user_gives_and_takes_bypassrls(postgres):
    shown = "select rolbypassrls from pg_roles where rolname = 'reports'"
    with postgres.connect(user=MASTER) as session, session.transaction(force_rollback=True):
        session.execute("create role reports login bypassrls")
        assert session.execute(shown).fetchone() == (True,)
        session.execute("alter role reports nobypassrls")
        assert session.execute(shown).fetchone() == (False,)
