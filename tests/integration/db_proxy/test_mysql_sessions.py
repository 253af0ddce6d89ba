"""Goal: no client of MySQL can tell that it shares its connection.

Method: two clients take turns, through a proxy and directly, and must get the same results. The
pool gives both the same connection whenever it is free.
"""

from __future__ import annotations

import random
from contextlib import contextmanager

import pymysql
import pytest

from boreal.names import HOST
from tests.integration.db_proxy.threaded_proxy import threaded_proxy
from tests.support.prepared_mysql import run
from tests.support.waiting import TIMEOUT_S, until

A, B = 0, 1
SCHEMA = (
    *("create database shop", "use shop", "create user shop identified by 'x'"),
    "grant all on shop.* to shop",
    "create table t (id int auto_increment primary key, n int unique, m int)",
    "create trigger quiet before insert on t for each row set new.m = 1",
    "create table audited (n int)",
    "create trigger audit after insert on audited for each row select new.n into @a",
    "create function takes_lock() returns int no sql return get_lock('l', 100)",
    "create function counts() returns int no sql return @a := coalesce(@a, 0) + 1",
    "create function last_id() returns int no sql return last_insert_id()",
    "create function moves() returns int no sql begin set time_zone = '+05:00'; return 1; end",
    "create procedure inserts() begin declare v int; set v = 1; insert t () values (); do 0; end",
    "create procedure fails() begin set time_zone = '+05:00'; signal sqlstate '45000'; end",
    "create procedure scratch() create temporary table s (n int)",
    "create procedure prepares() prepare p from 'select 1'",
    "create procedure executes() execute p",
    "create procedure saves() savepoint s",
    "create function appends() returns int no sql return length(@a := concat(@a, x'0063'))",
    "create function retypes() returns int no sql return length(@a := concat(@a))",
)
LAST_ID = "select last_insert_id()"


@pytest.fixture(scope="module")
def server(mysqld):
    with mysqld.connect() as master:
        run(master, *SCHEMA)
    return mysqld


def connect(port):
    login = {"user": "shop", "password": "x", "database": "shop", "ssl_disabled": True}
    return pymysql.connect(host=HOST, port=port, autocommit=True, read_timeout=TIMEOUT_S, **login)


@contextmanager
def global_variables(server, **values):
    with server.admin() as admin:
        for name, value in values.items():
            run(admin, f"set @{name} = @@global.{name}", f"set global {name} = {value!r}")
        try:
            yield
        finally:
            run(admin, *(f"set global {name} = @{name}" for name in values))


def result(client, sql):
    try:
        return run(client, sql)
    except pymysql.DatabaseError as error:
        assert client.open
        return error.args


@pytest.fixture
def compare(server):
    """Takes (client, SQL, ...). Returns the result of the last."""

    def play(port, proxy, turns):
        with connect(port) as a, connect(port) as b:
            run(a, "truncate t")
            found = [(x, result((a, b)[who], x)) for who, *statements in turns for x in statements]
            return found, proxy.pinned()

    def compare(*turns, pinned, **options):
        port = server.config.postgres_port
        with threaded_proxy("mysql", port, "shop", "x", **options) as proxy:
            direct, _ = play(port, proxy, turns)
            assert play(proxy.port, proxy, turns) == (direct, pinned)
        return direct[-1][1]

    return compare


@pytest.mark.parametrize(
    ("change", "question"),
    [
        ("insert into audited values (5)", "select @a"),
        ("select counts()", "select @a"),
        ("select takes_lock()", "select release_lock('l')"),
        ("call fails()", "select @@time_zone"),
        ("select moves()", "select @@time_zone"),
        ("set time_zone = default", "select @@time_zone"),
        ("call scratch()", "table s"),
        ("call prepares()", "call executes()"),
        ("set @a = 1 + 1", "select @a"),
    ],
)
def test_state_that_cannot_be_restored_stays_with_its_client(compare, change, question):
    compare((A, change), (B, question), (A, question), pinned=1, exclude_variable_sets=True)


@pytest.mark.parametrize(
    "change", ["insert into audited values (5)", "select counts()", "select retypes()"]
)
def test_a_stored_program_changes_a_variable_that_exists(compare, change):
    turns = (A, "set @a = 1", change), (B, "select @a"), (A, "select @a")
    compare(*turns, pinned=1, exclude_variable_sets=True)


@pytest.mark.parametrize("value", ["a", r"a\0b"])
def test_a_stored_program_changes_a_variable_after_a_zero_byte(compare, value):
    turns = (A, f"set @a = '{value}'", "select appends()"), (B, "select @a"), (A, "select @a")
    compare(*turns, pinned=1, exclude_variable_sets=True)


def test_a_zero_byte_in_a_variable_does_not_pin(compare):
    turns = (A, r"set @a = 'a\0b', @b = 1.5"), (B, "select @a"), (A, "select @a, @b", "select @a")
    compare(*turns, pinned=0, exclude_variable_sets=True)


def test_an_upsert_that_updates_leaves_the_last_insert_id(compare):
    inserts = ("insert t (id, n) values (7, 7), (99, 99)", "insert t () values ()")
    upsert = "insert t (n) values (7) on duplicate key update m = 2"
    assert compare((A, *inserts, upsert), (B, LAST_ID), (A, LAST_ID), pinned=0) == [(100,)]


def test_the_last_insert_id_after_random_statements(compare):
    chance = random.Random(1)
    statements = (
        *("insert t () values (), ()", "replace t (id) values (3)", "call inserts()"),
        *("insert t (n) values (1) on duplicate key update m = m + 1", "set time_zone = '+01:00'"),
        *("insert t (n) values (2), (2)", LAST_ID, "select last_id()", "select @@identity"),
    )
    compare(*((chance.choice((A, B)), chance.choice(statements)) for _ in range(150)), pinned=0)


@pytest.mark.parametrize("savepoint", ["savepoint s", "call saves()"])
def test_a_savepoint_begins_a_transaction(compare, savepoint):
    last = compare(
        (A, "set autocommit = 0", savepoint),
        (B, "set autocommit = 0", "table t", "commit"),
        (A, "insert t () values ()", "rollback to s", "commit", "select count(*) from t"),
        pinned=0,
    )
    assert last == [(0,)]


@pytest.mark.parametrize(
    "login",
    [
        "set autocommit=1, sql_mode = concat(@@sql_mode,',STRICT_TRANS_TABLES')",
        "set sql_mode=CONCAT(@@sql_mode,',STRICT_TRANS_TABLES'),NAMES utf8mb4",
        "SET @@SESSION.sql_mode = CONCAT(REPLACE(@@sql_mode, 'ANSI_QUOTES', ''), ',TRADITIONAL')",
    ],
    ids=["MariaDB Connector/J 2", "MariaDB Connector/J 3", "nested"],
)
def test_a_drivers_edit_of_the_sql_mode_follows_it(compare, login):
    mode, asked = "set sql_mode = 'ANSI_QUOTES,REAL_AS_FLOAT'", "select @@sql_mode"
    compare((A, mode, login), (B, login, asked), (A, asked), pinned=0)


def test_a_variable_keeps_the_character_set_of_its_assignment(compare):
    sets = ("set names latin1", "set @a = 'é'", "set names utf8mb4")
    compare((A, *sets), (B, "do 0"), (A, "select @a"), pinned=0, exclude_variable_sets=True)


def test_the_row_count_of_a_failed_statement(compare):
    assert compare((A, "begin", "nonsense", "select row_count()"), pinned=1) == [(-1,)]


@pytest.fixture
def client(server):
    with (
        threaded_proxy("mysql", server.config.postgres_port, "shop", "x") as proxy,
        connect(proxy.port) as client,
    ):
        run(client, "set time_zone = '+01:00'")
        yield client


def test_a_client_keeps_the_variables_of_its_login(server, client):
    values = {"sql_select_limit": 1, "collation_server": "latin1_bin", "long_query_time": 0.5}
    values |= {"sql_mode": "", "explicit_defaults_for_timestamp": 0, "max_join_size": 5000}
    values |= {"aurora_read_replica_read_committed": 1}
    asked = "select @@sql_big_selects, " + ", ".join(f"@@{name}" for name in values)
    former = run(client, asked)
    with global_variables(server, **values):
        connect(client.port).close()  # its other settings reset the connection
        assert run(client, asked) == former


@pytest.mark.parametrize("is_excluded", [False, True])
def test_auroras_variable_stays_with_its_client(compare, is_excluded):
    name = "aurora_read_replica_read_committed"
    turns = ((A, f"set session {name} = ON"), (B, f"select @@{name}"), (A, f"select @@{name}"))
    assert compare(*turns, pinned=int(not is_excluded), exclude_variable_sets=is_excluded) == [(1,)]


def test_a_client_is_disconnected_if_it_cannot_keep_a_variable(server, client):
    with connect(client.port), global_variables(server, sql_generate_invisible_primary_key=1):
        with connect(server.config.postgres_port) as direct:
            others = "user = 'shop' and id <> connection_id()"
            listing = f"select id from information_schema.processlist where {others}"
            for (thread,) in run(direct, listing):
                result(direct, f"kill {thread}")
            until(lambda: not run(direct, listing), "the end of the pool's connections")
        connect(client.port).close()
        with pytest.raises(pymysql.OperationalError, match=r"invisible_primary_key.*Connect again"):
            run(client, "do 0")


@pytest.mark.parametrize("sql", ["set @tenant = 7", "set wait_timeout = 777"])
def test_what_init_connect_sets_reaches_every_client(server, compare, sql):
    with global_variables(server, init_connect=sql):
        turns = (A, "set time_zone = '+01:00'"), (B, "select @tenant, @@wait_timeout")
        compare(*turns, pinned=1)


def test_a_large_variable_pins_no_other_client(compare):
    compare((A, f"set @a = '{'x' * 2000}'"), (B, "select @a"), pinned=0, exclude_variable_sets=True)
