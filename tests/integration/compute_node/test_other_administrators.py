"""Goal: every member of rds_superuser can use an extension that another one has created.

Method: a bootstrapped PostgreSQL with the extension. The master user creates the extensions, `dba`
is another member, and `clerk` is an ordinary user.
"""

from __future__ import annotations

import subprocess

import pytest
from psycopg.errors import InsufficientPrivilege

from boreal.engines.postgres.packaged_extensions import repack_client
from compute_node.config import MASTER
from tests.support.prepared_postgres import prepared_postgres
from tests.support.waiting import TIMEOUT_S

SET_UP = """
    create role dba login in role rds_superuser; create role clerk login;
    grant create on schema public to dba, clerk;
    create extension pg_repack; create extension pg_hint_plan; create extension postgres_fdw;
    create extension amcheck;
    create extension hstore version '1.7'"""


@pytest.fixture(scope="module")
def postgres():
    with prepared_postgres() as server:
        with server.connect(user=MASTER) as master:
            master.execute(SET_UP)
        yield server


@pytest.fixture
def dba(postgres):
    with postgres.connect(user="dba") as session:
        yield session


@pytest.fixture
def clerk(postgres):
    with postgres.connect(user="clerk") as session:
        yield session


@pytest.mark.parametrize(
    "statement",
    [
        "select from repack.tables",
        "insert into hint_plan.hints (query_id, application_name, hints) values (1, '', '')",
        "create server elsewhere foreign data wrapper postgres_fdw",
        "select bt_index_check('pg_class_oid_index')",
        "create extension ltree; drop extension ltree",
        "alter extension hstore update",
        "drop extension hstore, amcheck",
    ],
)
def test_another_member_may_and_an_ordinary_user_may_not(dba, clerk, statement):
    with pytest.raises(InsufficientPrivilege):
        clerk.execute(statement)
    with dba.transaction(force_rollback=True):
        dba.execute(statement)
        owners = "select distinct extowner::regrole::text from pg_extension where oid > 16383"
        assert dba.execute(owners).fetchall() == [(MASTER,)]


def test_no_member_drops_an_extension_of_the_superuser(dba):
    with pytest.raises(InsufficientPrivilege):
        dba.execute("drop extension plpgsql cascade")


def test_another_member_repacks_a_table(postgres, dba):
    dba.execute("create table bloated (id int primary key); insert into bloated values (1)")
    state = "select pg_relation_filenode('bloated'), id from bloated"
    ((file, _),) = dba.execute(state)
    login = f"--host={postgres.socket_directory}", "--username=dba", "--dbname=postgres"
    subprocess.run(
        [repack_client(), *login, "--no-superuser-check", "--table=bloated"],
        env=postgres.engine.environment({"LD_LIBRARY_PATH": str(postgres.engine.home / "lib")}),
        check=True,
        timeout=TIMEOUT_S,
    )
    ((new_file, key),) = dba.execute(state)
    assert (new_file != file, key) == (True, 1)


def test_a_change_during_a_repack_is_logged_with_the_rights_of_who_repacks(dba, clerk):
    dba.execute("create table busy (id int primary key); grant insert on busy to clerk")
    steps = "relid, create_pktype, create_log, create_trigger"
    ((table, *statements),) = dba.execute(
        f"select {steps} from repack.tables where relid = 'busy'::regclass"
    )
    dba.execute(";".join(statements))
    dba.execute(f"alter table repack.log_{table} add who name default current_user")
    clerk.execute("insert into busy values (1)")
    assert dba.execute(f"select who from repack.log_{table}").fetchall() == [("dba",)]
    assert clerk.execute("select current_user").fetchall() == [("clerk",)]
