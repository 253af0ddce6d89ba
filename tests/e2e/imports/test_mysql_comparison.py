"""Goal: what a replay of MySQL's binlog gets wrong is found, and the import ends with equal rows.

Method: a source outside UTC gets DDL that numbers rows, writes from sessions in several zones and
changes that bypass the binlog. The tables are then compared by CHECKSUM TABLE and by their text.
"""

from __future__ import annotations

import subprocess

import pytest

from boreal_cli.summary import Terminal
from data_import.destination import Destination
from data_import.mysql.live import LiveMysql
from tests.e2e.imports.mysql_source import (
    SHOP,
    await_caught_up,
    binaries_of,
    contents,
    imported,
    status_of,
    url_of,
    writing,
)
from tests.e2e.mysql.cluster import rows
from tests.support.command import BOREAL
from tests.support.mysql_server import stock_mysql
from tests.support.waiting import until

SCHEMA = (
    "create database shop",
    "use shop",
    "create table orders (id int auto_increment primary key, n int)",
    "create table prices (id int primary key, n int)",
    "insert into prices values (1, 1)",
    "create table early (name text)",
    "create trigger loud before insert on early for each row set new.name = concat(new.name, '!')",
    "create table late (name text)",
    "create table meetings (id int primary key, at datetime)",
    "insert into meetings values (1, '2026-01-02 00:30'), (2, '2026-07-02 00:30')",
    """create table visits (id serial, `ät` timestamp null, day date as (date(`ät`)) stored,
        label text as (concat(`ät`, ''')`ät`')) stored, check (hour(`ät`) < 3))""",
    "insert into visits (`ät`) values ('2026-03-02 00:30'), ('2026-10-25 01:30:00+00:00'), (null)",
    "create event nightly on schedule every 1 day starts '2037-01-01' disable do do 1",
    "set time_zone = '+09:00'",
    "insert into visits (`ät`) values ('2026-03-02 01:00')",
    """create table documents (j json)
        with recursive n (i) as (select 1 union all select i + 1 from n where i < 500)
        select json_object('é"', json_array(rand(1) * pow(10, i % 50 - 25), null, true, '😀', -i))
        as j from n""",
    """insert into documents values (null), (cast(1.50 as json)), (json_array(1.50, 0.0, -0e0,
        1000000000000000.0, 123456789012345678901234567890, json_object(), curdate()))""",
)
QUESTIONS = (
    "select cast(j as binary) from shop.documents order by 1",
    "select at, unix_timestamp(at) from shop.meetings",
    "select event_name, unix_timestamp(starts) from information_schema.events order by 1",
    "select trigger_name from information_schema.triggers where trigger_schema = 'shop'",
)


def number_in_another_order(source, cluster, table):
    """ann is inserted before bob and committed after, so a replica numbers them the other way."""
    with source.connect("shop") as first:
        rows(first, "begin")
        rows(first, f"insert into {table} values ('ann')")
        source.run(f"insert into shop.{table} values ('bob')")
        await_caught_up(source, cluster)
        rows(first, "commit")
    source.run(
        f"alter table shop.{table} add id int auto_increment primary key, add unique (name(9))",
        f"delete from shop.{table} where name like 'ann%'",
    )


@pytest.fixture
def finish(fleet, name, capsys):
    """Cut over; returns the output."""

    def cut_over(source, url):
        source.run("set global super_read_only = on")
        job = Destination(place=fleet.config, name=name).job(Terminal())
        LiveMysql(url, fleet.config).finish(job, 60)
        return capsys.readouterr().out

    return cut_over


@pytest.mark.expects("restart")
@pytest.mark.long
def test_tables_that_come_to_differ_are_copied_again(fleet, name, finish):
    settings = {"gtid_mode": "ON", "enforce_gtid_consistency": "ON"}
    with stock_mysql(settings, environment={"TZ": "Europe/Berlin"}) as source:
        url = url_of(source)
        source.run(*SCHEMA)
        fleet.boreal("import", name, f"--from={url}", "--yes")
        cluster = imported(fleet, name)
        source.run(
            "alter table shop.meetings modify at timestamp",
            "create event shop.later on schedule at '2037-07-01' disable do do 1",
        )
        source.run("set sql_log_bin = 0", "update shop.prices set n = 2")
        number_in_another_order(source, cluster, "early")
        source.run("insert into shop.early (name) values ('ann')")
        until(lambda: "--verify" in str(status_of(fleet, name)["problems"]), "the duplicate key")

        with writing(source):
            said = fleet.boreal("import", name, "--verify")
        assert copied_again(said) == {"shop.early", "shop.prices"}

        number_in_another_order(source, cluster, "late")
        source.run(
            *("set time_zone = '+02:00'", "begin", "insert into shop.orders (n) values (1)"),
            *("insert into shop.visits (`ät`) values ('2026-03-02 02:30')", "commit"),
        )
        await_caught_up(source, cluster)
        source.run("set sql_log_bin = 0", "update shop.prices set n = 3")
        said = finish(source, url)
        assert copied_again(said) == {"shop.late", "shop.visits", "shop.prices"}

        assert cluster.run("select name, id from shop.late") == [("bob", 2)]
        expected = contents(source.connect(), "shop", without={"documents"})
        assert contents(cluster.connect(), "shop", without={"documents"}) == expected
        for question in QUESTIONS:
            assert cluster.run(question) == source.run(question)


@pytest.mark.long
@pytest.mark.expects("restart")
def test_the_cutover_recovers_from_a_killed_verify_and_a_row_conflict(fleet, name, finish):
    with stock_mysql(engine=binaries_of("8.0"), environment={"TZ": "JST-9"}) as source:
        url = url_of(source)
        source.run(*SHOP, "drop event tick", "create table late (name text)")
        fleet.boreal("import", name, f"--from={url}", "--yes")
        cluster = imported(fleet, name)
        source.run("flush binary logs", "set sql_log_bin = 0", "update shop.orders set n = 9")
        command = [BOREAL, "import", f"--data-dir={fleet.directory}", name, "--verify"]
        with cluster.connect() as blocker, subprocess.Popen(command) as verifying:
            try:
                rows(blocker, "begin")
                rows(blocker, "select * from shop.orders")
                waiting = "select 1 from information_schema.processlist where info like 'DROP TRI%'"
                until(lambda: cluster.run(waiting), "the copy to begin")
                assert "is running" in fleet.boreal("import", name, "--finish", check=False)
            finally:
                verifying.kill()
        cluster.boreal("kill", cluster.writer_name())
        number_in_another_order(source, cluster, "late")
        source.run("insert into shop.late (name) values ('ann')")

        said = finish(source, url)

        assert copied_again(said) == {"shop.late", "shop.orders"}
        assert contents(cluster.connect(), "shop") == contents(source.connect(), "shop")
        for question in (QUESTIONS[-1], "select @@system_time_zone"):
            assert cluster.run(question) == source.run(question)


def copied_again(output):
    return {
        line.partition(" differed")[0].split()[-1]
        for line in output.splitlines()
        if " differed" in line
    }
