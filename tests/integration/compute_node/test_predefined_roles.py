"""Aurora's predefined roles have their effect, and give no way to secrets or to a superuser.

Uses bootstrapped PostgreSQL servers with the extension: one with Aurora's refusals, one without.
"""

from __future__ import annotations

import subprocess
from collections.abc import Iterator
from typing import Any

import psycopg
import pytest
from psycopg import errors

from boreal.concurrency.waiting import wait_until
from boreal.engines.majors import MAJORS, Major
from compute_node.config import ADMIN, MASTER
from compute_node.engines.postgres.server import refusals
from compute_node.engines.postgres.server.catalog import migrate
from data_import.postgres.roles import Membership, Role, create_roles, read_roles
from tests.support.admin_sessions import admin_sessions
from tests.support.prepared_postgres import PreparedPostgres, prepared_postgres
from tests.support.waiting import TIMEOUT_S

Session = psycopg.Connection[tuple[Any, ...]]
REPLACEABLE = ("rdsadmin", "rds_password", "rds_extension", "rds_ad")
SECRETS = """
    create extension postgres_fdw;
    create server remote foreign data wrapper postgres_fdw;
    create role first password 'one';
    create role second password 'two';
    create user mapping for first server remote options (password 'one');
    create user mapping for second server remote options (password 'two');
    create table boreals (i int);
    create table of_extension (i int);
    alter extension postgres_fdw add table of_extension;
    create role third password 'one';
    update pg_authid set rolpassword = 'common' where rolname in ('first', 'third');
    analyze pg_authid, pg_user_mapping
"""


@pytest.fixture(
    scope="module", params=[16, *(pytest.param(each, marks=pytest.mark.long) for each in (17, 18))]
)
def major(request: pytest.FixtureRequest) -> Major:
    return MAJORS[request.param]


@pytest.fixture(scope="module")
def postgres(major: Major) -> Iterator[PreparedPostgres]:
    settings = {"wal_level": "logical", "rds.restrict_password_commands": "on"}
    with prepared_postgres(settings, major) as server, server.connect() as admin:
        admin.execute(SECRETS)
        yield server


@pytest.fixture(scope="module")
def like_aurora(major: Major) -> Iterator[PreparedPostgres]:
    chosen = {"rds.logical_replication": "1"}
    settings = {"wal_level": "logical", **refusals.settings(chosen)}
    with prepared_postgres(settings, major) as server:
        yield server


@pytest.fixture
def master(postgres: PreparedPostgres) -> Iterator[Session]:
    """A session whose transaction is rolled back."""
    with postgres.connect(user=MASTER) as session, session.transaction(force_rollback=True):
        yield session


def run(session: Session, statements: str) -> None:
    session.execute(statements.encode())


def one(session: Session, query: str) -> Any:
    row = session.execute(query.encode()).fetchone()
    assert row is not None
    return row[0]


def refuses(session: Session, statements: str, match: str = "permission denied") -> None:
    with pytest.raises(errors.InsufficientPrivilege, match=match), session.transaction():
        run(session, statements)


def become(session: Session, role: str, options: str = "") -> None:
    run(session, f"create role {role} {options}; grant {role} to {MASTER}; set local role {role}")


# --- pg_read_all_data and pg_write_all_data -------------------------------------------------------


def test_a_lock_that_would_keep_logins_out_cannot_be_prepared(postgres: PreparedPostgres):
    with postgres.connect(user=MASTER) as session:
        run(session, "begin; create table locked (); lock locked; prepare transaction 'harmless'")
        run(session, "rollback prepared 'harmless'")
        run(session, "begin; lock pg_roles")
        with pytest.raises(errors.FeatureNotSupported, match="has locked the catalog"):
            run(session, "prepare transaction 'for good'")
    postgres.connect().close()


def test_the_two_roles_reach_users_tables(master: Session):
    run(master, "create schema private; create table private.t (i int)")
    become(master, "analyst", "in role pg_read_all_data")
    assert one(master, "select count(*) from private.t, of_extension, pg_largeobject") == 0
    refuses(master, "insert into private.t values (1)")
    run(master, "reset role")
    become(master, "loader", "in role pg_write_all_data")
    run(master, "insert into private.t values (1); delete from private.t")


@pytest.mark.parametrize(
    "statements",
    [
        "select rolpassword from pg_authid",
        "select count(*) from pg_authid",
        "select from pg_shadow",
        "select from pg_user_mapping",
        "select from information_schema._pg_user_mappings",
        "select subconninfo from pg_subscription",
        "select s from pg_subscription s",
        "select from pg_subscription where subconninfo > ''",
        "select from pg_statistic",
        "select from pg_statistic_ext_data",
        "select from pg_toast.pg_toast_2619",
        "select from pg_hba_file_rules",
        "copy pg_authid to stdout",
        "explain select from pg_authid",
        "create view v as select * from pg_authid; select from v",
        "create materialized view v as select * from pg_authid",
        (
            "create function f() returns setof text stable language sql"
            " as 'select rolpassword from pg_authid'; select * from f()"
        ),
        (
            "create function f() returns text parallel safe language plpgsql"
            " as 'begin return max(rolpassword) from pg_authid; end';"
            " set debug_parallel_query = on; select f()"
        ),
        "select table_to_xml('pg_authid', false, false, '')",
        "update pg_group set groname = 'renamed' where groname = 'first'",
        "delete from pg_group where groname = 'first'",
        "update pg_authid set rolsuper = true",
        "delete from information_schema.sql_features",
        "insert into of_extension values (1)",
        "select from of_extension for update",
        "select from boreals",
        "insert into boreals values (1)",
    ],
    ids=lambda statements: statements[:50],
)
def test_the_two_roles_do_not_reach_a_superusers_relations(master: Session, statements: str):
    refuses(master, statements)


def test_privileges_that_were_granted_on_catalogs_still_count(master: Session):
    run(master, "select subname from pg_subscription; select count(*) from pg_subscription")
    run(master, "select * from pg_user, pg_roles limit 1; select * from pg_user_mappings")
    run(master, "update pg_settings set setting = '8MB' where name = 'work_mem'")


@pytest.mark.parametrize("source", ["pg_stats", "inlined()"])
def test_statistics_show_no_secrets(master: Session, source: str):
    run(
        master,
        "create function inlined() returns setof pg_stats stable language sql as 'table pg_stats'",
    )
    described = set(one(master, f"select array_agg(distinct tablename) from {source}"))
    assert described & {"pg_class", "pg_authid", "pg_user_mapping"} == {"pg_class"}


def test_the_planner_gives_no_secret_to_a_users_operator(master: Session):
    run(
        master,
        """create function seen(text, text) returns bool stable language plpgsql
             as $$ begin raise exception 'seen: %', $1; end $$;
           create operator <<<
             (leftarg = text, rightarg = text, function = seen, restrict = scalarltsel)""",
    )
    with pytest.raises(errors.RaiseException), master.transaction():
        run(master, "select from pg_description where description <<< 'x'")
    refuses(master, "select from pg_authid where rolpassword <<< 'x'")
    refuses(master, "select from pg_shadow where passwd <<< 'x'")


def test_a_subscription_does_not_write_to_a_superusers_table(postgres: PreparedPostgres):
    postgres.run("create database source", "create database copy")
    address = f"host={postgres.socket_directory} dbname=source user={ADMIN}"
    with postgres.connect("source") as source, postgres.connect("copy") as copy:
        run(source, "create table t (i int); create publication p for table t")
        run(source, "select pg_create_logical_replication_slot('s', 'pgoutput')")
        run(source, "insert into t values (1)")
        run(copy, f"create table t (i int); grant create on database copy to {MASTER}")
        options = "create_slot = false, run_as_owner, password_required = false, enabled = false"
        run(
            copy,
            f"create subscription s connection '{address}' publication p"
            f" with ({options}, copy_data = false, disable_on_error)",
        )
        run(copy, f"alter subscription s owner to {MASTER}; alter subscription s enable")
        is_disabled, rows = "select not subenabled from pg_subscription", "select count(*) from t"
        wait_until(
            lambda: one(copy, is_disabled) or one(copy, rows),
            timeout_s=TIMEOUT_S,
            otherwise=TimeoutError,
        )
        assert one(copy, rows) == 0
        run(copy, f"grant insert on t to {MASTER}; alter subscription s enable")
        wait_until(lambda: one(copy, rows), timeout_s=TIMEOUT_S, otherwise=TimeoutError)
        run(copy, "drop subscription s")


def test_the_master_dumps_everything_but_passwords(like_aurora: PreparedPostgres):
    like_aurora.run(
        "create role tenant",
        "create table theirs as select 'a row'",
        "alter table theirs owner to tenant",
    )
    dumped = subprocess.run(
        (
            *(like_aurora.engine.tool("pg_dumpall"), "--no-role-passwords", f"--username={MASTER}"),
            f"--host={like_aurora.socket_directory}",
        ),
        env=like_aurora.engine.environment(),
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=True,
    )
    assert "a row" in dumped.stdout
    assert "SCRAM" not in dumped.stdout


# --- grants without ADMIN OPTION ------------------------------------------------------------------


@pytest.mark.parametrize("role", ["made", "rds_iam", "rds_extension", "rds_ad", "rds_password"])
@pytest.mark.parametrize(
    ("grant", "revoke"),
    [
        ("create role taker; grant pg_monitor, {} to taker", "revoke {}, pg_monitor from taker"),
        ("create role taker in role {}, pg_monitor", "alter group {} drop user taker"),
        ("create role taker; alter group {} add user taker", "revoke {} from taker"),
    ],
    ids=["grant", "in role", "alter group"],
)
def test_the_master_grants_and_revokes(master: Session, role: str, grant: str, revoke: str):
    run(master, "create role maker createrole; grant maker to boreal with inherit false")
    run(master, "set local role maker; create role made; reset role")
    is_member = f"select pg_has_role('taker', '{role}', 'usage')"
    run(master, grant.format(role))
    assert one(master, is_member)
    run(master, revoke.format(role))
    assert not one(master, is_member)


def test_what_one_manager_grants_another_revokes(postgres: PreparedPostgres):
    with postgres.connect() as session, session.transaction(force_rollback=True):
        run(session, "create role taker; create role dba in role rds_superuser; set role dba")
        run(session, "grant rds_superuser to taker")
        refuses(session, f"revoke rds_superuser from {MASTER}")
        refuses(session, f"grant {MASTER} to taker")
        run(session, f"set role {MASTER}; revoke rds_superuser from taker")
        assert not one(session, "select pg_has_role('taker', 'rds_superuser', 'member')")


@pytest.mark.parametrize(
    "role",
    [ADMIN, "rdsadmin", "boreal_integration", "boss", "deputy", "pg_read_server_files", "filer"],
)
def test_closed_roles_are_not_granted(postgres: PreparedPostgres, role: str):
    with postgres.connect() as session, session.transaction(force_rollback=True):
        run(session, "create role boreal_integration bypassrls in role pg_read_all_data")
        run(session, "create role boss superuser; create role deputy in role boss")
        run(session, f"create role filer in role pg_write_server_files; set role {MASTER}")
        refuses(session, f"grant {role} to {MASTER}")
        refuses(session, f"create role taker in role {role}")
        refuses(session, f"alter group {role} add user {MASTER}")
        run(session, "revoke pg_read_all_data from boreal_integration")
        assert one(session, "select pg_has_role('boreal_integration', 'pg_read_all_data', 'usage')")


def test_others_need_the_admin_option(master: Session):
    become(master, "maker", "createrole")
    for role in ("first", "rds_extension", "rds_password", "pg_read_all_data"):
        refuses(master, f"grant {role} to maker")


# --- the roles' names -----------------------------------------------------------------------------


@pytest.mark.parametrize(
    "statement",
    [
        "set role rdsadmin",
        "alter role rdsadmin login",
        "alter role rdsadmin set work_mem = '1MB'",
        "alter role rds_password rename to mine",
        "create role rds_password; drop role boreal_rds_password",
    ],
)
def test_predefined_roles_are_protected(master: Session, statement: str):
    refuses(master, statement, "permission denied|neither dropped nor renamed")


@pytest.mark.parametrize("role", REPLACEABLE)
def test_without_refusals_scripts_create_and_drop_roles_of_those_names(master: Session, role: str):
    its_oid = f"select '{role}'::regrole::oid"
    predefined = one(master, its_oid)
    run(master, f"drop role if exists {role}; create role {role} login; grant {role} to {MASTER}")
    run(master, f"alter role {role} createdb; set role {role}; reset role")
    assert one(master, its_oid) != predefined
    run(master, f"drop role {role}")
    assert one(master, its_oid) == predefined
    run(master, f"create role mine; alter role mine rename to {role}")
    run(master, f"alter role {role} rename to mine")
    assert one(master, its_oid) == predefined


@pytest.mark.parametrize("role", REPLACEABLE)
def test_like_aurora_the_names_are_taken(like_aurora: PreparedPostgres, role: str):
    with like_aurora.connect(user=MASTER) as session:
        with pytest.raises(errors.DuplicateObject):
            run(session, f"create role {role}")
        refuses(session, f"drop role {role}", "neither dropped nor renamed")


def test_members_replicate_without_showing_the_attribute(like_aurora: PreparedPostgres):
    shown = """select rolreplication or (select userepl from pg_user where usename = user)
        from pg_roles where rolname = user"""
    with like_aurora.connect(user=MASTER) as session:
        assert not one(session, shown)
        run(session, "select pg_create_logical_replication_slot('mine', 'pgoutput', true)")


def test_like_aurora_an_import_creates_the_roles_of_an_aurora_cluster(
    like_aurora: PreparedPostgres,
):
    groups = ("rds_extension", "rds_password", "pg_read_all_data")
    memberships = tuple(Membership(group=group) for group in groups)
    roles = [
        Role(name="rdsadmin", superuser=True, login=True),
        Role(name="streamer", replication=True, memberships=memberships),
    ]
    with like_aurora.connect(user=MASTER) as session, session.transaction(force_rollback=True):
        assert {role.name for role in read_roles(session)}.isdisjoint(REPLACEABLE)
        create_roles(session, roles)
        imported = {role.name: role for role in read_roles(session)}
    assert imported["rdsadmin"].login
    assert {each.group for each in imported["streamer"].memberships} == {*groups, "rds_replication"}


async def test_a_migration_keeps_users_roles_of_those_names():
    with prepared_postgres({"rds.restrict_password_commands": "on"}) as postgres:
        postgres.run(
            "revoke rds_password from rds_superuser",
            f"delete from pg_authid where rolname in {REPLACEABLE}",
            "revoke pg_read_all_data from rds_superuser",
            "grant rds_superuser to pg_read_all_data",
            "create role rdsadmin login",
            "create role rds_password",
            "create role theirs login in role rds_password",
            f"comment on role {ADMIN} is 'Boreal itself; catalogs 10 with module'",
        )
        async with admin_sessions(postgres) as server:
            await migrate(server)
        postgres.connect(user="rdsadmin").close()
        with postgres.connect(user="theirs") as session:
            refuses(session, "alter role theirs password 'new'", "rds_password")
        with postgres.connect(user=MASTER) as session:
            run(session, "create role later password 'new' in role boreal_rds_password, rds_ad")


# --- rds_password and rds_extension ---------------------------------------------------------------


def test_only_members_of_rds_password_change_passwords(master: Session):
    become(master, "keeper", "createrole")
    run(master, "create role kept; alter role kept login; alter role kept rename to renamed")
    changes = (
        "create role other password 'x'",
        "alter role renamed password 'x'",
        "alter role renamed valid until 'infinity'",
        "alter role keeper password 'x'",
    )
    for change in changes:
        refuses(master, change, "must be a member of rds_password to alter passwords")
    run(master, "reset role; grant rds_password to keeper; set local role keeper")
    run(master, ";".join(changes))


def test_members_of_rds_extension_manage_the_delegated_extensions(postgres: PreparedPostgres):
    with postgres.connect(user=MASTER) as master:
        run(master, "create role installer login")
        delegated = "'hstore, aws_commons'"
        run(master, f"alter role installer set rds.allowed_delegated_extensions = {delegated}")
        with postgres.connect(user="installer") as session:
            refuses(session, "create extension hstore")
            run(master, "grant rds_extension to installer")
            refuses(session, "create extension ltree")
            refuses(session, "set rds.allowed_delegated_extensions = '*'")
            run(session, "create extension hstore version '1.7'; alter extension hstore update")
            run(session, "create extension aws_commons")
            refuses(session, "create schema mine")
            refuses(session, "drop extension hstore cascade")
            run(session, "drop extension hstore, aws_commons")
            run(master, "grant create on database postgres to installer")
            refuses(session, "create extension aws_lambda cascade")
