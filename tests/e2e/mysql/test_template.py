"""Goal: a test's MySQL database equals the template, or the preparation fails and says why."""

from contextlib import closing

import pymysql
import pytest

from boreal.errors import BadUsage
from boreal.testing.mysql import MysqlTemplate
from boreal.testing.template import TEMPLATE
from boreal.urls import with_database
from tests.e2e.mysql.cluster import connect, rows
from tests.support.waiting import until

SCHEMA = (
    "set sql_mode = 'NO_AUTO_VALUE_ON_ZERO'",
    (
        "create table users (id int auto_increment primary key, name varchar(9) default '100%😀',"
        " hidden int invisible default 7, twice int as (hidden * 2) stored, sure enum('y', '?'),"
        " born date, seen timestamp default current_timestamp, check (hidden < 99))"
    ),
    "create table `a``order` (user int, foreign key (user) references users (id))",
    "create table audit (what text)",
    (
        "insert into users (id, hidden, born, seen) values (0, 1, '0000-00-00', '2020-01-01'),"
        " (9, 2, null, null)"
    ),
    "delete from users where id = 9",
    "create trigger z after insert on users for each row insert into audit values ('first')",
    "create trigger a after insert on users for each row insert into audit values ('second')",
    "set sql_mode = 'ANSI'",
    "create function label(n int) returns text deterministic return 'no. ' || n",
    f'create procedure clear() begin delete from {TEMPLATE}."audit"; end',
    "set sql_mode = default",
    (
        "create table exact (a text default ('👍'), b float not null default 52.520008,"
        f" c enum('👍', '👎') default '👎', d text default ('{TEMPLATE}'))"
    ),
    "create function thumb() returns text deterministic return '👍'",
    "create view v2 as select label(id) label from users",
    "create view v1 as select label from v2, information_schema.engines where engine = 'InnoDB'",
)


@pytest.fixture
def template(cluster):
    with closing(MysqlTemplate(cluster.dsn)) as template:
        template.create()
        yield template
        template.drop(TEMPLATE)
        template.drop(f"{TEMPLATE}_trial")


def prepare(cluster, template, statements):
    with connect(with_database(cluster.dsn, TEMPLATE)) as session:
        for statement in statements:
            rows(session, statement)
    template.finish()


def test_a_copy_has_everything_and_is_independent(cluster, template):
    prepare(cluster, template, SCHEMA)
    before = template.lsn()
    template.copy("mine")
    assert template.lsn() > before
    with connect(with_database(cluster.dsn, "mine")) as session:
        (original, copy) = rows(session, f"checksum table {TEMPLATE}.users, users")
        assert original[1] == copy[1]
        rows(session, "insert into users () values ()")
        assert rows(session, "select id, name, hidden, twice from users") == [
            (0, "100%😀", 1, 2),
            (10, "100%😀", 7, 14),
        ]
        assert rows(session, "table audit") == [("first",), ("second",)]
        assert rows(session, "select * from v1 order by 1") == [("no. 0",), ("no. 10",)]
        rows(session, "insert into exact () values ()")
        assert rows(session, "select a, b * 1e0, c, d, thumb() from exact") == [
            ("👍", 52.5200080871582, "👎", TEMPLATE, "👍")
        ]
        with pytest.raises(pymysql.IntegrityError):
            rows(session, "insert into `a``order` values (5)")
        rows(session, "call clear()")
        assert rows(session, "table audit") == []
        assert rows(session, f"select id from {TEMPLATE}.users") == [(0,)]
        rows(session, "begin")
        rows(session, "table users")
        assert template.drop("mine")
    assert cluster.query("show databases like 'mine'") == []


def test_a_drop_ends_only_the_session_that_has_read_the_copy(cluster, template):
    prepare(cluster, template, ["create table t (n int)"])
    template.copy("mine")
    server = with_database(cluster.dsn, "")
    with connect(server) as unrelated, connect(server) as blocking:
        for session, database in ((unrelated, TEMPLATE), (blocking, "mine")):
            rows(session, "begin")
            rows(session, f"table {database}.t")
        assert template.drop("mine")
        rows(unrelated, "commit")
        with pytest.raises(pymysql.OperationalError):
            rows(blocking, "commit")


def test_a_copy_is_isolated_unless_something_in_it_affects_the_server(cluster, template):
    prepare(cluster, template, ["create table t (n int)", "create view v as table t"])
    template.copy("mine")
    with closing(MysqlTemplate(cluster.dsn)) as other:
        assert other.isolate("mine")
        with connect(with_database(cluster.dsn, "mine")):
            assert not other.isolate("mine")
        until(lambda: other.isolate("mine"))
        cluster.run("create event mine.e on schedule every 1 day do select 1")
        assert not other.isolate("mine")
    assert template.drop("mine")


def test_a_drop_does_not_wait_for_a_prepared_transaction(cluster, template, monkeypatch):
    monkeypatch.setattr("boreal.testing.mysql.DROP_WAIT_S", 1)
    prepare(cluster, template, ["create table t (n int)"])
    template.copy("mine")
    with connect(cluster.dsn) as session:
        for step in ("xa start 'x'", "insert mine.t values (1)", "xa end 'x'", "xa prepare 'x'"):
            rows(session, step)
    assert not template.isolate("mine")
    assert not template.drop("mine")
    cluster.run("xa rollback 'x'")
    assert template.drop("mine")


@pytest.mark.parametrize(
    ("statements", "reason"),
    [
        (["create event e on schedule every 1 day do select 1"], "the event e"),
        (["create table t (n int)", "create view v as table t", "drop table t"], "exist|invalid"),
    ],
)
def test_what_cannot_be_copied_is_refused(cluster, template, statements, reason):
    with pytest.raises(BadUsage, match=reason):
        prepare(cluster, template, statements)


def test_a_copy_has_the_templates_grants_and_options(cluster, template):
    statements = [
        "create table t (n int, secret int)",
        "create table gone (n int)",
        "create function f() returns int deterministic return 1",
        "create user narrow identified by 'narrow', wide",
        f"grant insert on {TEMPLATE}.* to narrow",
        "grant select (n) on t to narrow with grant option",
        "grant execute on function f to narrow",
        "grant select on gone to narrow",
        "drop table gone",
        "grant select on *.* to wide",
        f"revoke select on {TEMPLATE}.* from wide",
        "alter database collate latin1_bin",
        "alter database read only = 1",
    ]
    prepare(cluster, template, statements)
    template.copy("granted")

    def shown(database):
        grants = (
            x for user in ("narrow", "wide") for x in cluster.query(f"show grants for {user}")
        )
        lines = [*(x for (x,) in grants), cluster.query(f"show create database {database}")[0][1]]
        return {x.replace(database, "") for x in lines if f"`{database}`" in x and "gone" not in x}

    assert shown("granted") == shown(TEMPLATE)
    assert "REVOKE SELECT ON ``.* FROM `wide`@`%`" in shown("granted")
    assert template.drop("granted")
    cluster.run("drop user narrow, wide")
