"""Goal: a MySQL reader on a secondary shows the primary's commits, and can take over.

Method: one encrypted global cluster for the module. CHECKSUM TABLE and `gtid_executed` compare the
regions, and an unchanged incarnation shows that a reader did not get there by starting over.
"""

from __future__ import annotations

import signal
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import psutil
import pymysql
import pytest

from boreal.names import REPLICATOR
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import NODES
from tests.e2e.mysql.cluster import rows
from tests.e2e.mysql.test_readers import (
    READ_ONLY,
    binlogs,
    check_that_a_snapshot_holds_back_the_purge,
    fill,
    incarnation,
    number_keyless_rows,
    paused,
)
from tests.e2e.regions.mysql import assert_equal, next_id, reader_of, server_uuid
from tests.e2e.regions.test_global_endpoint import global_sessions_move
from tests.e2e.regions.test_instances import await_topology, check_that_the_rpo_blocks_commits
from tests.e2e.roles import await_new_life
from tests.support import mysql_workload
from tests.support.regions import global_cluster, partitioned, settled
from tests.support.waiting import TIMEOUT_S, until

MIB = 1024 * 1024
LONG_MIB = 48


@pytest.fixture(scope="module")
def shared_pair(east, west):
    with global_cluster(east, west, "mysql", encrypt=True) as pair:
        yield pair


@pytest.fixture
def pair(shared_pair):
    reader_of(shared_pair.secondary)
    yield shared_pair
    shared_pair.primary.run("drop database boreal", "create database boreal")


@contextmanager
def without_restart(secondary):
    reader = reader_of(secondary)
    began = incarnation(secondary, reader)
    yield reader
    assert incarnation(secondary, reader) == began


def test_a_reader_applies_the_primarys_commits_and_refuses_its_own(pair):
    primary, secondary = pair.primary, pair.secondary
    with without_restart(secondary) as reader:
        primary.run(
            "create table notes (n int primary key)",
            *("xa start 'x'", "insert into notes values (1)", "xa end 'x'", "xa prepare 'x'"),
            "flush binary logs",
            "xa commit 'x'",
        )
        vdl = primary.instance_status(primary.writer_name()).vdl
        until(lambda: secondary.instance_status(reader).replay_lsn >= vdl, "the reader's report")
        with secondary.connect(secondary.reader_dsn) as session:
            assert rows(session, "select n, @@event_scheduler from notes") == [(1, "OFF")]
            with pytest.raises(pymysql.OperationalError) as refusal:
                rows(session, "insert into notes values (2)")
        assert refusal.value.args[0] == READ_ONLY
        until(lambda: secondary.instance_status(reader).replay_lag_us == 0, "no lag")


@pytest.mark.long
def test_a_readers_snapshot_holds_back_the_primarys_purge(pair):
    with pair.secondary.connect(pair.secondary.reader_dsn) as report:
        check_that_a_snapshot_holds_back_the_purge(pair.primary, report)


def test_rows_that_ddl_numbers_come_from_the_regions_volume(pair):
    began = incarnation(pair.secondary, reader := reader_of(pair.secondary))
    number_keyless_rows(pair.primary)
    await_new_life(pair.secondary, reader, began)
    assert_equal(pair.primary, pair.secondary)


def test_the_secondary_of_an_encrypted_primary_is_encrypted(pair):
    secret = "in-no-file-of-the-secondary"
    pair.primary.run("create table words (word text)", f"insert into words values ('{secret}')")
    assert_equal(pair.primary, pair.secondary)
    assert pair.secondary.entry().spec.encrypted
    assert not pair.secondary.stores_in_the_clear(pair.name, secret)


def test_the_rpo_blocks_commits_while_the_secondary_is_away(pair, west):
    check_that_the_rpo_blocks_commits(pair, west)


def test_a_switchover_and_back_keeps_commits_counters_and_accounts(pair, authorities):
    first, second = pair.primary, pair.secondary
    first.run("create table counted (id serial)", "create user jane identified by 'hers'")
    ids, password, uuid = [next_id(first)], first.config.password, server_uuid(first)
    with LedgerRun(first.global_dsn, "switched", clients=2) as clients:
        for former, target in ((first, second), (second, first)):
            clients.progress(5)
            reader_of(target)
            with global_sessions_move(former, target, authorities):
                target.switch_over_here(pair.name)
            clients.progress(5)
            ids.append(next_id(target))
            settled(former, target)
            await_topology(former, (former.region, False), (target.region, True))
            for dsn in (target.dsn, former.reader_dsn):
                target.connect(dsn, password=password).close()
                target.connect(dsn, user="jane", password="hers", database=None).close()
    assert clients.violations() == []
    assert ids == [1, 2, 3]
    assert server_uuid(first) == uuid
    assert_equal(first, second)
    assert first.gtids().count(":") == 2


@contextmanager
def stopped_within_a_commit(pair):
    """The primary loses its write quorum while a long transaction is partly in both volumes."""
    primary, secondary = pair.primary, pair.secondary
    fill(primary, "seed", 1)
    primary.run("create table wide like seed", "flush binary logs")
    writer, reader = primary.writer_name(), reader_of(secondary)
    binlog = primary.directory / writer / "mysql" / binlogs(primary)[-1]
    fleet = type(primary)(primary.config.fleet.directory)
    nodes = [psutil.Process(fleet.pid(name)) for name in NODES[:3]]
    with primary.connect() as session, ThreadPoolExecutor(1) as pool:
        rows(session, "begin")
        for _ in range(LONG_MIB):
            rows(session, "insert into wide (body) select body from seed")
        began = primary.instance_status(writer).flush_lsn
        commit = pool.submit(rows, session, "commit")
        until(lambda: binlog.stat().st_size > MIB, "the commit to begin")
        until(lambda: primary.instance_status(writer).vdl > began + 4 * MIB, "a durable part")
        for node in nodes:
            node.send_signal(signal.SIGSTOP)
        try:
            until(lambda: secondary.instance_status(reader).replay_lsn > began + 4 * MIB)
            assert secondary.read("select count(*) from wide") == [(0,)]
            yield
        finally:
            for node in nodes:
                node.send_signal(signal.SIGCONT)
        commit.exception(TIMEOUT_S)


def test_a_transaction_that_the_primarys_crash_cuts_is_never_shown(pair):
    primary, secondary = pair.primary, pair.secondary
    mysqld = primary.instance_status(primary.writer_name()).postgres_pid
    with without_restart(secondary):
        with stopped_within_a_commit(pair):
            primary.kill_pid(mysqld, "mysqld")
        primary.run("insert into wide (body) values ('later')")
        assert_equal(primary, secondary)
        assert secondary.read("select body from wide") == [(b"later",)]


@pytest.mark.long
def test_a_reader_that_starts_within_a_transaction_gets_all_of_it(pair):
    primary, secondary = pair.primary, pair.secondary
    reader = reader_of(secondary)
    with stopped_within_a_commit(pair):
        former = secondary.instance_status(reader)
        secondary.kill_pid(former.postgres_pid, "mysqld")
        await_new_life(secondary, reader, former.incarnation)
        began = incarnation(secondary, reader)
    assert_equal(primary, secondary)
    assert secondary.read("select count(*) from wide") == [(LONG_MIB,)]
    assert incarnation(secondary, reader) == began


@pytest.mark.long
def test_a_frozen_reader_finds_purged_binlogs_in_the_wal(pair):
    primary, secondary = pair.primary, pair.secondary
    with without_restart(secondary) as reader:
        with paused(secondary, reader):
            needed = binlogs(primary)[-1]
            fill(primary, "missed", 20)
            primary.take_bundle()
            until(lambda: needed not in binlogs(primary), "a purge")
        assert_equal(primary, secondary)


@pytest.mark.long
def test_a_reader_serves_and_starts_without_its_replicator(pair, west):
    primary, secondary = pair.primary, pair.secondary
    reader = reader_of(secondary)
    primary.run("create table kept (n int primary key)", "insert into kept values (1)")
    assert_equal(primary, secondary)
    with paused(west, REPLICATOR):
        primary.run("insert into kept values (2)")
        former = secondary.instance_status(reader)
        secondary.kill_pid(former.postgres_pid, "mysqld")
        await_new_life(secondary, reader, former.incarnation)
        assert secondary.read("select n from kept") == [(1,)]
    assert_equal(primary, secondary)


@pytest.mark.long
def test_readers_equal_the_primary_after_a_wide_workload_amid_which_one_is_added(pair):
    primary, secondary = pair.primary, pair.secondary
    with (
        without_restart(secondary) as first,
        primary.connect() as session,
        ThreadPoolExecutor(1) as pool,
    ):
        load = pool.submit(mysql_workload.run, session)
        with LedgerRun(primary.dsn, "added") as clients:
            clients.progress(5)
            secondary.boreal("add-reader")
            (second,) = set(secondary.instances) - {first}
            joined = incarnation(secondary, second)
            load.result()
        assert_equal(primary, secondary)
        assert incarnation(secondary, second) == joined
        secondary.boreal("remove-reader", second)


def test_after_a_failover_the_former_primary_rejoins_without_its_lost_commit(pair, east, west):
    first, second = pair.primary, pair.secondary
    first.run("create table kept (n int primary key)", "insert into kept values (1)")
    assert_equal(first, second)
    former_uuid = server_uuid(first)
    with partitioned(east, west):
        second.fail_over_here(pair.name)
        first.run("insert into kept values (2)")
        second.run("insert into kept values (3)")
    assert settled(first, second) == (second, first)
    reader_of(first)
    assert_equal(second, first, across_restarts=True)
    assert first.read("select n from kept") == [(1,), (3,)]
    (snapshot,) = east.tails()
    east.drop(snapshot)
    first.switch_over_here(pair.name)
    assert settled(first, second) == (first, second)
    assert server_uuid(first) != former_uuid, "the lost commit's GTID must not be used again"
