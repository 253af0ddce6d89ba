"""Goal: a running MySQL moves in with every row, counter and account, and gains no rights.

Method: `boreal import` from a stock server under load, with both sides restarted while the binlog
is followed; then the tables' checksums are compared.
"""

from __future__ import annotations

import json
import signal
import subprocess
from concurrent.futures import ThreadPoolExecutor

import pymysql
import pytest

from boreal.errors import NotNow
from boreal_cli.imports.mysql.address import parse
from boreal_cli.imports.mysql.snapshot import Snapshot
from tests.e2e.imports.mysql_source import (
    SHOP,
    await_caught_up,
    contents,
    imported,
    status_of,
    url_of,
    writing,
)
from tests.e2e.mysql.cluster import MysqlCluster, rows
from tests.support.mysql_server import stock_mysql
from tests.support.waiting import until

pytestmark = pytest.mark.imports

GTIDS = {"gtid_mode": "ON", "enforce_gtid_consistency": "ON"}


def findings(fleet, name, url, severity):
    output = fleet.boreal("import", name, f"--from={url}", "--check", "--json", check=False)
    result, _ = json.JSONDecoder().raw_decode(output[output.index("{\n") :])
    chosen = [each for each in result["findings"] if each["severity"] == severity]
    return {item for each in chosen for item in each["objects"] or [each["text"].split()[0]]}


def assert_no_channel(cluster):
    assert cluster.run("show replica status") == []
    assert cluster.run("select * from mysql.slave_master_info where user_password != ''") == []
    assert cluster.run("select user from mysql.user where user = 'boreal_import'") == []


def test_the_check_names_what_cannot_be_imported(fleet, name):
    with stock_mysql({"binlog_format": "MIXED", "binlog_ignore_db": "x"}) as source:
        url = url_of(source)
        source.run(
            "create database d",
            "use d",
            "create table fine (id int primary key)",
            "create table isam (id int) engine = MyISAM",
            "create table small (id int) row_format = compressed",
            "create tablespace shared",
            "create table apart (id int) tablespace shared",
            "create user boreal, ''@'%', rdsadmin",
        )
        assert findings(fleet, name, url, "refused") == {
            *("binlog_format", "binlog-do-db"),
            *("d.isam (MyISAM)", "d.small", "d/apart"),
        }
        left = {"boreal@%", "@%", "rdsadmin@%", "root@localhost"}
        assert findings(fleet, name, url, "left behind") == left
        source.run("revoke trigger, reload on *.* from mover")
        assert findings(fleet, name, url, "refused") == {"TRIGGER", "RELOAD or LOCK TABLES"}
        denied = fleet.boreal("import", name, f"--from={url.replace('pw', 'no')}", check=False)
        assert "Access denied" in denied
        assert "s3cret" not in denied
    assert not fleet.catalog(lambda catalog: catalog.find(name))


def test_a_snapshot_holds_no_lock_and_notices_a_swap_of_tables():
    with stock_mysql() as source:
        address = parse(url_of(source) + "?ssl-mode=REQUIRED")
        source.run("create database d", "create table d.a (id int)", "create table d.b (id int)")
        with address.connect() as session:
            snapshot = Snapshot(address, session)
            source.run("set lock_wait_timeout = 5", "insert into d.a values (1)")
            snapshot.check_definitions()
            source.run("rename table d.a to d.c, d.b to d.a, d.c to d.b")
            with pytest.raises(NotNow, match="altered or renamed"):
                snapshot.check_definitions()


def test_a_managed_server_without_gtids_moves_in(fleet, name):
    with stock_mysql() as source:
        url = url_of(source, lock="LOCK TABLES")
        source.run(*SHOP)
        with writing(source):
            fleet.boreal("import", name, f"--from={url}", "--yes")
            cluster = imported(fleet, name)
            await_caught_up(source, cluster)
            cluster.boreal("kill", cluster.writer_name())
            await_caught_up(source, cluster)
        source.stop(signal.SIGKILL)
        source.start()
        source.run(
            "use shop",
            "alter table orders add column later int",
            "update no_key set f = 2 where f > 1",
            "create user late identified by 'late-pw'",
            "alter user root@localhost password expire never",
            "create event shop.added on schedule every 1 day starts '2037-01-01' do do 1",
            *("begin", "insert into orders (n) values (0)", "rollback"),
        )
        assert "accepts writes" in fleet.boreal("import", name, "--finish", "--wait=1", check=False)
        assert status_of(fleet, name)["problems"] == []
        with (
            cluster.connect(user="app", password="app-pw", database="shop") as app,
            pytest.raises(pymysql.MySQLError, match="read-only"),
        ):
            rows(app, "insert into orders (n) values (-5)")
        ((ours,),) = cluster.run("select @@server_uuid")
        our_ticks = f"select count(*) from shop.ticks where origin = '{ours}'"
        assert cluster.run(our_ticks) == [(0,)]

        source.run("set global super_read_only = on")
        fleet.boreal("import", name, "--finish")

        expected = contents(source.connect(), "shop", without={"ticks"})
        assert contents(cluster.connect(), "shop", without={"ticks"}) == expected
        for question in (
            """select event_name, status, definer, sql_mode, time_zone, starts
            from information_schema.events order by 1""",
            "select twice, shop.label() from shop.a_double",
        ):
            assert cluster.run(question) == source.run(question)
    until(lambda: cluster.run(our_ticks) != [(0,)], "the event to run here")
    assert_no_channel(cluster)
    cluster.connect(user="late", password="late-pw", database=None).close()
    with cluster.connect(user="app", password="app-pw", database="shop") as app:
        rows(app, "insert into orders (n) values (-5)")
        assert rows(app, "select count(*) from audit where n = -5") == [(1,)]
    with cluster.connect(user="owner", password="owner-pw") as owner:
        rows(owner, "create table shop.mine (id int)")
        for statement in (
            "set global sync_binlog = 0",
            "delete from mysql.user",
            "call mysql.boreal_import_start('127.0.0.1', 1, '', '', 0, '', 4, null)",
        ):
            with pytest.raises(pymysql.MySQLError, match=r"denied|only the master user"):
                rows(owner, statement)
    logs = [path.read_bytes() for path in cluster.directory.rglob("*.log")]
    assert logs
    assert not any(b"s3cret" in each for each in logs)


@pytest.mark.long
@pytest.mark.parametrize("settings", [{}, GTIDS], ids=["positions", "gtids"])
def test_only_the_writer_follows_and_a_failover_loses_nothing(fleet, name, settings):
    with stock_mysql(settings) as source:
        url = url_of(source)
        source.run(*SHOP, "drop event tick")
        with writing(source):
            fleet.boreal("import", name, f"--from={url}", "--yes")
            cluster = imported(fleet, name)
            cluster.boreal("add-reader")
            await_caught_up(source, cluster)
            cluster.await_replay()
            with (
                cluster.connect(cluster.reader_dsn) as reader,
                pytest.raises(pymysql.MySQLError, match="only the writer"),
            ):
                rows(reader, "call mysql.boreal_import_stop()")
            dumps = "select count(*) from information_schema.processlist where user = 'mover'"
            assert source.run(dumps) == [(1,)]
            cluster.boreal("kill", cluster.writer_name())
            await_caught_up(source, cluster)
            with MysqlCluster(fleet.directory).another(
                "clone", f"{name}-clone", f"--from={name}"
            ) as clone:
                until(lambda: not clone.run("select * from mysql.boreal_import"), "its removal")
                assert_no_channel(clone)
        source.run("set global super_read_only = on")
        fleet.boreal("import", name, "--finish")
        expected = contents(source.connect(), "shop")
    assert contents(cluster.connect(), "shop") == expected
    cluster.await_replay()
    on_reader = contents(cluster.connect(cluster.reader_dsn), "shop")
    assert on_reader == expected


@pytest.mark.long
@pytest.mark.parametrize(
    ("statement", "reason"),
    [
        ("create definer = boreal_admin@localhost procedure shop.p() do 1", "SYSTEM_USER"),
        ("create table shop.small (id int) row_format = compressed", "does not support"),
        ("grant super on *.* to app", "Access denied"),
    ],
    ids=["definer", "compressed", "super"],
)
def test_a_change_that_the_master_user_could_not_make_stops_the_import(
    fleet, name, statement, reason
):
    with stock_mysql(GTIDS) as source:
        url = url_of(source)
        source.run(*SHOP)
        fleet.boreal("import", name, f"--from={url}", "--yes")
        source.run(statement, "set global super_read_only = on")
        assert reason in fleet.boreal("import", name, "--finish", check=False)
        assert reason in status_of(fleet, name)["problems"][0]
        fleet.boreal("import", name, "--abort", "--yes")
        sessions = "select id from information_schema.processlist where user = 'mover'"
        until(lambda: not source.run(sessions), "the source to be left alone")
    assert not fleet.catalog(lambda catalog: catalog.find(name))


@pytest.mark.long
def test_an_interrupted_copy_starts_over_and_later_grants_arrive(fleet, name):
    with stock_mysql() as source, ThreadPoolExecutor(1) as pool:
        url = url_of(source)
        source.run(*SHOP, "drop event tick", "create table wide (id serial, x text)")
        source.run(
            "insert into shop.wide (x) select repeat('x', 400) from shop.numbers a, shop.numbers b "
            "where b.id < 100"
        )
        importing = pool.submit(fleet.boreal, "import", name, f"--from={url}", "--yes")
        reading = (
            "select id from information_schema.processlist where info like 'SELECT CONCAT%wide`'"
        )
        until(lambda: source.run(reading) != [], "the copy of the rows")
        source.stop(signal.SIGKILL)
        source.start()
        assert "starting over" in importing.result()
        cluster = imported(fleet, name)
        cluster.boreal("kill", cluster.writer_name())  # before any change was applied
        source.run(
            "create user late",
            "grant all on shop.* to late",
            "grant delete on shop.orders to app",
            "grant reading to late",
            "set default role all to late",
            "flush privileges",
            "drop user app",
            "create user boreal identified by 'not the master password'",
            "alter user boreal account lock",
            "set global super_read_only = on",
        )
        fleet.boreal("import", name, "--finish")
        assert contents(cluster.connect(), "shop") == contents(source.connect(), "shop")
    assert cluster.run("select user from mysql.user where user in ('app', 'late')") == [("late",)]
    assert cluster.run("select db from mysql.db where user = 'late'") == [("shop",)]


@pytest.mark.long
def test_a_dump_of_the_whole_server_loads_without_its_accounts(fleet, name, tmp_path):
    dump = tmp_path / "all.sql"
    with stock_mysql(GTIDS) as source:
        source.run(*SHOP, "drop event tick")
        command = (
            *(source.engine.tool("mysqldump"), "--no-defaults", f"--socket={source.socket}"),
            *("--user=root", "--all-databases", "--routines", "--events", "--source-data"),
        )
        subprocess.run([*command, f"--result-file={dump}"], check=True)
        # The other tables have floating-point numbers, which mysqldump rounds.
        rounded = {"odd `%s; é", "numbers", "no_key"}
        expected = contents(source.connect(), "shop", without=rounded)
    assert "owner@%" in fleet.boreal("import", name, f"--from={dump}", "--yes")
    cluster = imported(fleet, name)
    assert contents(cluster.connect(), "shop", without=rounded) == expected
    assert cluster.run("select twice, shop.label() from shop.a_double") == [(6, "a;b")]
    assert cluster.run("select user from mysql.user where user in ('root', 'owner')") == []
