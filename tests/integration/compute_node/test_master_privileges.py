"""The master user has the privileges of Aurora's, and can grant them.

Uses a bootstrapped PostgreSQL with the extension. `test_privilege_escalation` has the limits.
"""

from __future__ import annotations

from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import psycopg
import pytest

from boreal.concurrency.waiting import wait_until
from compute_node.config import MASTER
from tests.support.prepared_postgres import PreparedPostgres, prepared_postgres
from tests.support.waiting import TIMEOUT_S

Session = psycopg.Connection[tuple[Any, ...]]


@pytest.fixture(scope="module")
def postgres() -> Iterator[PreparedPostgres]:
    with prepared_postgres({"wal_level": "logical"}) as server:
        yield server


@pytest.fixture
def master(postgres: PreparedPostgres) -> Iterator[Session]:
    with postgres.connect(user=MASTER) as session:
        yield session


@pytest.fixture
def other(postgres: PreparedPostgres, master: Session) -> Iterator[str]:
    """An ordinary user."""
    master.execute("create role other login")
    yield "other"
    with postgres.connect() as session:
        session.execute("drop owned by other")
        session.execute("drop role other")


def one(session: Session, query: str) -> Any:
    row = session.execute(query.encode()).fetchone()
    assert row is not None
    return row[0]


def replicates(postgres: PreparedPostgres, role: str) -> bool:
    """Whether the role has the attribute REPLICATION, which pg_roles hides."""
    with postgres.connect() as admin:
        return bool(one(admin, f"select rolreplication from pg_authid where rolname = '{role}'"))


# --- roles ----------------------------------------------------------------------------------------


def test_the_master_is_no_superuser_and_holds_the_roles(master: Session) -> None:
    assert not one(master, "select rolsuper from pg_roles where rolname = user")
    for role in ("rds_superuser", "rds_replication", "pg_monitor", "pg_signal_backend"):
        assert one(master, f"select pg_has_role('{role}', 'usage')"), role


@pytest.mark.parametrize(
    "role", ["pg_monitor", "pg_signal_backend", "pg_checkpoint", "pg_read_all_stats",
             "pg_create_subscription", "rds_superuser", "rds_replication", "rds_iam"]
)  # fmt: skip
def test_the_master_grants_on_and_takes_back(
    master: Session, postgres: PreparedPostgres, other: str, role: str
) -> None:
    master.execute(f"grant {role} to {other}".encode())
    with postgres.connect(user=other) as session:
        assert one(session, f"select pg_has_role('{role}', 'usage')")
    master.execute(f"revoke {role} from {other}".encode())
    assert not one(master, f"select pg_has_role('{other}', '{role}', 'member')")


def test_the_current_user_is_kept_when_a_superuser_grants_for_it(master: Session) -> None:
    members = (
        "select array_agg(member::regrole::text) from pg_auth_members"
        " where roleid = 'rds_iam'::regrole"
    )
    assert one(master, members) is None
    for name in ("current_user", "current_role", "session_user"):
        master.execute(f"grant rds_iam to {name}".encode())
        assert one(master, members) == [MASTER]
        master.execute(f"revoke rds_iam from {name} granted by current_user".encode())
        assert one(master, members) is None


def test_the_master_ends_the_sessions_of_others(
    master: Session, postgres: PreparedPostgres, other: str
) -> None:
    with postgres.connect(user=other) as session:
        assert one(master, f"select pg_terminate_backend({session.info.backend_pid}, 60000)")
        with pytest.raises(psycopg.OperationalError):
            session.execute("select 1")


# --- settings and functions -----------------------------------------------------------------------


def test_the_master_sets_what_aurora_lets_it(master: Session) -> None:
    master.execute("set session_replication_role = replica")
    master.execute("set log_min_duration_statement = '1s'")
    master.execute("alter role boreal set log_statement = 'ddl'")
    master.execute("alter role boreal reset log_statement")
    assert one(master, "show session_replication_role") == "replica"


def test_the_master_resets_statistics_in_any_database(
    master: Session, postgres: PreparedPostgres
) -> None:
    master.execute("create database counted template template0")
    for database in ("postgres", "counted"):
        with postgres.connect(database, user=MASTER) as session:
            session.execute("select pg_stat_reset(), pg_stat_reset_shared('bgwriter')")


def test_drivers_find_what_they_know_aurora_by(master: Session) -> None:
    query = (
        "select setting like '%aurora_stat_utils%' from pg_settings where name = 'rds.extensions'"
    )
    assert one(master, query) is True


# --- publications and event triggers --------------------------------------------------------------


def test_the_master_publishes_all_tables_and_schemas(master: Session, other: str) -> None:
    master.execute("create schema published")
    master.execute("create publication everything for all tables")
    master.execute("create publication one for tables in schema published")
    master.execute("alter publication one add tables in schema public")
    owners = master.execute("select distinct pubowner::regrole::text from pg_publication")
    assert owners.fetchall() == [(MASTER,)]
    master.execute("alter publication everything owner to boreal")  # as in a dump
    master.execute("alter publication everything set (publish = 'insert')")
    master.execute("drop publication everything, one")


def test_the_masters_event_triggers_fire_for_all_users(
    master: Session, postgres: PreparedPostgres, other: str
) -> None:
    master.execute("create schema boreal")  # "$user" in its search_path
    master.execute("create table public.seen (who text, what text)")
    master.execute("grant insert on public.seen to public")
    master.execute("grant create on schema public to public")
    master.execute(
        "create function boreal.note() returns event_trigger language plpgsql as"
        " $$ begin insert into public.seen values (current_user, tg_tag); end $$"
    )
    master.execute("create event trigger noted on ddl_command_end execute function note()")
    try:
        with postgres.connect(user=other) as session:
            session.execute("create table public.theirs ()")
            session.execute("drop table public.theirs")
        master.execute("alter event trigger noted owner to boreal")
        master.execute("alter event trigger noted disable")
        master.execute("alter event trigger noted enable always")
        master.execute("alter event trigger noted rename to renamed")
        seen = master.execute("select * from public.seen").fetchall()
        assert seen == [("other", "CREATE TABLE"), ("other", "DROP TABLE")]
    finally:
        master.execute("drop schema boreal cascade")
        master.execute("drop table public.seen")
        master.execute("revoke create on schema public from public")


AURORA_LIKE = """
    create role reporting;
    create role app login in role reporting;
    grant rds_replication, pg_read_all_stats to app;
    grant app to boreal;
    create schema shop authorization app;
    grant usage on schema shop to reporting;
    alter default privileges for role app in schema shop grant select on tables to reporting;
    set role app;
    create table shop.items (id int generated always as identity primary key, what text not null);
    insert into shop.items (what) values ('a'), ('b');
    alter table shop.items enable row level security;
    create policy everything on shop.items using (true);
    create materialized view shop.counted as select count(*) from shop.items;
    reset role;
    create function public.count_items() returns bigint language sql security definer
        set search_path = shop begin atomic select count(*) from shop.items; end;
    revoke execute on function public.count_items from public;
    grant execute on function public.count_items to reporting;
    create procedure public.quiet() language plpgsql as $$ begin end $$;
    create function public.note() returns event_trigger language plpgsql as
        $$ begin raise notice '%', tg_tag; end $$;
    create event trigger noted on ddl_command_end when tag in ('CREATE TABLE')
        execute function public.note();
    create event trigger silent on sql_drop execute function public.note();
    alter event trigger silent disable;
    comment on event trigger noted is 'who made what';
    create publication everything for all tables with (publish = 'insert, update');
    create publication items for table shop.items where (id > 1);
    create publication whole_schema for tables in schema shop;
    select lo_create(0);
"""
EXTENSIONS = """
    select distinct name from pg_available_extension_versions
    where trusted and name not in ('plpgsql', 'pg_cron', 'pgaudit')  -- those two need preloading
"""
KEPT = """
    select (select array_agg((evtname, evtowner::regrole, evtenabled)::text order by evtname)
            from pg_event_trigger),
        (select array_agg((pubname, pubowner::regrole, puballtables)::text order by pubname)
            from pg_publication),
        (select array_agg((proname, proowner::regrole, proacl)::text order by proname)
            from pg_proc where proname in ('count_items', 'quiet', 'note')),
        (select array_agg(extname order by extname) from pg_extension),
        (select array_agg((relname, relowner::regrole,
                has_table_privilege('reporting', oid, 'select'))::text order by relname)
            from pg_class where relnamespace = 'shop'::regnamespace),
        (select count(*) from pg_largeobject_metadata), public.count_items()
"""


def test_a_dump_restores_without_an_error(master: Session, postgres: PreparedPostgres) -> None:
    """Of a database as people bring them from Aurora."""
    place = (f"--host={postgres.socket_directory}", "--port=5432", f"--username={MASTER}")
    dump = postgres.data / "dump"
    try:
        for database in ("dumped", "restored"):
            master.execute(f"create database {database}".encode())
        with postgres.connect("dumped", user=MASTER) as session:
            for (extension,) in session.execute(EXTENSIONS).fetchall():
                session.execute(f'create extension if not exists "{extension}" cascade'.encode())
            session.execute(AURORA_LIKE.encode())
            before = session.execute(KEPT.encode()).fetchone()
        postgres.engine.run("pg_dump", *place, "--format=custom", f"--file={dump}", "dumped")
        postgres.engine.run("pg_restore", *place, "--exit-on-error", "--dbname=restored", str(dump))
        with postgres.connect("restored", user=MASTER) as session:
            assert session.execute(KEPT.encode()).fetchone() == before
    finally:
        for database in ("dumped", "restored"):
            master.execute(f"drop database if exists {database}".encode())
        master.execute("drop role if exists app, reporting")


# --- replication ----------------------------------------------------------------------------------


def test_members_of_rds_replication_use_logical_slots(
    master: Session, postgres: PreparedPostgres, other: str
) -> None:
    make = "select pg_create_logical_replication_slot('theirs', 'pgoutput')"
    with postgres.connect(user=other) as session:
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            session.execute(make.encode())
        master.execute("grant rds_replication to other")
        session.execute(make.encode())
        session.execute("select pg_drop_replication_slot('theirs')")
        master.execute("revoke rds_replication from other")
        with pytest.raises(psycopg.errors.InsufficientPrivilege):
            session.execute(make.encode())


def test_a_role_made_as_a_member_replicates(postgres: PreparedPostgres, master: Session) -> None:
    master.execute("create role born_member in role rds_replication")
    assert replicates(postgres, "born_member")
    master.execute("revoke rds_superuser from born_member")  # which it is not
    assert replicates(postgres, "born_member")
    master.execute("drop role born_member")


@pytest.fixture
def team(postgres: PreparedPostgres, master: Session) -> Iterator[None]:
    """`ann` is in `team`, which is in `department`, which is in rds_replication."""
    master.execute("create role ann; create role team role ann; create role department role team")
    master.execute("grant rds_replication to department")
    assert replicates(postgres, "ann")
    yield
    with postgres.connect() as session:
        session.execute("drop role if exists ann, team, department, lead, late")


@pytest.mark.usefixtures("team")
@pytest.mark.parametrize(
    "statement",
    [
        "revoke team from ann",
        "revoke department from team",
        "revoke rds_replication from department",
        "alter group team drop user ann",
        "drop role team",
        "drop role department, team",
        "do $$ begin drop role department; end $$",
        "revoke team from ann; grant rds_superuser to ann; revoke rds_superuser from ann",
        (
            "revoke team from ann; create role lead; grant team to lead with admin option;"
            " grant lead to boreal; grant team to ann granted by lead; drop owned by lead"
        ),
        (
            "revoke team from ann; create role lead; grant team to lead with admin option;"
            " grant lead to boreal; grant team to ann granted by lead;"
            " revoke team from lead cascade"
        ),
    ],
)
def test_replication_ends_with_the_membership(
    postgres: PreparedPostgres, master: Session, statement: str
) -> None:
    master.execute(statement.encode())
    assert not replicates(postgres, "ann")
    assert replicates(postgres, MASTER)


@pytest.mark.usefixtures("team")
@pytest.mark.parametrize(
    "statement",
    [
        "grant rds_replication to ann; drop role team",
        "revoke admin option for team from ann",
        "begin; drop role team; rollback",
        "revoke team from ann; alter group team add user ann",
        "revoke team from ann; create role lead in role rds_replication role ann",
        "revoke team from ann; alter role ann replication; drop role team",
    ],
)
def test_replication_stays_while_there_is_a_reason(
    postgres: PreparedPostgres, master: Session, statement: str
) -> None:
    master.execute(statement.encode())
    assert replicates(postgres, "ann")


@pytest.mark.usefixtures("team")
@pytest.mark.parametrize(
    ("first", "role"),
    [("revoke rds_replication from ann", "ann"), ("create role late in role team", "late")],
)
def test_replication_ends_despite_a_concurrent_change(
    master: Session, postgres: PreparedPostgres, first: str, role: str
) -> None:
    master.execute("grant rds_replication to ann")
    with postgres.connect(user=MASTER) as second, ThreadPoolExecutor(1) as pool:
        with master.transaction():
            master.execute(first.encode())
            revoked = pool.submit(second.execute, "revoke department from team")
            wait_until(
                lambda: one(master, "select count(*) from pg_locks where not granted") == 1,
                timeout_s=TIMEOUT_S,
                otherwise=lambda: AssertionError("the second transaction does not wait"),
            )
        revoked.result()
    assert not replicates(postgres, role)


def test_the_master_makes_slots_and_subscriptions(
    master: Session, postgres: PreparedPostgres
) -> None:
    master.execute("select pg_create_logical_replication_slot('own', 'pgoutput')")
    master.execute("select pg_drop_replication_slot('own')")
    master.execute(
        f"create subscription quiet connection 'host={postgres.socket_directory} password=x'"
        " publication p with (connect = false)".encode()
    )
    # Else the publisher would forget what a failover here can lose.
    assert one(master, "select subsynccommit from pg_subscription") == "on"
    master.execute("alter subscription quiet set (slot_name = none)")
    master.execute("drop subscription quiet")


def test_changes_reach_its_subscription(master: Session, postgres: PreparedPostgres) -> None:
    """Published by one master user, sent to a member of rds_replication, taken by another."""
    with (
        prepared_postgres({"wal_level": "logical"}) as publisher,
        publisher.connect(user=MASTER) as there,
    ):
        there.execute("create table sent as select 1 as i")
        there.execute("create role feeder login password 'known' in role rds_replication")
        there.execute("grant select on sent to feeder")
        there.execute("create publication everything for all tables")
        publisher.let_in("local all feeder scram-sha-256")
        master.execute("create table sent (i int)")
        master.execute(
            f"create subscription taken connection 'host={publisher.socket_directory}"
            " dbname=postgres user=feeder password=known' publication everything".encode()
        )
        try:
            there.execute("insert into sent values (2)")
            wait_until(
                lambda: one(master, "select count(*) from sent") == 2,
                timeout_s=TIMEOUT_S,
                otherwise=lambda: AssertionError("the changes do not arrive"),
            )
        finally:
            master.execute("drop subscription taken")
            master.execute("drop table sent")
