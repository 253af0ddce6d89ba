"""Goal: a running MySQL moves in with every row, counter and account, and gains no rights.

Method: `boreal import` from a stock server under load, with both sides restarted while the binlog
is followed; then the tables' checksums are compared.
"""

from __future__ import annotations

import re
import signal
import subprocess
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

import pymysql
import pytest

from boreal.operations.reporter import Silent
from boreal.rpc.generated.compute_pb2 import ControlImportRequest
from data_import.destination import Destination
from data_import.mysql.agent import Agent
from data_import.mysql.live import LiveMysql
from tests.e2e.backups.helpers import await_restorable
from tests.e2e.imports.json_output import checked_json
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
from tests.support.live_directory import find
from tests.support.mysql_server import stock_mysql
from tests.support.waiting import until

PREPARE_XA = ("xa start 'x'", "xa end 'x'", "xa prepare 'x'")
GTIDS = {"gtid_mode": "ON", "enforce_gtid_consistency": "ON"}


def findings(fleet, name, url):
    """By severity: the objects of each finding, or else the first word of its text."""
    output = fleet.boreal("import", name, f"--from={url}", "--check", "--json", check=False)
    found = defaultdict(set)
    for finding in checked_json("--check (mysql)", output)["findings"]:
        found[finding["severity"]].update(finding["objects"] or finding["text"].split()[:1])
    return found


def refused_cutover(fleet, name, source):
    """The output of a --finish that is expected to fail. The source then takes writes again."""
    source.run("set global super_read_only = on")
    output = fleet.boreal("import", name, "--finish", check=False)
    source.run("set global read_only = off")
    return output


def assert_no_account(cluster, dsn=None):
    assert cluster.query("select user from mysql.user where user = 'boreal_import'", dsn) == []
    assert cluster.query("show tables from mysql like 'boreal%'", dsn) == []


def assert_no_channel(cluster):
    assert cluster.run("show replica status") == []
    assert cluster.run("select * from mysql.slave_master_info where host != ''") == []
    assert_no_account(cluster)


def assert_password_is_nowhere(fleet):
    """Not in a log, the catalog, the storage nodes' WAL and pages, or an instance's files."""
    found = subprocess.run(
        ["grep", "-rlF", "--exclude=import-source", "m0ver-secret", fleet.directory],
        capture_output=True,
        text=True,
        check=False,
    )
    assert found.stdout == ""
    assert not list(find(fleet.directory, "import-source"))


def connections_to(source):
    return source.run("select id from information_schema.processlist where user = 'mover'")


def test_the_check_names_what_cannot_be_imported(fleet, name):
    settings = {"binlog_format": "MIXED", "binlog_row_image": "MINIMAL", "binlog_ignore_db": "x"}
    with stock_mysql(settings | {"binlog_expire_logs_seconds": "600"}) as source:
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
            "create trigger fired before insert on fine for each row do 0",
            "create event daily on schedule every 1 day do do 0",
        )
        source.run(*PREPARE_XA[:1], "insert into d.fine values (1)", *PREPARE_XA[1:])
        found = findings(fleet, name, url)
        assert found["note"] >= {
            *("binlogs", "there", "gtid_mode"),
            *("d.isam", "d.fired", "d.daily"),
        }
        assert found["refused"] == {
            *("binlog_format", "binlog_row_image", "binlog-do-db"),
            *("d.isam (MyISAM)", "d.small", "d/apart"),
        }
        left = {"boreal@%", "@%", "rdsadmin@%", "root@localhost"}
        assert found["left behind"] == left
        source.run("revoke trigger, reload on *.* from mover")
        assert findings(fleet, name, url)["refused"] == {"TRIGGER", "RELOAD or LOCK TABLES"}
        denied = fleet.boreal("import", name, f"--from={url.replace('pw', 'no')}", check=False)
        assert "Access denied" in denied
        assert "m0ver-secret" not in denied
    assert not fleet.catalog(lambda catalog: catalog.find(name))


def test_a_managed_server_without_gtids_moves_in(fleet, name):
    with stock_mysql() as source:
        url = url_of(source, lock="LOCK TABLES")
        source.run(*SHOP, "create user gone")
        with writing(source):
            output = fleet.boreal("import", name, f"--from={url}", "--yes", "--json")
            assert checked_json("--from (mysql)", output)["stage"] == "following"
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
            "drop user gone",
            "create user boreal identified by 'not the master password'",
            "create user late identified by 'late-pw'",
            "grant super, file, system_user on *.* to late",
            "create definer = late procedure added() do 1",
            "create definer = nobody view orphan as select label()",
            "analyze table orders",
            "flush tables",
            "alter user root@localhost password expire never",
            "create event shop.added on schedule every 1 day starts '2037-01-01' do do 1",
            *("begin", "insert into orders (n) values (0)", "rollback"),
        )
        assert "accepts writes" in fleet.boreal("import", name, "--finish", "--wait=1", check=False)
        until(lambda: status_of(fleet, name)["problems"] == [], "the channel to reconnect")
        for statement in ("delete from shop.orders", "create user intruder"):
            with pytest.raises(pymysql.MySQLError, match="read-only"):
                cluster.run(statement)
        (applier, *_) = cluster.run("show grants for boreal_import@localhost")
        assert not re.search("SUPER|FILE|CREATE USER|RELOAD|GRANT OPTION", applier[0])
        ((ours,),) = cluster.run("select @@server_uuid")
        our_ticks = f"select count(*) from shop.ticks where origin = '{ours}'"
        assert cluster.run(our_ticks) == [(0,)]

        source.run(*PREPARE_XA[:1], "insert into shop.no_key values (7)", *PREPARE_XA[1:])
        assert "prepared XA" in refused_cutover(fleet, name, source)
        source.run("xa commit 'x'", "set sql_log_bin = 0", "create table shop.unlogged (id int)")
        until(lambda: "shop.unlogged" in str(status_of(fleet, name)["problems"]), "the problem")
        assert "shop.unlogged" in refused_cutover(fleet, name, source)
        source.run("set sql_log_bin = 0", "drop table shop.unlogged")

        source.run("set sql_log_bin = 0", "update shop.orders set n = 9")  # it has a trigger
        source.run("set global super_read_only = on")
        output = fleet.boreal("import", name, "--finish", "--json")
        assert checked_json("--finish (mysql)", output)["stage"] == "finished"
        assert "shop.orphan (nobody@%)" in output
        assert "shop.orders differed" in output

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
    assert cluster.run("select user from mysql.user where user = 'gone'") == []
    cluster.connect(user="late", password="late-pw", database=None).close()
    cluster.connect(user="app", password="next-pw", database="shop").close()
    with cluster.connect(user="app", password="app-pw", database="shop") as app:
        rows(app, "insert into orders (n) values (-5)")
        assert rows(app, "select count(*) from audit where n = -5") == [(1,)]
    with cluster.connect(user="owner", password="owner-pw") as owner:
        rows(owner, "create table shop.mine (id int)")
        for statement in ("set global sync_binlog = 0", "delete from mysql.user", "stop replica"):
            with pytest.raises(pymysql.MySQLError, match="denied"):
                rows(owner, statement)
    assert not re.search("SUPER|FILE|SYSTEM_USER", str(cluster.run("show grants for late")))
    assert_password_is_nowhere(fleet)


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
            assert len(connections_to(source)) == 1
            cluster.boreal("kill", cluster.writer_name())
            source.run("create user late", "grant super on *.* to late")
            await_caught_up(source, cluster)
            cluster.boreal("add-reader")
            cluster.boreal("failover")
            await_caught_up(source, cluster)
            cluster.boreal("down")
            cluster.boreal("up")
            await_caught_up(source, cluster)
            until(lambda: len(connections_to(source)) == 1, "the former writers' sessions to end")
            before = connections_to(source)
            with MysqlCluster(fleet.directory).another(
                "clone", f"{name}-clone", f"--from={name}"
            ) as clone:
                assert_no_channel(clone)
                clone.run("delete from shop.orders")
                assert connections_to(source) == before
        source.run("set global super_read_only = on")
        fleet.boreal("import", name, "--finish")
        expected = contents(source.connect(), "shop")
    assert contents(cluster.connect(), "shop") == expected
    cluster.await_replay()
    cluster.query("select 1", cluster.reader_dsn, across_restarts=True)  # they have started over
    on_reader = contents(cluster.connect(cluster.reader_dsn), "shop")
    assert on_reader == expected
    assert_no_account(cluster, cluster.reader_dsn)
    assert_password_is_nowhere(fleet)


@pytest.mark.long
@pytest.mark.parametrize(
    ("statement", "reason"),
    [
        ("create definer = boreal_admin@localhost procedure shop.p() do 1", "SYSTEM_USER"),
        ("create table shop.small (id int) row_format = compressed", "does not support"),
        ("create definer = boreal_import@localhost view shop.v as select 1", "is reserved"),
        ("reset binary logs and gtids", "was reset"),
    ],
    ids=["definer", "compressed", "applier", "reset"],
)
def test_a_change_that_cannot_be_followed_stops_the_import(fleet, name, statement, reason):
    with stock_mysql(GTIDS) as source:
        url = url_of(source)
        source.run(*SHOP)
        fleet.boreal("import", name, f"--from={url}", "--yes")
        source.run(statement, "set global super_read_only = on")
        assert reason in fleet.boreal("import", name, "--finish", check=False)
        assert reason in status_of(fleet, name)["problems"][0]
        fleet.boreal("import", name, "--abort", "--yes")
        until(lambda: not connections_to(source), "the source to be left alone")
    assert not fleet.catalog(lambda catalog: catalog.find(name))


@pytest.mark.long
def test_a_purged_binlog_fails_plainly_and_a_restore_does_not_follow(fleet, name):
    with stock_mysql(GTIDS | {"performance_schema": "ON"}) as source:
        url = url_of(source)
        source.run(*SHOP, "drop event tick")
        fleet.boreal("import", name, f"--from={url}", "--yes")
        cluster = imported(fleet, name)
        fleet.boreal("backups", "retention", "1", f"--cluster={name}")
        await_restorable(fleet, name=name)
        cluster.boreal("down")
        until(lambda: not connections_to(source), "the source to be left alone")
        source.run("delete from shop.orders", "flush binary logs")
        purge = f"purge binary logs to '{source.run('show binary log status')[0][0]}'"
        until(lambda: len(source.run(purge, "show binary logs")) == 1, "the purge")
        cluster.boreal("up")
        source.run("set global super_read_only = on")
        assert "purged" in fleet.boreal("import", name, "--finish", check=False)
        fleet.boreal("import", name, "--abort", "--yes")
        logins = "select total_connections from performance_schema.users where user = 'mover'"
        before = source.run(logins)
        assert before
        archive = fleet.directory / "replicator" / "archive"
        with MysqlCluster(fleet.directory).another(
            "restore", f"{name}-restored", f"--from={name}", f"--archive={archive}"
        ) as restored:
            assert_no_channel(restored)
            assert restored.run("update shop.orders set n = 0", "select row_count()") == [(2,)]
        assert source.run(logins) == before


@pytest.mark.long
@pytest.mark.parametrize("settings", [{}, GTIDS], ids=["positions", "gtids"])
def test_a_cutover_that_fails_or_is_interrupted_can_be_repeated(fleet, name, settings):
    with stock_mysql(settings) as source:
        url = url_of(source)
        routine = ("create procedure shop.p() do 1", "grant execute on procedure shop.p to app")
        source.run(*SHOP, "drop event tick", *routine)
        fleet.boreal("import", name, f"--from={url}", "--yes")
        cluster, agent = imported(fleet, name), Agent(fleet.config, name)
        source.run("drop procedure shop.p", *routine)  # the accounts are as before

        source.run(*PREPARE_XA[:1], "insert into shop.orders (n) values (7)", *PREPARE_XA[1:])
        assert "prepared XA" in refused_cutover(fleet, name, source)
        source.run("xa commit 'x'", "set sql_log_bin = 0", "create table shop.unlogged (id int)")
        assert "shop.unlogged" in refused_cutover(fleet, name, source)
        source.run("set sql_log_bin = 0", "drop table shop.unlogged")
        await_caught_up(source, cluster)
        with writing(source):
            agent.call(ControlImportRequest.SUSPEND)  # as a --finish that is then killed
            assert "repeat --finish" in status_of(fleet, name)["problems"][0]
            cluster.boreal("kill", cluster.writer_name())
            await_caught_up(source, cluster)
            agent.call(ControlImportRequest.SUSPEND)
            source.run("insert into shop.orders (n) values (8)")
        source.run("set global super_read_only = on")
        # A --finish that is killed after it has removed the channel.
        job = Destination(place=fleet.config, name=name).job(Silent())
        LiveMysql(url, fleet.config).finish(job, 60)
        source.run("flush binary logs")
        assert "later writes are not here" in fleet.boreal("import", name, "--finish")
        assert contents(cluster.connect(), "shop") == contents(source.connect(), "shop")
    assert_no_channel(cluster)
    with cluster.connect(user="app", password="app-pw", database="shop") as app:
        rows(app, "call p()")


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
        until(lambda: source.run(reading), "the copy of the rows")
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
