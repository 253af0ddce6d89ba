"""Goal: the proxy pins the statements that AWS pins, and its parsers take any bytes.

Method: tables of statements; Hypothesis for arbitrary input, which may only be rejected.
"""

from __future__ import annotations

from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from boreal.engines.mysql import lexer
from db_proxy.errors import Rejection
from db_proxy.mysql import login as mysql_login
from db_proxy.mysql import pinning as mysql
from db_proxy.mysql import wire as mysql_wire
from db_proxy.postgres import passwords
from db_proxy.postgres import pinning as postgres
from tests.support.sql_examples import MYSQL_EXAMPLES, POSTGRES_EXAMPLES

_PIECES = [
    *(
        b"'",
        b'"',
        b"`",
        b"\\",
        b"$$",
        b"$a$",
        b"/*",
        b"*/",
        b"/*!",
        b"--",
        b"#",
        b"\n",
        b";",
        b"e'",
    ),
    *(b" ", b"set ", b"@", b"=", b",", b"x", b"\xff", b"\0", b"execute ", b"use ", b"kill ", b"1"),
]
_TEXTS = st.lists(st.sampled_from(_PIECES), max_size=30).map(b"".join)


@pytest.mark.parametrize(
    "sql",
    [
        *("SET a = 1", "select 1;reset all", "/* /* */ */ set a = 1", "-- '\nLISTEN x", "load 'x'"),
        *("set local.tenant = 1", "discard all", "declare c cursor with hold for select 1"),
        *("select '\\'; set a = 1", "select e'\\''; set a = 1", "select $a$'$a$; set a = 1"),
        *('select "\'", a$b$; set a = 1', "select pg_catalog.nextval ('s')", "select lastval()"),
        *("select set_config('a', 'b', false)", "select pg_try_advisory_lock_shared(1)"),
        *(
            "create global temporary table t ()",
            "select 1 into temp t",
            "create table pg_temp.t ()",
        ),
        *("create or replace temp view v as select 1", "prepare transactions as select 1"),
    ],
)
def test_postgresql_is_pinned_by(sql):
    assert postgres.effect_of(sql.encode()).pin


@pytest.mark.parametrize(
    "sql",
    [
        *("update t set a = 1", "set local a = 1", "SET TRANSACTION READ ONLY", "select '; set a'"),
        *(
            "set constraints all deferred",
            "do $$ begin ; set a = 1; end $$",
        ),
        *(
            "select pg_advisory_xact_lock(1)",
            "prepare transaction 'x'",
            "insert into temp values (1)",
        ),
        *("select 1 /* ; set a = 1 */", "grant execute on function f to x", "select temp from t"),
        "create trigger t after insert on x execute function f()",
    ],
)
def test_postgresql_is_not_pinned_by(sql):
    assert not postgres.effect_of(sql.encode()).pin


def test_postgresqls_statements_name_prepared_ones():
    sql = b'deallocate prepare A; explain analyze execute "B""c"(1); create table t as execute d'
    assert postgres.effect_of(sql).names == (b"a", b'B"c', b"d")


@pytest.mark.parametrize(
    "sql",
    [
        *("set @a = 1", "select@a:=1", "select 1 into @a", "SET foreign_key_checks = 0"),
        *("set sql_mode = concat(@@sql_mode, f())", "set names utf8; select 1", "set role r"),
        *("set transaction read only", "set @@transaction_read_only = 1", "lock tables t read"),
        *("select get_lock('a', 1)", "create temporary table t (n int)", "/*!40101 select 1 */"),
        *("prepare s from 'select 1'", "select 1; use d", "drop schema d", "xa start 'x'"),
        *("select sql_calc_found_rows 1", "select last_insert_id(5)", "# '\nset @a = 1"),
    ],
)
def test_mysql_is_pinned_by(sql):
    assert mysql.effect_of(sql.encode()).pin


@pytest.mark.parametrize(
    ("sql", "variables"),
    [
        ("SET NAMES 'utf8mb4' COLLATE utf8mb4_bin;", {"names"}),
        ("set autocommit=0, @@session.time_zone = '+1:00,x'", {"autocommit", "time_zone"}),
        ("/* x */ SET character_set_results = NULL", {"character_set_results"}),
        ("SET SESSION TRANSACTION ISOLATION LEVEL READ COMMITTED", {"transaction_isolation"}),
        ("update t set a = 'x@y \\'; set @a' where @@version", set()),
        ("select * from t lock in share mode", set()),
    ],
)
def test_mysql_is_not_pinned_by(sql, variables):
    effect = mysql.effect_of(sql.encode())
    assert (effect.pin, {each.decode() for each in effect.variables}) == ("", variables)


def test_the_pinning_filter_exempts_constant_values_only():
    for sql in (b"set @a = 1, foreign_key_checks = off", b"insert into t values (@a)"):
        assert not mysql.effect_of(sql, any_variable=True).pin
    for sql in (
        *(b"set role r", b"set @a = now()", b"set @a = current_timestamp", b"set insert_id = 5"),
        *(b"select @a := 1", b"select 1 into @a", b"call p(@a)", b"set @sql_mode = @@sql_mode"),
    ):
        assert mysql.effect_of(sql, any_variable=True).pin, sql


@pytest.mark.parametrize("sql", POSTGRES_EXAMPLES)
def test_a_set_is_found_after_postgresqls(sql):
    assert postgres.effect_of(f"select {sql}; set a = 1".encode()).pin


@pytest.mark.parametrize(("mode", "sql"), MYSQL_EXAMPLES)
def test_a_variable_is_found_after_mysqls(mode, sql):
    sql_mode = getattr(lexer, mode) if mode else 0
    assert mysql.effect_of(f"select {sql}, @a := 1".encode(), sql_mode=sql_mode).pin


@given(_TEXTS)
def test_text_within_a_string_has_no_effect(text):
    postgres.effect_of(text), mysql.effect_of(text)
    doubled = text.replace(b"'", b"''")
    assert not postgres.effect_of(b"select '%b'" % doubled).pin
    assert postgres.effect_of(b"select '%b'; set a = 1" % doubled).pin
    escaped = doubled.replace(b"\\", b"\\\\")
    assert not mysql.effect_of(b"select '%b'" % escaped).pin
    assert mysql.effect_of(b"select '%b'; set a = 1" % escaped).pin


@given(st.binary(max_size=60))
def test_a_login_is_parsed_or_rejected(data):
    head = mysql_wire.LOGIN_HEAD.pack(mysql_wire.BASIC | mysql_wire.WITH_DATABASE, 0, 8)
    with suppress(Rejection):
        assert (
            mysql_login._parse_request(head + data, tls=False).key.user == data.partition(b"\0")[0]
        )
    with suppress(Rejection):
        assert passwords.ScramServer(b"n,,n=,r=" + data, "pw", b"salt", b"n").final(data) is None


@pytest.mark.parametrize(
    ("typed", "is_accepted"), [("I\u00adX", True), ("\u2168", True), ("ix", False)]
)
def test_scram_compares_normalized_passwords(typed, is_accepted):
    client = passwords.ScramClient(typed, b"ours")
    server = passwords.ScramServer(client.first, "IX", b"salt", b"theirs")
    assert (server.final(client.final(server.first)) == client.server_final) == is_accepted
