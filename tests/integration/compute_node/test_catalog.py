"""Catalog versions, and the migration of an earlier release's catalogs on a real PostgreSQL."""

from __future__ import annotations

from typing import Any

import pytest

from compute_node.engines.postgres.server.catalog import (
    CatalogVersion,
    database_sql,
    migrate,
    role_sql,
    stored_version,
    volume_sql,
)
from tests.support.admin_sessions import admin_sessions
from tests.support.prepared_postgres import prepared_postgres
from tests.support.stock_postgres import StockPostgres, stock_postgres

NOW = CatalogVersion()


@pytest.mark.parametrize(
    ("comment", "migrated"),
    [
        (None, 13),
        ("a user's words", 13),
        ("Boreal itself; catalogs 2 with module", 13),
        ("Boreal itself; catalogs 5", 13),
        ("Boreal itself; catalogs 9 with module", 13),
        ("Boreal itself; catalogs 99", 99),
    ],
)
def test_versions_that_need_a_migration(comment, migrated):
    version = CatalogVersion.parse(comment)
    assert version != version.migrated()
    assert str(version.migrated()) == f"Boreal itself; catalogs {migrated} with module"


@pytest.mark.parametrize("number", [13, 99])
def test_a_current_or_newer_version_is_left_alone(number):
    version = CatalogVersion.parse(f"Boreal itself; catalogs {number} with module")
    assert version == version.migrated()


EARLIER = """
    create role boreal_admin superuser login;
    create role boreal login createdb createrole;
    grant pg_monitor, pg_signal_backend, pg_checkpoint to boreal;
    alter database postgres owner to boreal;
"""
"""What commit d418896 made, but for its functions."""
RIGHTS = """
    select (select array_agg(roleid::regrole::text order by 1) from pg_auth_members
            where member = 'rds_superuser'::regrole and admin_option),
        (select array_agg(parname order by parname) from pg_parameter_acl),
        (select array_agg(oid::regprocedure::text order by oid) from pg_proc
            where has_function_privilege('rds_superuser', oid, 'execute') and oid < 12000),
        (select rolreplication from pg_authid where rolname = 'boreal'),
        (select datallowconn from pg_database where datname = 'template0'),
        (select rolcanlogin from pg_roles where rolname = 'rds_iam'),
        aurora_db_instance_identifier() is not null
            and not exists (select from aurora_global_db_status())
            and exists (select from aurora_show_volume_status())
"""


def rights(postgres: StockPostgres, database: str) -> Any:
    with postgres.connect(database) as session:
        return session.execute(RIGHTS.encode()).fetchone()


def leave_half_done(postgres: StockPostgres) -> None:
    """As a writer that is killed before its last step."""
    killed = postgres.connect()
    try:
        for statement in (*role_sql(), *database_sql(), *volume_sql(NOW)[:-1]):
            killed.execute(statement.encode())
    finally:
        killed.close()


async def test_a_volume_of_an_earlier_release_gets_what_a_new_one_has() -> None:
    with prepared_postgres() as made:
        new = rights(made, "postgres")
        assert new[-4:] == (True, False, False, True)
    with stock_postgres() as postgres:
        with postgres.connect() as session:
            session.execute(EARLIER.encode())
            session.execute("create database theirs owner boreal")
        async with admin_sessions(postgres) as server:
            leave_half_done(postgres)
            assert await stored_version(server) != NOW
            for _ in range(2):
                await migrate(server)
                assert await stored_version(server) == NOW
                postgres.run("comment on role boreal_admin is null")
        postgres.run("create database later template template0")
        for database in ("postgres", "theirs", "later", "template1"):
            assert rights(postgres, database) == new


async def test_a_volume_of_release_1_0_gets_the_volumes_status():
    with prepared_postgres() as postgres:
        postgres.run(
            "drop function aurora_show_volume_status()",
            "comment on role boreal_admin is 'Boreal itself; catalogs 9 with module'",
        )
        async with admin_sessions(postgres) as server:
            await migrate(server)
        assert rights(postgres, "postgres")[-1]


async def test_extensions_that_an_upgrade_left_with_the_admin_role_are_handed_back():
    with prepared_postgres() as postgres, postgres.connect(user="boreal") as master:
        master.execute("create extension citext")
        postgres.run(
            "create extension hstore version '1.7'",
            "comment on role boreal_admin is 'Boreal itself; catalogs 8 with module'",
        )
        async with admin_sessions(postgres) as server:
            await migrate(server)
        owners = dict(postgres.run("select extname, extowner::regrole::text from pg_extension"))
        assert owners == {"plpgsql": "boreal_admin", "citext": "boreal", "hstore": "rds_superuser"}
        master.execute("alter extension hstore update; drop extension hstore")


async def test_dead_rows_that_an_upgrade_left_unfrozen_in_template0_are_removed():
    damage = "select msg from unnest('{pg_proc,pg_depend}'::regclass[]) t, verify_heapam(t)"
    with prepared_postgres() as postgres:
        postgres.run("alter database template0 allow_connections true")
        postgres.run(
            "create extension amcheck schema pg_catalog",
            "vacuum freeze",
            "create function replaced() returns int return 1",
            "drop function replaced",
            "update pg_class set relfrozenxid = pg_current_xact_id()::xid"
            " where relname in ('pg_proc', 'pg_depend')",
            "comment on role boreal_admin is 'Boreal itself; catalogs 11 with module'",
            database="template0",
        )
        assert postgres.run(damage, database="template0")
        postgres.run("alter database template0 allow_connections false")
        async with admin_sessions(postgres) as server:
            await migrate(server)
        postgres.run("create database later template template0")
        assert postgres.run(damage, database="later") == []
