"""Goal: a MySQL reader shows the writer's durable commits and nothing else, through any failure.

Method: a cluster with one reader, and a second where a test adds it. Ledger clients judge what the
instances show; CHECKSUM TABLE compares whole tables.
"""

from __future__ import annotations

import asyncio
import re
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pymysql
import pytest
from rich.console import Console

from boreal.client.catalog import is_serving
from boreal.client.control import connect
from boreal.local.processes import LocalProcesses
from boreal.types import format_lsn
from boreal_cli.reader_rows import ReaderComparison, instance_logins
from compute_node.config import ADMIN
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import NODES
from tests.e2e.mysql.cluster import rows
from tests.e2e.roles import await_new_life, settled
from tests.e2e.verifying import repeating, verify
from tests.support import mysql_workload
from tests.support.incidents import expect
from tests.support.waiting import TIMEOUT_S, until

READERS = 1
READ_ONLY = 1290


def reader_of(cluster):
    settled(cluster)
    return cluster.reader_names()[0]


def incarnation(cluster, name):
    return cluster.instance_status(name).incarnation


def watched(cluster):
    return {name: cluster.dsn_of(name) for name in cluster.instances}


def checksums(cluster, dsn=None, **options):
    tables = cluster.query("show full tables where table_type = 'BASE TABLE'", dsn, **options)
    names = sorted({name for name, _ in tables} - mysql_workload.WITHOUT_STABLE_CHECKSUM)
    quoted = ", ".join(f"`{name}`" for name in names)
    return cluster.query(f"checksum table {quoted}", dsn, **options)


def assert_equal_to_the_writer(cluster, **options):
    cluster.await_replay()
    expected = checksums(cluster, **options)
    for name in cluster.reader_names():
        assert checksums(cluster, cluster.dsn_of(name), **options) == expected


@contextmanager
def added_reader(cluster, *options):
    before = set(cluster.instances)
    cluster.boreal("add-reader", *options)
    (name,) = set(cluster.instances) - before
    try:
        yield name
    finally:
        if cluster.writer_name() == name:
            settled(cluster)
            cluster.boreal("failover")
        cluster.boreal("remove-reader", name)


@contextmanager
def paused(cluster, *names):
    try:
        for name in names:
            cluster.boreal("pause", name)
        yield
    finally:
        for name in names:
            cluster.boreal("resume", name)


@contextmanager
def without_write_quorum(cluster):
    """Freeze three nodes. `boreal pause` might not return before the writer's lease has ended."""
    processes = LocalProcesses(cluster.directory)
    expect("restart", "failover")
    with ExitStack() as frozen:
        for node in NODES[:3]:
            processes.pause(node)
            frozen.callback(processes.resume, node)
        yield


def fill(cluster, table, size_mib):
    """Add rows of 1 MiB, each in a transaction of its own."""
    insert = f"insert into {table} (body) select repeat(random_bytes(1024), 1024)"
    create = f"create table if not exists {table} (id serial primary key, body mediumblob)"
    cluster.run(create, *[insert] * size_mib)


def binlogs(cluster):
    return [name for name, *_ in cluster.query_hidden("show binary logs")]


def test_a_reader_refuses_writes_and_reports_its_progress(cluster):
    reader = reader_of(cluster)
    cluster.run("create table notes (n int primary key)", "insert into notes values (1)")
    vdl = cluster.instance_status(cluster.writer_name()).vdl
    until(lambda: cluster.instance_status(reader).replay_lsn >= vdl, "the reader's report")
    with cluster.connect(cluster.reader_dsn) as session:
        assert rows(session, "select n from notes") == [(1,)]
        assert rows(session, "select @@event_scheduler") == [("OFF",)]
        for write in ("insert into notes values (2)", "drop table notes", "create user someone"):
            with pytest.raises(pymysql.OperationalError) as refusal:
                rows(session, write)
            assert refusal.value.args[0] == READ_ONLY

    def reported():
        followers = cluster.instance_status(cluster.writer_name()).followers
        return [each.instance for each in followers if each.replay_lsn >= vdl] == [reader]

    until(reported, "the writer to know the reader's progress")
    until(lambda: cluster.instance_status(reader).replay_lag_us == 0, "no lag")


def number_keyless_rows(cluster):
    """Without a key, the writer has the rows in the order of insertion, the reader of commit."""
    cluster.run("create table people (name text)")
    with cluster.connect(autocommit=False) as first:
        rows(first, "insert into people values ('ann')")
        cluster.run("insert into people values ('bob')")
        first.commit()
    cluster.run(
        "alter table people add id int auto_increment primary key",
        "delete from people where name = 'ann'",
    )


def check_that_a_snapshot_holds_back_the_purge(cluster, report):
    """`report` is a session of a reader, in any region."""
    update, commits = "update counter set n = n + 1", 50
    purged = r"Purge done for trx's n:o < (\d+)"

    def after_a_commit(figure):
        return int(re.search(figure, cluster.run(update, "show engine innodb status")[0][2])[1])

    cluster.run("create table counter (id int key, n int) select 1 id, 0 n")
    rows(report, "start transaction with consistent snapshot")
    first = after_a_commit(r"Trx id counter (\d+)")
    cluster.run(*[update] * commits)
    # The writer opens four a second, and without that snapshot keeps about five.
    until(lambda: after_a_commit(r"(\d+) read views open") >= 12, "the writer's read views")
    assert after_a_commit(purged) <= first
    assert after_a_commit(r"History list length (\d+)") >= commits
    without_session = "information_schema.innodb_trx where trx_mysql_thread_id = 0"
    assert cluster.query(f"select 1 from {without_session}") == []
    rows(report, "commit")
    until(lambda: after_a_commit(purged) > first + commits, "the purge")


def test_a_readers_snapshot_holds_back_the_writers_purge_until_it_ends(cluster):
    reader = reader_of(cluster)
    shown = f"""select oldest_read_view_trx_id from information_schema.replica_host_status
        where server_id = '{reader}'"""

    def next_transaction():
        status = cluster.run("update counter set n = n + 1", "show engine innodb status")
        return int(re.search(r"Trx id counter (\d+)", status[0][2])[1])

    with cluster.connect(cluster.dsn_of(reader)) as report:
        check_that_a_snapshot_holds_back_the_purge(cluster, report)

        rows(report, "start transaction with consistent snapshot")
        first = next_transaction()
        until(lambda: 0 < cluster.query(shown)[0][0] < first, "the snapshot's transaction id")
        rows(report, "commit")
        until(lambda: next_transaction() > cluster.query(shown)[0][0] > first, "a later one")


def test_rows_that_ddl_numbers_come_from_the_volume(cluster):
    reader = reader_of(cluster)
    began = incarnation(cluster, reader)
    number_keyless_rows(cluster)
    cluster.await_replay()
    assert cluster.query("table people", cluster.dsn_of(reader)) == [("bob", 2)]
    await_new_life(cluster, reader, began)


async def compare_rows(config, writer):
    """The output of that part of `verify`. Its comparison of pages is slow under load."""
    console = Console(record=True)
    async with connect(config) as remote:
        logins = await instance_logins(config)
        await ReaderComparison(config, logins, remote, writer, console).run()
    return console.export_text()


def test_verify_names_only_the_tables_that_differ_while_clients_write(cluster):
    reader = reader_of(cluster)
    changes = {
        "rounded": "update rounded set f = 1.0000002",
        "cased%": "update `cased%` set s = 'A'",
        "doubled": "insert into doubled select doubled.* from doubled, (values row(1), row(2)) v",
        "busy": "update busy set s = null where n = 0",
        "widened": "alter table widened modify n bigint",
    }
    for table in (*changes, "toggled"):
        create = f"create table `{table}` (n int, f float, s text)"
        cluster.run(create, f"insert into `{table}` values (0, 1.0000001, 'a'), (1, 0, '')")
    cluster.await_replay()
    socket = cluster.directory / reader / "run" / "mysql"
    with pymysql.connect(unix_socket=str(socket), user=ADMIN, database="boreal") as admin:
        rows(admin, "set sql_log_bin = 0, global super_read_only = 0")
        for change in (*changes.values(), "create table extra (n int)"):
            rows(admin, change)
        rows(admin, "set global super_read_only = 1")
    with repeating(cluster, "update toggled set n = -n", "update busy set n = n + 1 where n > 0"):
        text = asyncio.run(compare_rows(cluster.config, cluster.writer_name()))
    cluster.run("drop table if exists extra, " + ", ".join(f"`{table}`" for table in changes))
    named = set(re.findall(rf"{reader}: boreal\.(\S+) has other rows", text))
    assert named == {*changes, "extra"}, text


def test_a_switchover_loses_nothing(cluster):
    reader = reader_of(cluster)
    with LedgerRun(cluster.dsn, "switched", clients=2, instances=watched(cluster)) as clients:
        clients.progress(5)
        cluster.boreal("failover")
        clients.progress(5, by=reader)
        settled(cluster)
    assert clients.violations() == []
    assert_equal_to_the_writer(cluster)


@pytest.mark.long
def test_the_lowest_tier_is_promoted_and_the_other_reader_keeps_its_sessions(cluster):
    other, former = reader_of(cluster), cluster.writer_name()
    with (
        added_reader(cluster, "--tier=0") as first,
        LedgerRun(cluster.dsn, "tiers", instances=watched(cluster)) as clients,
        cluster.connect(cluster.dsn_of(other)) as session,
    ):
        clients.progress(5)
        cluster.boreal("kill", former)
        clients.progress(5, other_than=former)
        assert cluster.writer_name() == first
        settled(cluster)
        assert clients.violations() == []
        assert_equal_to_the_writer(cluster)
        assert rows(session, "select count(*) from lab_tiers")[0][0] >= len(clients.commits)


def test_a_reader_leaves_a_frozen_writer_for_its_successor(cluster):
    other, former = reader_of(cluster), cluster.writer_name()
    began = incarnation(cluster, other)
    with added_reader(cluster, "--tier=0") as first:
        with LedgerRun(cluster.dsn, "frozen", clients=2, timeout_s=5) as clients:
            clients.progress(5)
            with paused(cluster, former):
                clients.progress(5, by=first)
                cluster.await_replay(other)
            settled(cluster)
        assert clients.violations() == []
        assert_equal_to_the_writer(cluster)
        assert incarnation(cluster, other) == began


def test_a_commit_without_a_write_quorum_is_not_shown(cluster):
    reader, writer = reader_of(cluster), cluster.writer_name()
    cluster.run("create table undurable (word varchar(20) primary key)")
    cluster.await_replay()
    with (
        cluster.connect() as session,
        cluster.connect(cluster.dsn_of(reader)) as reading,
        ThreadPoolExecutor(1) as pool,
    ):
        rows(reading, "select * from undurable")
        rows(session, "begin")
        rows(session, "insert into undurable values ('unacknowledged')")
        with without_write_quorum(cluster):
            commit = pool.submit(rows, session, "commit")
            until(lambda: cluster.instance_status(writer).cut_off, "the writer to lose its quorum")
            written = max((cluster.directory / writer / "mysql").glob("mysql-bin-changelog.0*"))
            assert b"unacknowledged" in written.read_bytes(), "the lease ended before the commit"
            assert rows(reading, "select * from undurable") == []
            assert not commit.done()
        commit.exception(TIMEOUT_S)
    settled(cluster)
    assert_equal_to_the_writer(cluster, across_restarts=True)


@pytest.mark.long
def test_a_reader_starts_and_serves_while_the_writer_cannot_commit(cluster):
    reader = reader_of(cluster)
    cluster.run("create table unattended (n int primary key)", "insert into unattended values (1)")
    began = incarnation(cluster, reader)
    with without_write_quorum(cluster):
        cluster.kill_pid(cluster.instance_status(reader).postgres_pid, "mysqld")
        await_new_life(cluster, reader, began)
        assert cluster.query("select n from unattended", cluster.dsn_of(reader)) == [(1,)]
    settled(cluster)


def test_a_prepared_transaction_is_settled_on_a_reader_that_started_with_it(cluster):
    cluster.run("create table prepared (n int primary key)")
    for n in (1, 2):
        insert = f"insert into prepared values ({n})"
        cluster.run(f"xa start 'x{n}'", insert, f"xa end 'x{n}'", f"xa prepare 'x{n}'")
    with added_reader(cluster) as reader:
        dsn, began = cluster.dsn_of(reader), incarnation(cluster, reader)
        with pytest.raises(pymysql.OperationalError):
            cluster.query("xa commit 'x2'", dsn)
        assert cluster.query("select n from prepared", dsn) == []
        cluster.run("xa commit 'x1'", "xa rollback 'x2'")
        assert_equal_to_the_writer(cluster)
        assert cluster.query("select n from prepared", dsn) == [(1,)]
        assert incarnation(cluster, reader) == began


@pytest.mark.long
@pytest.mark.parametrize(
    ("blocker", "change", "waits"),
    [
        ("select * from altered where 1 = 0", "alter table altered add m int", False),
        ("lock tables altered read", "insert into altered values (1)", True),
    ],
)
def test_a_session_that_blocks_replication_is_ended(cluster, blocker, change, waits):
    reader = reader_of(cluster)
    began, dsn = incarnation(cluster, reader), cluster.dsn_of(reader)
    cluster.run("drop table if exists altered", "create table altered (n int primary key)")
    cluster.await_replay()
    with cluster.connect(dsn, autocommit=False) as blocking, cluster.connect(dsn) as bystander:
        rows(blocking, blocker)
        cluster.run(change)
        if waits:
            until(lambda: cluster.instance_status(reader).replay_lag_us > 1e6, "the lag to show")
        cluster.await_replay()
        with pytest.raises(pymysql.OperationalError):
            rows(blocking, "select 1")
        assert rows(bystander, "checksum table altered") == cluster.query("checksum table altered")
    assert incarnation(cluster, reader) == began


@pytest.mark.long
def test_a_reader_follows_a_backtrack_even_if_it_was_frozen(cluster):
    reader = reader_of(cluster)
    cluster.run("create table past (n int primary key)", "insert into past values (1)")
    moment = format_lsn(cluster.instance_status(cluster.writer_name()).vdl)
    cluster.run("insert into past values (2)")
    cluster.await_replay()
    with paused(cluster, reader):
        cluster.boreal("backtrack", f"--to={moment}")
        cluster.run("insert into past values (3)")
    question, dsn = "select n from past order by n", cluster.dsn_of(reader)
    until(
        lambda: cluster.query(question, dsn, across_restarts=True) == [(1,), (3,)],
        "the reader to show the new history",
    )
    settled(cluster)
    assert_equal_to_the_writer(cluster)


@pytest.mark.long
def test_binlogs_are_kept_for_their_retention_and_purged_after(cluster):
    began = incarnation(cluster, reader := reader_of(cluster))
    cluster.run("call mysql.rds_set_configuration('binlog retention hours', 1)")
    assert cluster.query("call mysql.rds_show_configuration")[0][:2] == (
        "binlog retention hours",
        1,
    )
    with pytest.raises(pymysql.Error, match="1 to 2160"):
        cluster.run("call mysql.rds_set_configuration('binlog retention hours', 0)")
    retained = binlogs(cluster)[-1]
    fill(cluster, "logged", 20)
    log = ("logs", cluster.writer_name(), "--lines=100000")
    until(lambda: "binlogs are kept for their retention period" in cluster.boreal(*log), "a purge")
    assert retained in binlogs(cluster)[:-1]
    cluster.run("call mysql.rds_set_configuration('binlog retention hours', null)")
    until(lambda: len(binlogs(cluster)) == 1, "binlogs to be purged")
    assert_equal_to_the_writer(cluster)
    assert incarnation(cluster, reader) == began
    assert len(list((cluster.directory / reader / "mysql").glob("relay.0*"))) <= 2


@pytest.mark.long
def test_a_reader_whose_binlog_is_gone_starts_over(cluster):
    reader = reader_of(cluster)
    began = incarnation(cluster, reader)
    with paused(cluster, reader):
        # Otherwise it would be promoted, and would start over for that reason.
        until(lambda: not is_serving(cluster.entry(), reader), "the reader to count as lost")
        cluster.boreal("restart", cluster.writer_name())
        fill(cluster, "missed", 10)
        needed = binlogs(cluster)[-2]
        until(lambda: needed not in binlogs(cluster), "the writer to give up on the reader")
    await_new_life(cluster, reader, began)
    assert_equal_to_the_writer(cluster)
    assert "replication stopped" in cluster.boreal("logs", reader, "--lines=100000")


@pytest.mark.long
def test_readers_and_storage_equal_the_writer_after_a_wide_workload(cluster):
    """One reader is added amid it. It comes last: its tables slow down every comparison."""
    first = reader_of(cluster)
    began = incarnation(cluster, first)
    with cluster.connect() as session, ThreadPoolExecutor(1) as pool:
        load = pool.submit(mysql_workload.run, session)
        with LedgerRun(cluster.dsn, "added") as clients:
            clients.progress(5)
            before = len(clients.commits)
            with added_reader(cluster) as second:
                count = "select count(*) from lab_added"
                assert cluster.query(count, cluster.dsn_of(second))[0][0] >= before
                joined = incarnation(cluster, second)
                load.result()
                clients.stop()
                assert_equal_to_the_writer(cluster)
                assert (incarnation(cluster, first), incarnation(cluster, second)) == (
                    began,
                    joined,
                )
    code, text = verify(cluster)
    assert (code, "1  readers compared" in text, "left out" in text) == (0, True, False), text


def test_each_instance_has_its_own_log_tables(cluster):
    def slow_statements(name):
        cluster.query(f"select 'on {name}'", cluster.dsn_of(name))
        query = """select distinct convert(sql_text using ascii) from mysql.slow_log
            where sql_text like "select 'on %" """
        return cluster.query(query, cluster.dsn_of(name))

    reader = reader_of(cluster)
    logged = {"log_output": "TABLE", "slow_query_log": 1, "long_query_time": 0}
    cluster.boreal("settings", *(f"{name}={value}" for name, value in logged.items()))
    try:
        for name in (cluster.writer_name(), reader):
            found = until(lambda name=name: slow_statements(name), "a row in the log table")
            assert found == [(f"select 'on {name}'",)]
            cluster.await_replay()
    finally:
        cluster.boreal("settings", *(f"--reset={name}" for name in logged))
