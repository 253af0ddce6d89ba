"""Goal: the `boreal` command, auto-pause and encryption work with MySQL, also beside PostgreSQL.

Method: the real commands on a real fleet, with the stock clients where a verb starts one.
"""

from __future__ import annotations

import json
import os
import subprocess
from contextlib import closing

import psutil
import pytest

from boreal.rpc.generated.catalog_pb2 import ClusterState
from boreal.testing import Cluster
from lab.sessions.mysql import MysqlSession
from tests.e2e.local import LocalCluster
from tests.e2e.mysql.cluster import connect, rows
from tests.support.command import BOREAL
from tests.support.waiting import TIMEOUT_S, until


def is_paused(cluster):
    return cluster.entry().state.phase == ClusterState.PAUSED


def await_pause(cluster):
    until(lambda: is_paused(cluster), "the cluster to pause")


def test_the_client_verbs_dump_and_load_without_showing_the_password(cluster, tmp_path):
    (tmp_path / ".my.cnf").write_text("[client]\nuser=root\npassword=of another server\n")
    cluster.boreal("mysql", "-e", "insert into ledger values ('é😀', 1)")
    dump = cluster.boreal("mysqldump", "boreal", "ledger")
    cluster.run("drop table ledger")
    with subprocess.Popen(
        [BOREAL, "mysql", f"--data-dir={cluster.directory}"],
        stdin=subprocess.PIPE,
        text=True,
        env={**os.environ, "HOME": str(tmp_path)},
    ) as client:
        process = psutil.Process(client.pid)
        until(lambda: process.name() == "mysql", "the client to start")
        assert (
            cluster.config.fleet.master_password not in f"{process.cmdline()} {process.environ()}"
        )
        client.communicate(dump, timeout=TIMEOUT_S)
    assert client.returncode == 0
    assert cluster.query("select * from ledger") == [("é😀", 1)]


def test_a_limit_on_selected_rows_shortens_no_dump_and_no_check_of_the_lab(cluster):
    cluster.run("create table limited (id int primary key)", "insert into limited values (1), (2)")
    cluster.boreal("settings", "sql_select_limit=1")
    try:
        until(lambda: cluster.query("select id from limited") == [(1,)], "the setting to apply")
        assert "VALUES (1),(2);" in cluster.boreal("mysqldump", "boreal", "limited")
        with closing(MysqlSession(cluster.dsn, TIMEOUT_S)) as session:
            assert session.run("select id from limited") == [(1,), (2,)]
    finally:
        cluster.boreal("settings", "--reset=sql_select_limit")
        until(lambda: len(cluster.query("select id from limited")) == 2, "the default to apply")


def test_status_names_the_engine(cluster):
    report = cluster.status()
    assert (report["engine"], report["compute"][0]["postgres"]) == ("mysql", None)
    assert f"MySQL {report['compute'][0]['mysql']['version']}" in cluster.boreal("status")


@pytest.mark.long
def test_a_pause_cuts_no_session_and_a_connection_ends_it(cluster):
    with cluster.another("clone", "dev", "--pause-after=1") as dev:
        with dev.held():
            direct = dev.connect(dev.dsn_of("db-1"))
        with direct:
            rows(direct, "create table orders (id int auto_increment primary key)")
            rows(direct, "insert into orders values (), ()")
            rows(direct, "delete from orders where id = 2")
            cluster.query("select sleep(3)")  # longer than the timeout, while the session is idle
            for statement in ("start", "insert into ledger values ('xa', 1)", "end", "prepare"):
                rows(direct, statement if " " in statement else f"xa {statement} 'open'")
        await_pause(dev)
        with cluster.another("clone", "copy", "--from=dev") as copy:
            assert copy.query("select id from orders") == [(1,)]
        assert is_paused(dev)
        with dev.connect() as session:
            rows(session, "xa commit 'open'")
            rows(session, "insert into orders values ()")
            assert rows(session, "select n from ledger where client = 'xa'") == [(1,)]
            lsn = dev.status()["volume"]["vdl"]
            rows(session, "drop table orders")
        await_pause(dev)
        dev.boreal("backtrack", f"--to={lsn}")
        await_pause(dev)
        assert dev.boreal("mysql", "-Ne", "select id from orders").split() == ["1", "3"]


@pytest.mark.long
def test_a_cluster_with_a_reader_pauses_unless_the_reader_is_used(cluster):
    with cluster.another("clone", "dev", "--pause-after=1") as dev:
        with dev.held():
            dev.boreal("add-reader")
            dev.run("insert into ledger values ('paused', 1)")
            reading = dev.connect(dev.dsn_of("db-2"))
        with reading:
            cluster.query("select sleep(3)")
            assert rows(reading, "select @@innodb_read_only") == [(1,)]
        await_pause(dev)
        question = "select n from ledger where client = 'paused'"
        with dev.connect(dev.reader_dsn) as session:
            assert rows(session, question) == [(1,)]
        await_pause(dev)
        assert "db-2" in dev.boreal("failover")
        assert dev.query(question) == [(1,)]


@pytest.mark.long
def test_starts_do_not_need_the_first_master_password(cluster):
    with cluster.another("clone", "dev") as dev:
        dev.run("alter user user() identified by 'another'")
        dev.boreal("restart", "db-1")
        with (
            cluster.another("clone", "copy", "--from=dev") as copy,
            copy.connect(password="another") as session,
        ):
            assert rows(session, "select current_user()") == [("boreal@%",)]


@pytest.mark.long
def test_both_engines_share_a_fleet_across_down_and_up(cluster):
    with cluster.another("create", "pg", kind=LocalCluster) as postgres:
        postgres.query("create table kept as select 1 n")
        cluster.run("create table kept (n int primary key)", "insert into kept values (2)")
        cluster.boreal("down")
        cluster.up()
        assert postgres.query("select n from kept") == [(1,)]
        assert cluster.query("select n from kept") == [(2,)]
        listed = json.loads(cluster.boreal("clusters", "--json"))
        assert [each["engine"] for each in listed] == ["mysql", "postgres"]


@pytest.mark.long
def test_an_encrypted_cluster_and_its_clone_cannot_be_read_on_disk(cluster):
    def write(target, word):
        target.run(
            f"create table {word} (word varchar(20) primary key)",
            f"insert into {word} values ('{word}')",
        )
        target.take_bundle()

    write(cluster, "sparrow")
    with cluster.another("create", "secret", "--engine=mysql", "--encrypt") as secret:
        write(secret, "zebrafinch")
        with cluster.another("clone", "dev", "--from=secret") as dev:
            assert dev.query("select * from zebrafinch") == [("zebrafinch",)]
            write(dev, "kingfisher")
            cluster.boreal("down")
            try:
                assert cluster.stored_files_with("sparrow")
                assert cluster.stored_files_with("zebrafinch") == []
                assert cluster.stored_files_with("kingfisher") == []
                assert "0 damages" in cluster.boreal("verify", "--offline=sn-1")
            finally:
                cluster.up()
            assert dev.query("select * from kingfisher") == [("kingfisher",)]


@pytest.mark.long
def test_a_throwaway_cluster_has_its_settings_and_is_cloned():
    with Cluster(engine="mysql", settings={"wait_timeout": "777"}) as throwaway:
        with connect(throwaway.dsn) as session:
            rows(session, "create table kept (n int primary key)")
        with throwaway.clone() as dsn, connect(dsn) as session:
            assert rows(session, "select @@global.wait_timeout, count(*) from kept") == [(777, 0)]
