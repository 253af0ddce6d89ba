"""Goal: on a full disk reads go on, the cause is named, there is a way out, and nothing is lost.

Method: one fleet with a cluster of each engine, on a tmpfs that another program or a client fills.
"""

from __future__ import annotations

import json
import re
import tempfile
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import psycopg
import pymysql
import pytest

from boreal.local.cluster import directory_of
from tests.e2e.local import LocalCluster
from tests.e2e.mysql.cluster import MysqlCluster
from tests.support.command import run_boreal
from tests.support.incidents import fleet_logs
from tests.support.live_directory import find
from tests.support.small_disk import mounted
from tests.support.waiting import TIMEOUT_S, until


@pytest.fixture(scope="module")
def disk():
    with (
        tempfile.TemporaryDirectory(prefix="boreal-test-", dir="/var/tmp") as directory,
        mounted(Path(directory), 2000) as disk,
    ):
        yield disk


@pytest.fixture(scope="module")
def clusters(disk):
    postgres = LocalCluster(disk.path / "fleet")
    with fleet_logs.watching(postgres.directory):
        try:
            postgres.up()
            postgres.boreal("create", "shop", "--engine=mysql", "--pause-after=never")
            mysql = MysqlCluster(directory_of(postgres.directory, "shop"))
            for cluster in (postgres, mysql):
                cluster.query("create table kept (id serial primary key)")
                cluster.query("insert into kept values (default)")
            postgres.query("create table big (pad text)")
            mysql.query("create table big (pad longtext)")
            mysql.query("insert into big values (repeat('x', 9000000))")
            disk.resize((disk.used_mib + 250) * 5 // 4)
            yield postgres, mysql
        finally:
            postgres.boreal("down")


def await_writer(cluster, *, refuses):
    def is_so():
        (writer,) = cluster.status()["compute"]
        return writer["role"] == "writer" and writer["refuses_writes"] is refuses

    until(is_so, f"refuses_writes to be {refuses}")


def await_event(cluster, kind):
    def last():
        kinds = (each["kind"] for each in cluster.events())
        return [each for each in kinds if each in {"storage_full", "storage_available"}][-1:]

    until(lambda: last() == [kind], kind)


def rows_of(cluster):
    return cluster.query("select count(*) from kept")[0][0]


def assert_only_reads(cluster, rows):
    """Return the command that the refusal of a write names."""
    await_writer(cluster, refuses=True)
    assert rows_of(cluster) == rows
    for write in ("insert into kept values (default)", "create index more on kept (id)"):
        with pytest.raises((psycopg.errors.DiskFull, pymysql.Error), match="disks are full") as no:
            cluster.query(write)
    (command,) = re.findall(r"`boreal (.*?)`", str(no.value))
    name = "shop" if isinstance(cluster, MysqlCluster) else "main"
    assert command.startswith(f"history --discard --cluster {name} --data-dir ")
    return command.split()


def assert_writes(cluster, rows):
    await_writer(cluster, refuses=False)
    cluster.query("insert into kept values (default)")
    assert rows_of(cluster) == rows + 1


def oldest_state(cluster):
    return json.loads(cluster.boreal("history", "--json"))["oldest_lsn"]


def wal_starts(cluster):
    return [node["log_start"] for node in cluster.status()["storage"]]


@pytest.mark.expects("restart", "failover", "panic")  # a server may write while no byte is left
@pytest.mark.expects("traceback", matching="No space left|DiskFull")
def test_another_program_fills_the_disk(disk, clusters):
    postgres, mysql = clusters
    before = {cluster: (rows_of(cluster), wal_starts(cluster)) for cluster in clusters}
    with disk.filled():
        for cluster, (rows, _) in before.items():
            await_event(cluster, "storage_full")
            assert_only_reads(cluster, rows)
        assert "writes are refused" in postgres.boreal("status")
        postgres.boreal("down")
        with disk.filled():  # also what the reserves and the stop have freed
            postgres.up()
            mysql.boreal("up")
            for cluster, (rows, _) in before.items():
                assert_only_reads(cluster, rows)
            assert mysql.query("select length(pad) from big") == [(9_000_000,)]
        assert next(find(mysql.directory, "big.ibd")).stat().st_blocks * 512 < 1 << 20
    for cluster, (rows, starts) in before.items():
        assert_writes(cluster, rows)
        await_event(cluster, "storage_available")
        assert wal_starts(cluster) == starts, "the restore window is kept"


@pytest.mark.long
def test_a_statement_fills_the_disk_and_dropping_tables_frees_it(disk, clusters):
    postgres, mysql = clusters
    before = {cluster: (rows_of(cluster), wal_starts(cluster)) for cluster in clusters}
    with ThreadPoolExecutor() as threads:
        slow = threads.submit(mysql.query, f"update big set pad = sleep({TIMEOUT_S})")
        until(lambda: "User sleep" in str(mysql.query("show processlist")), "MySQL's statement")
        with pytest.raises(psycopg.errors.DiskFull, match="disks are full"):
            postgres.query("insert into big select repeat(md5(generate_series(1, 1e7)::text), 30)")
        assert "interrupted" in str(slow.exception())
    full_mib = disk.used_mib
    with disk.filled(leaving_mib=100):  # or a checkpoint could free enough local WAL
        advice = {cluster: assert_only_reads(cluster, before[cluster][0]) for cluster in clusters}
        oldest = {cluster: oldest_state(cluster) for cluster in clusters}
        size = "select pg_relation_size('big')"
        until(lambda: postgres.query(size) == [(0,)], "autovacuum to truncate the failed insert")
        for cluster in reversed(clusters):
            cluster.query("drop table big")
        for cluster in reversed(clusters):  # PostgreSQL's drop has time to do harm meanwhile
            assert oldest_state(cluster) == oldest[cluster]
            assert run_boreal(*advice[cluster]).returncode == 0
            assert oldest_state(cluster) != oldest[cluster]
    for cluster, (rows, starts) in before.items():
        until(lambda c=cluster, old=starts: not {*wal_starts(c)} & {*old}, "WAL to be deleted")
        assert_writes(cluster, rows)
    until(lambda: disk.used_mib < full_mib - 150, "the space to be back")
    for cluster in clusters:
        cluster.boreal("verify")
