"""A PostgreSQL source harms neither its server nor its users, and notices a lost position.

Uses a real server with Boreal's extension, and the master user for all that a user does.
"""

from __future__ import annotations

import asyncio
import os
import signal
from contextlib import aclosing
from dataclasses import replace

import psycopg
import pytest

from boreal.errors import BadUsage, NotNow, Unreachable
from boreal.types import parse_lsn
from compute_node.config import INTEGRATION, MASTER
from tests.support.waiting import TIMEOUT_S, until_async
from warehouse.errors import DatabaseMissing, PositionLost
from warehouse.sources.postgres import source as source_module

TABLE = "create table t (id int primary key, v text); insert into t values (1)"
FILL = "insert into t select n, repeat('x', 1000) from generate_series(2, 30000) n"


def slot(database, column):
    query = f"select {column} from pg_replication_slots where slot_name = '{database.name}'"
    return database.run(query)[0][0]


# --- the role ---


@pytest.mark.parametrize(
    "statement",
    [
        f"alter role {INTEGRATION} password 'mine'",
        f"alter role {INTEGRATION} rename to mine",
        f"alter role {INTEGRATION} set role = {MASTER}",
        f"drop role {INTEGRATION}",
        f"grant {INTEGRATION} to {MASTER}",
        f"set role {INTEGRATION}",
        "show boreal.descriptions",
        "select current_setting('boreal.copy_start')",
        "select pg_create_logical_replication_slot('mine', 'boreal/zero_etl')",
    ],
)
async def test_users_get_nothing_of_the_role(postgres, role, statement):
    await role.grant()
    with postgres.connect(user=MASTER) as session, pytest.raises(psycopg.Error, match="permission"):
        session.execute(statement)


async def test_a_users_role_of_that_name_is_left_alone(postgres, role):
    with postgres.connect() as admin, postgres.connect(user=MASTER) as master:
        admin.execute(f"drop role if exists {INTEGRATION}")
        master.execute(f"create role {INTEGRATION} login")
        with pytest.raises(BadUsage, match="Rename it"):
            await role.grant()
        with (
            postgres.connect(user=INTEGRATION) as own,
            pytest.raises(psycopg.Error, match="denied"),
        ):
            own.execute("show boreal.descriptions")
        master.execute(f"drop role {INTEGRATION}")
    assert await role.grant() == await role.grant()


async def test_privileges_limits_and_settings_do_not_keep_it_out(database, role):
    await role.grant()
    settings = (
        *("statement_timeout = 1", "lock_timeout = 1", "idle_session_timeout = 1"),
        *("idle_in_transaction_session_timeout = 1", "default_transaction_read_only = on"),
        *("default_transaction_isolation = serializable", "search_path = public, pg_catalog"),
        "local_preload_libraries = missing",
    )
    database.run(
        f"{TABLE}; alter table t enable row level security, force row level security",
        "create view pg_replication_slots as select; revoke all on schema public from public",
        f"grant rds_replication to {INTEGRATION}; revoke rds_replication from {INTEGRATION}",
        f"revoke connect on database {database.name} from public",
        f"alter database {database.name} connection limit 0",
        *(f"alter database {database.name} set {setting}" for setting in settings[::-1]),
    )
    source = database.source()
    position, (table,) = await source.create()
    async with source.snapshot(table.id) as snapshot:
        assert [batch.num_rows async for batch in snapshot.rows()] == [1]
    async with aclosing(source.events(position, [table])) as events:
        assert await anext(events)


@pytest.mark.parametrize(
    "use",
    ["create index on p1 ((id + f()))", "create statistics s on (id + f()) from p1"],
)
async def test_a_copy_runs_no_function_of_a_user_as_the_role(database, use):
    """The planner evaluates an immutable function of constants."""
    model = await database.start(
        "create table p (id int primary key) partition by list (id)",
        "create table p1 partition of p default; insert into p values (1)",
        f"""create function f() returns int immutable language plpgsql as $$ begin
            assert current_user <> '{INTEGRATION}', 'it ran as the role';
            perform set_config('search_path', 'public, pg_catalog', false);
            return 0; end $$""",
        use,
    )
    async with model.source.snapshot(model.named("p").id) as snapshot:
        assert [batch.num_rows async for batch in snapshot.rows()] == [1]
        assert await snapshot.connection.query("show search_path") == [["pg_catalog,pg_temp"]]


async def test_a_copy_reads_no_view_that_has_taken_the_tables_name(database):
    model = await database.start(
        TABLE, "create schema s; create view s.t as select 1 as id, current_user::text as v"
    )
    async with model.source.snapshot(model.named("t").id) as snapshot:
        database.run("alter schema public rename to former; alter schema s rename to public")
        with pytest.raises(NotNow, match="renamed"):
            await anext(snapshot.rows())


async def test_an_index_may_use_a_function_that_needs_the_search_path(database):
    model = await database.start(
        TABLE,
        "create function f(int) returns int immutable language sql as 'select $1'",
        "create function g(int) returns int immutable language sql as 'select f($1)'",
        "create index on t (g(id))",
    )
    assert model.rows("t") == {("1", None)}


# --- whole databases ---


async def test_its_database_can_be_copied_renamed_and_dropped(postgres, database):
    model, name = await database.start(TABLE), database.name
    with postgres.connect(user=MASTER) as session:
        session.execute(f"create database copied template {name}")
        session.execute("drop database copied")
        await model.disconnect()
        await model.check()
        session.execute(f"alter database {name} rename to renamed")
        with pytest.raises(DatabaseMissing, match=name):
            await model.source.create()
        session.execute(f"alter database renamed rename to {name}")
        await model.disconnect()
        await model.check()
        session.execute(f"drop database {name}")
        session.execute(f"create database {name}")
    await model.disconnect()
    with pytest.raises(PositionLost, match="gone"):
        await model.follow()


# --- copies ---


@pytest.mark.parametrize("statement", ["alter table t add n int", "reindex table t"])
async def test_a_copy_that_nobody_reads_yields_to_ddl(database, statement):
    model = await database.start(TABLE)
    await model.disconnect()
    database.run(FILL)
    async with model.source.snapshot(model.named("t").id) as snapshot:
        rows = snapshot.rows()
        await anext(rows)
        database.run(f"set lock_timeout = '{TIMEOUT_S}s'", statement)
        with pytest.raises(NotNow, match="interrupted"):
            _ = [batch async for batch in rows]


async def test_a_copy_does_not_wait_for_ddl_nor_for_an_open_transaction(database):
    model = await database.start(TABLE)
    table = model.named("t").id
    with database.connect() as session:
        with session.transaction():
            session.execute("truncate t")
            with pytest.raises(NotNow, match="DDL"):
                await model.copy(table)
        with session.transaction():
            session.execute("insert into t values (2)")
            await model.copy(table)
        await model.check()
        session.execute("drop table t")
    async with model.source.snapshot(table) as snapshot:
        assert snapshot is None


async def test_a_copy_waits_for_a_commit_that_is_logged_but_not_visible(postgres, database):
    model = await database.start(TABLE)

    def waits(condition):
        return admin.execute(f"select from pg_stat_activity where {condition}").rowcount > 0

    def commit_beside_an_absent_standby():
        with database.connect() as session:
            while session.execute("show synchronous_standby_names").fetchone() == ("",):
                pass
            while not session.execute("select from t where id = 0").rowcount:
                session.execute("insert into t select max(id) + 1 from t")

    with postgres.connect(database.name) as admin:
        admin.execute("alter system set synchronous_standby_names = absent")
        admin.execute("select pg_reload_conf()")
        try:
            commits = asyncio.create_task(asyncio.to_thread(commit_beside_an_absent_standby))
            await until_async(lambda: waits("wait_event = 'SyncRep'"))
            with database.connect() as session:
                session.execute("set synchronous_commit = off; insert into t values (0)")
            copy = asyncio.create_task(model.copy(model.named("t").id))
            await until_async(lambda: waits("query like 'begin%copy_start%' and state = 'active'"))
        finally:
            admin.execute("alter system reset synchronous_standby_names")
            admin.execute("select pg_reload_conf()")
        await asyncio.gather(commits, copy)
    await model.check()


# --- the slot ---


async def test_an_idle_database_releases_the_wal_of_others(postgres, database):
    model = await database.start(TABLE)
    await model.disconnect()
    with postgres.connect() as session:
        (end,) = session.execute("select pg_logical_emit_message(true, '', '')").fetchone()
    async with aclosing(model.source.events(model.position, [model.named("t")])) as events:
        async with asyncio.timeout(TIMEOUT_S):
            while parse_lsn(slot(database, "confirmed_flush_lsn")) < parse_lsn(end):
                model.source.confirm((await anext(events))[-1].offset)


async def test_a_changed_filter_takes_effect_while_the_source_is_idle(database):
    model = await database.start(TABLE, "create table u (id int primary key)")
    for name in ("t", "u"):
        await model.disconnect()
        model.source = database.source(lambda _schema, table, name=name: table == name)
        await model.check()
        assert [table.name for table in model.tables.values()] == [name]


async def test_positions_that_the_slot_cannot_serve_are_lost(database):
    model = await database.start(TABLE)
    await model.disconnect()

    async def refused(position, reason):
        with pytest.raises(PositionLost, match=reason):
            await anext(model.source.events(position, []))

    await refused(replace(model.position, history="earlier"), "another history")
    await refused(replace(model.position, offset=1 << 60), "moved")
    database.run("insert into t values (2)")
    database.run(f"select pg_replication_slot_advance('{database.name}', pg_current_wal_lsn())")
    await refused(model.position, "moved")
    await model.source.drop()
    await refused(model.position, "gone")


async def test_a_new_connection_takes_the_slot_from_a_stale_one(database):
    model = await database.start(TABLE)
    async with aclosing(database.source().events(model.position, [])) as events:
        assert await anext(events)
        with pytest.raises(Unreachable):
            await model.follow()


async def test_a_frozen_server_times_out(database, monkeypatch):
    model = await database.start(TABLE)
    monkeypatch.setattr(source_module, "TIMEOUT_S", 0.1)
    walsender = slot(database, "active_pid")
    os.kill(walsender, signal.SIGSTOP)
    try:
        with pytest.raises(Unreachable, match="not answered"):
            await model.follow()
    finally:
        os.kill(walsender, signal.SIGCONT)


async def test_what_keeps_a_slot_from_being_created_is_named(database, monkeypatch):
    monkeypatch.setattr(source_module, "_FIRST_WAIT_S", 1)
    source = database.source()
    with database.connect() as session:
        with session.transaction():
            session.execute(TABLE)
            with pytest.raises(NotNow, match="has been open"):
                await source.create()
        session.execute(
            "select pg_create_physical_replication_slot('taken_' || n, false, true)"
            " from generate_series(1, current_setting('max_replication_slots')::int) n"
        )
        with pytest.raises(NotNow, match="max_replication_slots"):
            await source.create()
        session.execute("select pg_drop_replication_slot(slot_name) from pg_replication_slots")
