"""Goal: `boreal verify` finds no difference in a sound MySQL cluster, and names a wrong page.

Method: a cluster of real processes runs the wide workload. A page is changed in the writer's file,
or on one node under a right checksum. The long tests add load, a restart and garbage collection.
"""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pymysql
import pytest

from boreal.engines.mysql.items import PAGE_BYTES
from boreal.engines.mysql.pages import PAGE_FORMAT
from boreal.types import parse_lsn
from storage_node.index.imported_pages import PageStore
from tests.e2e.local import NODES, local_cluster
from tests.e2e.mysql.cluster import MysqlCluster
from tests.e2e.verifying import NODE, caught_up, repeating, verify, volume
from tests.support import mysql_workload
from tests.support.storage_node.image_kit import change_page, contents_of
from tests.support.waiting import until


def total(text, what):
    return int(re.search(rf"(\d+)  {what}", text)[1])


def differing(text):
    return re.findall(r"^(sn-\d): (\S+), block (\d+) differs", text, re.MULTILINE)


def sound(cluster):
    code, text = verify(cluster)
    assert (code, total(text, "pages differ")) == (0, 0), text
    return text


def run_workload(cluster, **options):
    with cluster.connect() as connection:
        mysql_workload.run(connection, **options)


def flip(file, offset):
    with file.open("r+b") as opened:
        opened.seek(offset)
        (byte,) = opened.read(1)
        opened.seek(offset)
        opened.write(bytes([byte ^ 1]))


def test_only_the_changed_page_and_binlog_block_differ(cluster):
    run_workload(cluster, phases=mysql_workload.PHASES[:1])
    cluster.run("create table cold (id int primary key)")
    sound(cluster)  # InnoDB writes the table's pages now, and never again
    (data,) = {file.parent for file in (cluster.directory / cluster.writer_name()).rglob("ibdata1")}
    binlog = cluster.query_hidden("show binary log status")[0][0]
    changes = ((data / "boreal/cold.ibd", 4 * PAGE_BYTES + 9000), (data / binlog, PAGE_BYTES + 5))
    for change in changes:
        flip(*change)
    code, text = verify(cluster)
    for change in changes:
        flip(*change)
    assert code == 1
    blocks = (("boreal/cold.ibd", "4"), (binlog, "1"))
    assert set(differing(text)) == {(node, *block) for node in NODES for block in blocks}, text
    assert "1 bytes differ, the first at offset 9000" in " ".join(text.split())
    assert total(text, "of them equal") > 300
    assert cluster.query("select @@innodb_max_dirty_pages_pct") == [(90,)]


@pytest.mark.long
def test_after_the_wide_workload_and_under_load(cluster):
    run_workload(cluster)
    assert total(sound(cluster), "of them equal") > 2000
    ddl = (
        "create table a (id int primary key, b varchar(255))",
        "insert into a select id, b from rows_compact",
        "alter table a add key (b)",
        "rename table a to b, xa_rows to a, a to xa_rows",
        "truncate b",
        "drop table b",
    )
    with (
        repeating(cluster, "update rows_dynamic set b = md5(rand()) where id % 50 = 7"),
        repeating(cluster, *ddl),
        ThreadPoolExecutor(2) as pool,
    ):
        for text in pool.map(sound, [cluster] * 2):  # two at once
            assert total(text, "of them being changed") > 0
            assert total(text, "of them equal") > 1000
    assert cluster.query("select @@innodb_max_dirty_pages_pct") == [(90,)]


@pytest.mark.long
def test_the_pages_of_a_failed_index_build_are_no_difference(cluster):
    cluster.run(
        "create table t (id int auto_increment primary key, k varchar(600), u varchar(600))",
        "insert into t (k, u) values ('z', 'z')",
        "set cte_max_recursion_depth = 20000",
        "insert into t (k, u) with recursive n (i) as (select 1 union all select i + 1 from n"
        " where i < 12000) select repeat(md5(i), 9), repeat(md5(i), 18) from n",
        "insert into t (k, u) values ('z', 'z')",  # far from its twin: the last merge finds it
        "alter table t add key dropped (u)",
        "alter table t drop key dropped",
    )
    sound(cluster)  # the freed pages are in the file now, with their old content
    with pytest.raises(pymysql.IntegrityError):
        cluster.run("alter table t add key (k), add unique (u)")
    sound(cluster)


@pytest.fixture
def new_cluster():
    """After a backtrack, the shared cluster's volume is a branch without imported pages."""
    with local_cluster("--engine=mysql", kind=MysqlCluster) as cluster:
        yield cluster


@pytest.mark.long
def test_a_page_that_is_wrong_on_one_node(new_cluster):
    cluster = new_cluster

    def change_an_imported_page():
        with closing(PageStore(volume(cluster) / "pages", PAGE_FORMAT)) as store:
            # A page of the help tables, which nothing changes.
            key = next(key for key, page in contents_of(store.images).items() if b"Syntax:" in page)
            change_page(store.images, key, PAGE_BYTES - 100)

    def restart_changed():
        cluster.boreal("kill", NODE)
        change_an_imported_page()
        assert verify(cluster, "--offline", NODE)[0] == 0
        cluster.boreal("restart", NODE)
        until(lambda: caught_up(cluster), "the node that was away to catch up")

    restart_changed()
    code, text = verify(cluster)
    restart_changed()
    assert code == 1
    assert [(node, file) for node, file, _ in differing(text)] == [(NODE, "mysql.ibd")], text


@pytest.mark.long
def test_after_garbage_collection_and_a_restart():
    options = ("--engine=mysql", "--retain-log-mib=16", "--history-size=0")
    with local_cluster(*options, kind=MysqlCluster) as cluster:
        run_workload(cluster, seed=2)
        cluster.run("create table filler (id int primary key, b longblob)")
        written = parse_lsn(cluster.status()["volume"]["vdl"])

        def collected():
            cluster.run("replace into filler values (1, repeat(md5(rand()), 200000))")
            cluster.take_bundle()
            starts = [node["log_start"] for node in cluster.status()["storage"]]
            return all(start and parse_lsn(start) > written for start in starts)

        until(collected, "every node to drop the workload's WAL", timeout_s=600)
        assert total(sound(cluster), "of them equal") > 2000

        tables = [name for name, kind in cluster.query("show full tables") if kind == "BASE TABLE"]
        summed = ", ".join(sorted(set(tables) - mysql_workload.WITHOUT_STABLE_CHECKSUM))
        checksums = cluster.query(f"checksum table {summed}")
        cluster.boreal("restart", cluster.writer_name())
        assert cluster.query(f"checksum table {summed}") == checksums
        assert {row[3] for row in cluster.query(f"check table {', '.join(tables)}")} == {"OK"}
        cluster.run("create database again")
        with cluster.connect(database="again") as connection:
            mysql_workload.run(connection, seed=3)
        assert total(sound(cluster), "of them equal") > 2000
