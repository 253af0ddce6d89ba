"""Goal: the basics hold: start, an instance's local footprint, and privileges.

Method: a real cluster, the `boreal` command, and SQL as the master user.
"""

from __future__ import annotations

import resource
import subprocess
from pathlib import Path

import psutil
import psycopg
import pytest

from boreal.system.files import OPEN_FILES
from boreal.types import PAGE_BYTES
from tests.e2e.local import LocalCluster
from tests.support.waiting import TIMEOUT_S


def stored_bytes(directory: Path) -> int:
    """What the files below `directory` take on disk; holes take nothing."""
    return sum(file.stat().st_blocks * 512 for file in directory.rglob("*") if file.is_file())


def relation_bytes(cluster: LocalCluster) -> int:
    return stored_bytes(cluster.directory / "db-1" / "pgdata" / "base")


def test_up_is_idempotent_and_status_is_for_programs_too(cluster: LocalCluster) -> None:
    assert "everything runs already" in cluster.boreal("up", f"--port={cluster.port}")
    status = cluster.status()
    assert (status["writer"], status["volume"]["ready"]) == ("db-1", True)
    assert sorted({node["zone"] for node in status["storage"]}) == ["a", "b", "c"]


def test_a_taken_port_is_a_clear_error(cluster: LocalCluster) -> None:
    other = LocalCluster(cluster.directory / "other")
    output = other.boreal("up", f"--port={cluster.port}", check=False)
    assert f"port {cluster.port}" in output
    assert "--port" in output


@pytest.mark.parametrize(
    "name",
    [
        pytest.param("control", marks=pytest.mark.long),
        pytest.param("endpoints", marks=pytest.mark.long),
        "sn-1",
    ],
)
def test_the_fleets_processes_raise_the_limit_on_open_files(cluster, name):
    """With a login shell's 1,024, they would run out long before the quota of clusters."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (1024, hard))
    try:
        cluster.boreal("restart", name)
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))
    cluster.boreal("wait")
    assert resource.prlimit(cluster.pid(name), resource.RLIMIT_NOFILE)[0] == min(OPEN_FILES, hard)


@pytest.mark.long
def test_a_compute_node_starts_without_the_data(cluster: LocalCluster) -> None:
    """A start brings the same few bytes however large the database is."""
    cluster.boreal("settings", "pg_prewarm.autoprewarm=off")  # it fetches pages after a start
    cluster.boreal("restart", "--cold", "db-1")
    empty = relation_bytes(cluster)
    with cluster.connect() as connection:
        connection.execute("create table big (id int, filler text)")
        with (
            connection.cursor() as cursor,
            cursor.copy("copy big from stdin") as copy,
        ):
            for number in range(10_000):
                copy.write_row((number, "x" * 1000))
    size = cluster.query("select pg_relation_size('big')")[0][0]
    assert size > 10_000_000
    cluster.take_bundle()  # its checkpoint writes the pages to the local files
    assert relation_bytes(cluster) > size // 2
    cluster.boreal("restart", "--cold", "db-1")
    assert relation_bytes(cluster) < empty + 64 * PAGE_BYTES
    # PostgreSQL extends a table in bulk and logs no page that is still empty.
    assert 0 <= size - cluster.query("select pg_relation_size('big')")[0][0] <= 64 * PAGE_BYTES
    assert cluster.query("select count(*), sum(id) from big where id % 1000 = 7") == [
        (10, sum(range(7, 10_000, 1000)))
    ]
    cluster.query("drop table big")
    cluster.boreal("settings", "--reset=pg_prewarm.autoprewarm")
    cluster.boreal("restart", "db-1")


@pytest.mark.long  # in CI: tests/differential, and test_durability.py in availability
def test_schema_work_survives_a_new_compute_node(cluster: LocalCluster) -> None:
    for statement in (
        "create table heap (id int primary key, body text, tags int[])",
        """insert into heap select i, repeat(md5(i::text), 100), array[i, i % 7]
           from generate_series(1, 500) i""",
        "create index on heap using gin (tags)",
        "create index on heap using brin (id)",
        "create unlogged table fleeting (id int primary key)",
        "insert into fleeting select generate_series(1, 100)",
        "create sequence numbers",
        "select nextval('numbers')",
        "create table cut as select generate_series(1, 3000) as id",
        "truncate cut",
        "insert into cut values (1)",
        "create table parted (k int, v int) partition by hash (k)",
        "create table parted_0 partition of parted for values with (modulus 2, remainder 0)",
        "create table parted_1 partition of parted for values with (modulus 2, remainder 1)",
        "insert into parted select i, i from generate_series(1, 300) i",
        "create database copied_by_log template template1 strategy wal_log",
        "create database copied_by_file template template1 strategy file_copy",
        "create database dropped",
        "drop database dropped",
        "vacuum full heap",
        "delete from heap where id > 400",
        "vacuum heap",
    ):
        cluster.query(statement)
    facts = (
        "select count(*), sum(length(body)), sum(id) from heap",
        "select count(*) from heap where tags @> array[3]",
        "select sum(id) from cut",
        "select count(*), sum(v) from parted",
        "select datname from pg_database order by 1",
    )
    before = [cluster.query(fact) for fact in facts]
    cluster.kill_cold()
    assert [cluster.query(fact) for fact in facts] == before
    assert cluster.query("select count(*) from fleeting") == [(100,)]
    assert 2 <= cluster.query("select nextval('numbers')")[0][0] <= 1 + 33
    assert " 0  pages differ" in cluster.boreal("verify")
    for database in ("copied_by_log", "copied_by_file"):
        cluster.query(f"drop database {database}")


@pytest.mark.long
def test_many_subtransactions_at_bundle_time(cluster: LocalCluster) -> None:
    """A standby rejects queries while its only snapshot has overflowed subtransactions.

    After a crash it would never get another, so the bundle lists them.
    """
    cluster.query("create table nested (id int)")
    with cluster.connect() as connection, connection.transaction():
        for number in range(100):
            with connection.transaction():
                connection.execute("insert into nested values (%s)", (number,))
        end = cluster.take_bundle()
        cluster.kill_cold()
        with pytest.raises(psycopg.OperationalError):
            connection.execute("select 1")
        cluster.query("select 1")
        connection.close()
    assert cluster.instance_status(cluster.writer_name()).bundle_end_lsn >= end  # it began there
    assert cluster.query("select count(*) from nested") == [(0,)]


def test_the_master_user_is_no_superuser(cluster: LocalCluster) -> None:
    with cluster.connect() as connection:
        row = connection.execute("select rolsuper from pg_roles where rolname = current_user")
        assert row.fetchone() == (False,)
        for forbidden in (
            "alter system set fsync = off",
            "create tablespace elsewhere location '/tmp'",
            "set wal_consistency_checking = ''",
            "set role boreal_admin",
            "alter role boreal superuser",
            "copy (select 1) to program 'true'",
        ):
            with pytest.raises(psycopg.errors.InsufficientPrivilege):
                connection.execute(forbidden.encode())


def test_the_internal_role_cannot_log_in(cluster: LocalCluster) -> None:
    dsn = cluster.dsn.replace("://boreal:", "://boreal_admin:")
    with pytest.raises(psycopg.OperationalError, match=r"reject|authentication"):
        psycopg.connect(dsn, connect_timeout=30)


def test_postgres_runs_unprivileged_and_secrets_are_closed(cluster: LocalCluster) -> None:
    pid_file = cluster.directory / "db-1" / "pgdata" / "postmaster.pid"
    postmaster = psutil.Process(int(pid_file.read_text().split()[0]))
    assert postmaster.uids().effective != 0
    for name in ("cluster.json", "master-password"):
        assert (cluster.directory / name).stat().st_mode & 0o077 == 0


def test_a_storage_nodes_log_is_postgres_wal(cluster: LocalCluster) -> None:
    volume = cluster.directory / "sn-1" / "volumes" / cluster.status()["volume"]["id"]
    newest = max((volume / "log").glob("0*[0-9A-F]"), key=lambda path: path.name[8:])
    done = subprocess.run(
        [str(cluster.engine.tool("pg_waldump")), "--limit=5", str(newest)],
        capture_output=True,
        text=True,
        timeout=TIMEOUT_S,
        check=False,
    )
    assert "rmgr:" in done.stdout, done.stderr
