"""Goal: a deployment's fingerprints change with all DDL, and with no other work.

Method: statements run on one server between two readings. A migration of Boreal's own catalog
objects must hide no user's change either.
"""

import json

import pytest

from boreal.errors import BadUsage
from compute_node.config import ADMIN
from compute_node.engines.blue_green import NAME
from compute_node.engines.postgres.blue_green import fingerprints, record
from compute_node.engines.postgres.server import catalog
from compute_node.engines.postgres.server.catalog import CatalogVersion, stored_version
from tests.support.admin_sessions import admin_sessions
from tests.support.postgres_work import MAINTENANCE, SCHEMA, TEMPORARY
from tests.support.prepared_postgres import prepared_postgres

ROLE = f"create role {NAME} login bypassrls in role pg_read_all_data"
UNREADABLE = f"""create extension hstore;
  create domain mine as text check (session_user <> '{NAME}');
  create type holder as (a mine); create materialized view unreadable as select '' as t;
  create index on unreadable ((t || (populate_record(null::holder, 'a=>x')).a))"""
CHANGES = (
    "alter table t alter plain type int using plain + 1",
    "alter table t alter added type int using added + 1",
    "alter table t alter required set not null",
    "alter table t rename required to renamed",
    "alter table t add later int",
    "alter table t set (fillfactor = 50)",
    "alter table t replica identity full",
    "alter table t disable trigger noted",
    "alter table t alter constraint t_parent_fkey deferrable",
    "grant select on t to public",
    "comment on column t.plain is 'other'",
    "comment on index computed is 'other'",
    "alter index computed rename to renamed",
    "alter index renamed alter 1 set statistics 5",
    "drop index renamed",
    "create index on parts (n)",
    "alter table parts detach partition part",
    "alter sequence t_id_seq increment 2",
    "alter type mood add value 'calm'",
    "create or replace function one() returns int language sql as 'select 2'",
    "create or replace view seen as select 2 as n",
    "create or replace aggregate total(int) (sfunc = int4mi, stype = int)",
    "revoke execute on function pg_sleep from public",
    "create role clerk",
    "alter role clerk password 'secret'",
    "alter role clerk set work_mem = '1MB'",
    "revoke temporary on database postgres from public",
)
WITHOUT_EFFECT = (
    "create or replace function one() returns int language sql as 'select 1'",
    "grant usage on schema public to public",
    "alter sequence t_id_seq restart",
    "alter database postgres connection limit -1",
)


async def changed(server):
    stored = await record.load_record(server)
    now = await record.read_fingerprints(server, stored, with_rows=True)
    return [what for what in now if now[what] != stored.fingerprints[what]]


async def begin(server):
    taken = await record.with_fingerprints(server, record.Record(id="bgd-1"), with_rows=True)
    await record.store_record(server, taken)


async def test_only_ddl_changes_the_fingerprints():
    with prepared_postgres() as postgres, postgres.connect() as session:
        session.execute(f"{SCHEMA}; {ROLE}")
        async with admin_sessions(postgres) as server:
            await begin(server)
            for statement in (*TEMPORARY, *MAINTENANCE, *WITHOUT_EFFECT):
                session.execute(statement)
            assert await changed(server) == []
            session.execute(UNREADABLE)
            with pytest.raises(BadUsage, match=r"view public.unreadable .* violates check"):
                await changed(server)
            session.execute("drop extension hstore cascade; drop materialized view unreadable")
            stored = await record.load_record(server)
            whole = fingerprints.fingerprint("select 0", fingerprints.versions_of("stored"))
            (of_views,) = session.execute(whole).fetchone()
            assert stored.fingerprints["a materialized view in database postgres"] == of_views
            missing_values = stored.missing_values["postgres"]
        queries = (fingerprints.schema(missing_values), *fingerprints.SHARED.values())
        values = f"select {', '.join(f'({query})' for query in queries)}".encode()
        seen = [session.execute(values).fetchone()]
        for statement in CHANGES:
            session.execute(statement)
            seen.append(session.execute(values).fetchone())
            assert seen[-1] != seen[-2], statement


async def store_as(server, stored):
    text = json.dumps(stored).encode().hex()
    await catalog.record(await server.session(), record.RECORD_SETTING, text)


async def test_only_the_users_change_shows_after_a_migration():
    with prepared_postgres() as postgres, postgres.connect() as session:
        session.execute(f"{SCHEMA}; {ROLE}")
        async with admin_sessions(postgres) as server:
            await begin(server)
            begun = await record.load_record(server)
            of_1_0 = {"id": begun.id, "slots": {}, "fingerprints": begun.fingerprints}
            added = {"since format 2": {"format": 2, "missing_values": begun.missing_values}}
            await store_as(server, of_1_0 | {"fingerprints": begun.fingerprints | added})  # as 1.2
            session.execute(f"comment on role {ADMIN} is '{CatalogVersion(number=1)}'")
            with postgres.connect("template1") as other:
                other.execute("create table public.later ()")

            await record.migrate_catalog(server)

            session.execute("vacuum full t")
            assert await stored_version(server) == CatalogVersion()
            assert await changed(server) == ["the schema in database template1"]

            await store_as(server, of_1_0)
            session.execute(f"comment on role {ADMIN} is '{CatalogVersion(number=1)}'")
            await record.migrate_catalog(server)
            with pytest.raises(BadUsage, match="delete it and begin again"):
                await changed(server)
