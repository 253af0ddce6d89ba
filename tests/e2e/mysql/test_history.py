"""Goal: backtracks, clones, snapshots and restores of MySQL have exactly the state asked for.

Method: rows, tables and accounts are changed between known times and LSNs, and read back after each
command. GTID sets show that two histories never give one GTID to different transactions.
"""

from __future__ import annotations

import json
import re
import threading
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime
from itertools import count

import pymysql
import pytest

from boreal.types import format_lsn, parse_lsn
from tests.e2e.mysql.cluster import rows
from tests.e2e.roles import settled
from tests.support.waiting import until

ORDERS = "select id from orders order by id"


def now():
    return datetime.now(UTC).isoformat()


def new_orders(cluster):
    cluster.run(
        "drop table if exists orders",
        "create table orders (id int primary key)",
        "insert into orders values (1), (2)",
    )


def order(cluster):
    """Insert a row; return the GTID set of that transaction."""
    before = cluster.gtids()
    cluster.run("insert into orders select count(*) + 1 from orders")
    return cluster.query_hidden(f"select gtid_subtract(@@global.gtid_executed, '{before}')")[0][0]


def has(cluster, gtids):
    return cluster.query_hidden(f"select gtid_subset('{gtids}', @@global.gtid_executed)") == [(1,)]


def backtrack(cluster, moment):
    """Return the time that undoes it."""
    return re.search(r"--to '(.*)'", cluster.boreal("backtrack", f"--to={moment}"))[1]


def test_a_backtrack_to_an_lsn_is_undone_with_its_passwords(cluster):
    new_orders(cluster)
    cluster.run("create user jane identified by 'first'", "grant select on boreal.* to jane")
    lsn = cluster.status()["volume"]["vdl"]
    cluster.run("alter user jane identified by 'second'")
    later = order(cluster)

    def orders_with(password):
        with cluster.connect(user="jane", password=password) as session:
            return rows(session, ORDERS)

    undo = backtrack(cluster, lsn)
    assert orders_with("first") == [(1,), (2,)]
    with pytest.raises(pymysql.OperationalError, match="Access denied"):
        orders_with("second")
    abandoned = order(cluster)
    assert not has(cluster, later)
    backtrack(cluster, undo)
    assert orders_with("second") == [(1,), (2,), (3,)]
    order(cluster)
    assert has(cluster, later)
    assert not has(cluster, abandoned)
    cluster.run("drop user jane")


@pytest.mark.parametrize(
    "mistake",
    [
        "drop database boreal",
        pytest.param("alter table orders add note int, algorithm = copy", marks=pytest.mark.long),
        pytest.param("rename table orders to other", marks=pytest.mark.long),
    ],
)
def test_a_time_just_before_a_statement_has_nothing_of_it(cluster, mistake):
    """Such a state ends just before the next commit, so the statement has begun in it."""
    new_orders(cluster)
    moment, gtids = now(), cluster.gtids()
    cluster.run(mistake)
    backtrack(cluster, moment)
    assert cluster.gtids() == gtids
    order(cluster)
    assert cluster.query("select * from orders") == [(1,), (2,), (3,)]


def test_tables_with_special_names_are_readable_after_half_a_rename(cluster):
    """Stock MySQL reports their tablespaces as missing, until its next start."""
    tables = [f"`my-app`.t{number}" for number in range(8)]
    cluster.run("create database `my-app`", *(f"create table {each} select 1" for each in tables))
    before = parse_lsn(cluster.status()["volume"]["vdl"])
    cluster.run("rename table " + ", ".join(f"{each} to {each}_new" for each in tables))
    after = parse_lsn(cluster.status()["volume"]["vdl"])
    backtrack(cluster, format_lsn((before + after) // 2))
    assert cluster.query(f"select count(*) from {', '.join(tables)}") == [(1,)]
    cluster.run("drop database `my-app`")


@pytest.mark.long
def test_readers_go_back_too_and_can_take_over(cluster):
    cluster.boreal("add-reader")
    new_orders(cluster)
    moment = now()
    cluster.run("delete from orders")
    cluster.await_replay()
    backtrack(cluster, moment)
    settled(cluster)
    assert cluster.query(ORDERS, cluster.reader_dsn) == [(1,), (2,)]
    order(cluster)
    cluster.await_replay()
    assert cluster.query(ORDERS, cluster.reader_dsn) == [(1,), (2,), (3,)]
    cluster.boreal("failover")
    order(cluster)
    assert len(cluster.query(ORDERS)) == 4
    settled(cluster)
    if cluster.writer_name() != "db-1":
        cluster.boreal("failover")
    cluster.boreal("remove-reader", "db-2")


def test_a_clone_and_its_source_go_separate_ways(cluster):
    new_orders(cluster)
    with cluster.connect() as session:
        rows(session, "begin")
        rows(session, "insert into orders values (100)")
        with cluster.another("clone", "dev") as dev:
            rows(session, "commit")
            assert dev.gtids() != cluster.gtids()
            assert has(cluster, dev.gtids())
            theirs, ours = order(dev), order(cluster)
            assert not has(cluster, theirs)
            assert not has(dev, ours)
            assert len(dev.query(ORDERS)) == 3
            assert dev.query("select id from orders where id = 100") == []
    assert cluster.query(ORDERS) == [(1,), (2,), (4,), (100,)]


def test_a_new_server_survives_a_cascade_into_indexed_virtual_columns(cluster):
    """Stock MySQL 8.4.2 crashes here."""
    reference = "id int, n int, foreign key (id) references parent (id) on delete cascade"
    cluster.run(
        "create table parent (id int primary key) select 1 as id",
        f"create table by_column ({reference}, v int as (n + 1), key (v))",
        f"create table by_expression ({reference}, key ((n + 1)))",
        "insert into by_column (id, n) values (1, 1)",
        "insert into by_expression values (1, 1)",
    )
    with cluster.another("clone", "unopened") as clone:
        left = "select id from by_column union select id from by_expression"
        assert clone.run("delete from parent", left) == []
    cluster.run("drop table by_column, by_expression, parent")


@pytest.mark.long
def test_a_snapshot_and_a_time_are_restored(cluster):
    new_orders(cluster)
    cluster.boreal("snapshot", "monday")
    order(cluster)
    moment = now()
    cluster.run("truncate orders")
    with cluster.another("restore", "earlier", f"--to={moment}") as earlier:
        assert earlier.query(ORDERS) == [(1,), (2,), (3,)]
    with cluster.another("restore", "again", "--snapshot=monday") as again:
        cluster.boreal("drop", "monday", "--yes")
        again.boreal("restart", "db-1")
        order(again)
        assert again.query(ORDERS) == [(1,), (2,), (3,)]
    assert cluster.query(ORDERS) == []


@pytest.mark.long
def test_the_oldest_state_is_a_new_database(cluster):
    with cluster.another("create", "young", "--engine=mysql") as young:
        new_orders(young)
        oldest = json.loads(young.boreal("history", "--json"))
        with young.another(
            "restore", "first", "--from=young", f"--to={oldest['oldest_lsn']}"
        ) as first:
            assert first.query("show tables") == []
            new_orders(first)


def change_schema(cluster, stop, rounds):
    """DDL that keeps the table `moving` at 2,000 rows whenever it ends."""
    with cluster.connect() as session:
        for number in count():
            for statement in (
                "alter table moving add index by_text (text), algorithm = inplace",
                "alter table moving drop index by_text, algorithm = copy",
                "create database side",
                "create table side.copy like moving",
                "insert into side.copy select * from moving",
                "rename table moving to side.former, side.copy to moving",
                "drop database side",
            ):
                rows(session, statement)
            rounds.append(number)
            if stop.is_set():
                return


@pytest.mark.parametrize("states", [1, pytest.param(3, marks=pytest.mark.long)])
def test_a_state_amid_ddl_is_consistent(cluster, states):
    cluster.run(
        "drop table if exists moving",
        "create table moving (id int primary key, text varchar(64))",
        "set cte_max_recursion_depth = 2000",
        "insert into moving with recursive n (id) as (select 1 union all select id + 1 from n "
        "where id < 2000) select id, sha2(id, 256) from n",
    )
    checksum = cluster.query("checksum table moving")
    stop, rounds, names = threading.Event(), [], [f"amid-{number}" for number in range(states)]
    with ThreadPoolExecutor(1) as threads:
        changing = threads.submit(change_schema, cluster, stop, rounds)
        try:
            until(lambda: rounds or changing.done(), "a round of DDL")
            for name in names:
                cluster.boreal("snapshot", name)
        finally:
            stop.set()
        changing.result()
    for name in names:
        with cluster.another("clone", "dev", f"--from={name}") as dev:
            assert dev.query("checksum table moving") == checksum
            assert dev.query("check table moving")[-1][-1] == "OK"
            dev.run(
                "drop database if exists side",
                "create database side",
                "create table side.copy like moving",
                "alter table moving algorithm = copy, force",
            )
            if name == "amid-2":
                dev.boreal("verify")
        cluster.boreal("drop", name, "--yes")
