"""Goal: a reader shows consistent snapshots of committed data, and is read-only.

Method: a cluster with two readers, queried on their own ports while the writer works, by sequential
scan and by index.
"""

from __future__ import annotations

import contextlib
import random
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from typing import Any, Self

import psutil
import psycopg
import pytest

from boreal.urls import with_database
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import LocalCluster
from tests.e2e.roles import await_answer, await_feedback, await_new_life, await_replay, settled
from tests.support.waiting import TIMEOUT_S, until

READERS = 2


_ACCOUNTS = 2000
_TOTAL = 100 * _ACCOUNTS
_LOAD_S = 2.0

Rows = list[tuple[Any, ...]]


def test_readers_see_what_is_written(cluster: LocalCluster) -> None:
    cluster.query("create table seen (id int primary key, body text)")
    cluster.query("insert into seen select n, repeat('x', 3000) from generate_series(1, 500) n")
    cluster.query("create index on seen (body)")
    cluster.query("delete from seen where id % 5 = 0")
    await_replay(cluster)
    for name in cluster.reader_names():
        dsn = cluster.dsn_of(name)
        assert cluster.query("select count(*), sum(length(body)) from seen", dsn) == [
            (400, 400 * 3000)
        ]
        assert cluster.query("select pg_is_in_recovery()", dsn) == [(True,)]
    cluster.query("truncate seen")
    cluster.query("insert into seen values (1, 'after')")
    await_replay(cluster)
    for name in cluster.reader_names():
        assert cluster.query("select * from seen", cluster.dsn_of(name)) == [(1, "after")]


def test_each_commit_reaches_a_reader(cluster: LocalCluster) -> None:
    """One at a time, with no later WAL that could push a commit along."""
    cluster.query("create table steps (n int)")
    (name, _) = cluster.reader_names()
    await_replay(cluster)
    with cluster.connect() as writer, cluster.connect(cluster.dsn_of(name)) as reader:
        for number in range(1, 51):
            writer.execute("insert into steps values (%s)", (number,))
            _await_step(reader, number)


def _await_step(reader: psycopg.Connection[Any], number: int) -> None:
    def there() -> bool:
        return reader.execute("select max(n) from steps").fetchone() == (number,)

    until(there, f"commit {number}")


@pytest.mark.parametrize(
    "statement",
    [
        "insert into ledger values ('reader', 1)",
        "update ledger set n = 0",
        "delete from ledger",
        "create table t (n int)",
        "create temporary table t (n int)",
        "select nextval('numbers')",
        "select * from ledger for update",
        "vacuum ledger",
    ],
)
def test_a_reader_refuses_to_write(cluster: LocalCluster, statement: str) -> None:
    cluster.query("create sequence if not exists numbers")
    await_replay(cluster)
    for dsn in (cluster.reader_dsn, *map(cluster.dsn_of, cluster.reader_names())):
        with cluster.connect(dsn) as session, pytest.raises(psycopg.Error) as refused:
            session.execute(statement.encode())
        assert refused.value.sqlstate == "25006"


def test_remote_apply_waits_for_every_reader(cluster: LocalCluster) -> None:
    cluster.query("create table applied as select 0 as n")
    await_replay(cluster)
    with contextlib.ExitStack() as stack:
        writer = stack.enter_context(cluster.connect())
        readers = [
            stack.enter_context(cluster.connect(cluster.dsn_of(name)))
            for name in cluster.reader_names()
        ]
        writer.execute("set synchronous_commit = remote_apply")
        for number in range(1, 51):
            writer.execute("update applied set n = %s", (number,))
            seen = [reader.execute("select n from applied").fetchone() for reader in readers]
            assert seen == [(number,)] * len(readers)


def test_a_reader_that_is_unused_holds_back_no_vacuum(cluster: LocalCluster) -> None:
    def all_visible_at_once() -> bool:
        """False also if a transaction on the writer, an autoanalyze perhaps, was in the way."""
        with cluster.connect() as writer:
            writer.execute("drop table if exists loaded")
            writer.execute("create table loaded (n int) with (autovacuum_enabled = off)")
            writer.execute("insert into loaded select generate_series(1, 10000)")
            writer.execute("vacuum loaded")
            pages = "select relallvisible, relpages from pg_class where relname = 'loaded'"
            visible, total = writer.execute(pages).fetchone() or (0, 0)
            return int(visible) == int(total) > 40

    until(all_visible_at_once, "vacuum to find all that was loaded just before")


def test_what_a_query_on_a_reader_sees_is_not_vacuumed(cluster: LocalCluster) -> None:
    """Also from the first query on a reader that was unused until then."""
    cluster.query("create table watched (n int) with (autovacuum_enabled = off)")
    cluster.query("insert into watched select generate_series(1, 1000)")
    await_replay(cluster)
    await_feedback(cluster, holds=False)
    (name, *_) = cluster.reader_names()
    count = "select count(*) from watched"
    with cluster.connect(cluster.dsn_of(name)) as session:
        session.execute("begin transaction isolation level repeatable read")
        assert session.execute(count.encode()).fetchone() == (1000,)
        await_feedback(cluster, holds=True)
        with cluster.connect() as writer:
            writer.execute("delete from watched")
            writer.execute("vacuum watched")
            kept = "select pg_relation_size('watched') > 0"
            assert writer.execute(kept.encode()).fetchone() == (True,)
        await_replay(cluster, name)  # which nothing holds up
        assert session.execute(count.encode()).fetchone() == (1000,)


@pytest.mark.long
def test_a_schema_change_cancels_what_is_in_its_way_and_vacuum_nothing(
    cluster: LocalCluster,
) -> None:
    (name, *_) = cluster.reader_names()
    dsn = cluster.dsn_of(name)
    delay = "max_standby_streaming_delay"
    assert cluster.query(f"show {delay}", dsn) == [("14s",)]
    cluster.boreal("settings", f"{delay}=1s")
    await_answer(cluster, f"show {delay}", [("1s",)], dsn)
    for table in ("changed", "cleaned"):
        cluster.query(f"create table {table} (n int) with (autovacuum_enabled = off)")
        cluster.query(f"insert into {table} select generate_series(1, 1000)")
    await_replay(cluster)

    def outcome(table: str) -> str | None:
        with cluster.connect(dsn) as session:
            try:
                session.execute(f"select sum(n), pg_advisory_lock_shared(1) from {table}".encode())
            except psycopg.Error as error:
                return error.sqlstate
        return "done"

    with ThreadPoolExecutor() as pool, cluster.connect(dsn) as gate:
        gate.execute("select pg_advisory_lock(1)")
        running = [pool.submit(outcome, table) for table in ("changed", "cleaned")]
        both = "select count(*) from pg_stat_activity where wait_event = 'advisory'"
        await_answer(cluster, both, [(2,)], dsn)
        await_feedback(cluster, holds=True)
        cluster.query("delete from cleaned where n < 900")
        cluster.query("vacuum cleaned")
        cluster.query("alter table changed add column m int")
        await_replay(cluster, name)
    assert [each.result() for each in running] == ["40001", "done"]
    cluster.boreal("settings", f"--reset={delay}")


# --- what drivers ask -----------------------------------------------------------------------------


def test_instances_know_who_they_are(cluster: LocalCluster) -> None:
    who = "select pg_catalog.aurora_db_instance_identifier()"
    for name in cluster.instances:
        assert cluster.query(who, cluster.dsn_of(name)) == [(name,)]
    assert cluster.query(who) == [(cluster.writer_name(),)]
    assert cluster.query(who, cluster.reader_dsn)[0][0] in cluster.reader_names()


def test_every_instance_tells_the_topology_in_any_database(cluster: LocalCluster) -> None:
    cluster.query("create database later template template0")
    cluster.query("insert into ledger values ('topology', 1)")
    await_replay(cluster)
    writer = cluster.writer_name()
    expected = [(name, name == writer) for name in cluster.instances]
    topology = """
        select server_id, session_id = 'MASTER_SESSION_ID' from aurora_replica_status()
        where now() - last_update_timestamp < interval '10 s' and durable_lsn > 0
          and coalesce(replica_lag_in_msec, 0) >= 0
        order by 1
    """
    for name in cluster.instances:
        for database in ("postgres", "later"):
            dsn = with_database(cluster.dsn_of(name), database)
            await_answer(cluster, topology, expected, dsn)
    lags = cluster.query(
        "select replica_lag_in_msec is null, highest_lsn_rcvd is null from aurora_replica_status()"
        f" where server_id <> '{writer}'"
    )
    assert lags == [(False, False)] * 2
    cluster.query("drop database later")


# --- one moment at a time -------------------------------------------------------------------------


class Mover(threading.Thread):
    """Moves amounts between accounts, so that their sum never changes, and vacuums them."""

    def __init__(self, dsn: str, seed: int, *, vacuums: bool) -> None:
        super().__init__(name=f"mover {seed}")
        self._dsn = dsn
        self._random = random.Random(seed)
        self._vacuums = vacuums
        self._stopping = threading.Event()
        self.moves = 0
        self.failure: psycopg.Error | None = None

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, *exc: object) -> None:
        self._stopping.set()
        self.join(60)
        assert not self.is_alive()
        assert self.failure is None, self.failure

    def run(self) -> None:
        try:
            with psycopg.connect(self._dsn, autocommit=True) as session:
                while not self._stopping.is_set():
                    self._vacuum(session) if self._vacuums else self._move(session)
                    self.moves += 1
        except psycopg.Error as error:
            self.failure = error

    def _move(self, session: psycopg.Connection[Any]) -> None:
        giver, taker = sorted(self._random.sample(range(1, _ACCOUNTS + 1), 2))
        amount = self._random.randint(1, 50)
        with session.transaction():
            update = "update accounts set amount = amount + %s, moved = moved + 1 where id = %s"
            session.execute(update, (-amount, giver))
            session.execute(update, (amount, taker))

    def _vacuum(self, session: psycopg.Connection[Any]) -> None:
        session.execute("vacuum (index_cleanup on, truncate off) accounts")
        self._stopping.wait(0.2)


@pytest.mark.parametrize("load_s", [_LOAD_S, pytest.param(60.0, marks=pytest.mark.long)])
def test_a_snapshot_on_a_reader_stays_what_it_is(cluster: LocalCluster, load_s: float) -> None:
    """Those of many short transactions, and one on each reader that lasts all the time."""
    cluster.query("drop table if exists accounts")
    cluster.query("create table accounts (id int primary key, amount int, moved int default 0)")
    cluster.query("create index on accounts (amount)")
    cluster.query(f"insert into accounts select n, 100 from generate_series(1, {_ACCOUNTS}) n")
    await_replay(cluster)
    with contextlib.ExitStack() as stack:
        sessions = [
            stack.enter_context(cluster.connect(cluster.dsn_of(name)))
            for name in cluster.reader_names()
        ]
        lasting = [
            stack.enter_context(cluster.connect(cluster.dsn_of(name)))
            for name in cluster.reader_names()
        ]
        until(lambda: _readers_with_xmin(cluster) == READERS, "every reader to hold back vacuum")
        movers = [Mover(cluster.dsn, seed, vacuums=seed == 0) for seed in range(3)]
        for mover in movers:
            stack.enter_context(mover)
        for session in lasting:
            session.execute("begin transaction isolation level repeatable read")
        first = [session.execute(_DIGEST.encode()).fetchall() for session in lasting]
        moved: list[int] = []
        deadline = time.monotonic() + load_s

        def looked_enough() -> bool:
            moved.extend(map(_look_at_one_moment, sessions))
            assert [session.execute(_DIGEST.encode()).fetchall() for session in lasting] == first
            changes = min(len(set(moved)), *(mover.moves for mover in movers))
            return changes > 3 and time.monotonic() > deadline

        until(looked_enough, "the readers to see the accounts change", load_s + TIMEOUT_S)
    await_replay(cluster)
    everybody = [_by_every_way(cluster, cluster.dsn_of(name)) for name in cluster.instances]
    assert everybody[1:] == everybody[:-1]


def _readers_with_xmin(cluster: LocalCluster) -> int:
    followers = cluster.instance_status(cluster.writer_name()).followers
    return sum(bool(each.oldest_xmin) for each in followers)


def _look_at_one_moment(session: psycopg.Connection[Any]) -> int:
    """Query several times in one transaction; return the number of moves it saw."""
    looks: list[tuple[Any, ...]] = []
    with session.transaction():
        session.execute("set transaction isolation level repeatable read")
        for path in ("seqscan", "indexscan", "seqscan"):
            others = {
                "seqscan": ("indexscan", "bitmapscan"),
                "indexscan": ("seqscan", "bitmapscan"),
            }
            for other in others[path]:
                session.execute(f"set local enable_{other} = off".encode())
            session.execute(f"set local enable_{path} = on".encode())
            looks.append(session.execute(_DIGEST.encode()).fetchall()[0])
            session.execute("select pg_sleep(0.05)")
    assert len(set(looks)) == 1, "one snapshot, several states"
    (count, total, moves, _) = looks[0]
    assert (count, total) == (_ACCOUNTS, _TOTAL)
    return int(moves)


_DIGEST = """
    select count(*), sum(amount), sum(moved), sum(hashtext(id || ':' || amount)::bigint)
    from accounts where id > 0
"""


def _by_every_way(cluster: LocalCluster, dsn: str) -> Rows:
    """What scans of the table and of both indexes say; they must say the same."""
    ways = {
        "table": ("indexscan", "bitmapscan", "indexonlyscan"),
        "key": ("seqscan", "bitmapscan"),
        "bitmap": ("seqscan", "indexscan", "indexonlyscan"),
    }
    found = []
    with cluster.connect(dsn) as session:
        for condition in ("id > 0", "amount > -1000000"):
            for others in ways.values():
                session.execute("reset all")
                for other in others:
                    session.execute(f"set enable_{other} = off".encode())
                question = _DIGEST.replace("id > 0", condition)
                found.append(session.execute(question.encode()).fetchall()[0])
    assert len(set(found)) == 1, "a table and its index disagree"
    return found


# --- coming and going -----------------------------------------------------------------------------


def test_frozen_readers_do_not_delay_commits(cluster: LocalCluster) -> None:
    readers = cluster.reader_names()
    with LedgerRun(cluster.dsn) as client:
        client.progress(10)
        for name in readers:
            cluster.boreal("pause", name)
        client.progress(30)
        for name in readers:
            cluster.boreal("resume", name)
        client.progress(10)
    assert client.errors == []
    settled(cluster)
    await_replay(cluster)
    count = "select count(*) from lab_ledger"
    expected = cluster.query(count)
    for name in readers:
        assert cluster.query(count, cluster.dsn_of(name)) == expected


@pytest.mark.long
@pytest.mark.expects("restart")
def test_a_reader_with_one_frozen_process_is_restarted(cluster: LocalCluster) -> None:
    first, second = (psutil.Process(cluster.postmaster(name)) for name in cluster.reader_names())
    (startup,) = (each for each in second.children() if _is_startup_process(each))
    first.suspend()
    startup.suspend()
    until(lambda: not (first.is_running() or second.is_running()), "both servers to be ended")
    settled(cluster)


def _is_startup_process(process: psutil.Process) -> bool:
    try:
        return re.search(r": startup\b", " ".join(process.cmdline())) is not None
    except psutil.NoSuchProcess:
        return False


@pytest.mark.long
def test_a_frozen_reader_holds_up_no_remote_apply_for_long(cluster: LocalCluster) -> None:
    frozen, other = cluster.reader_names()
    cluster.query("create table patient (n int)")
    await_replay(cluster)
    cluster.boreal("pause", frozen)
    try:
        with cluster.connect() as writer:
            writer.execute("set synchronous_commit = remote_apply")
            writer.execute("insert into patient values (1)")
            assert cluster.query("select n from patient", cluster.dsn_of(other)) == [(1,)]
        lagging = "select server_id from aurora_replica_status() where replica_lag_in_msec > 2000"
        await_answer(cluster, lagging, [(frozen,)], cluster.dsn)
    finally:
        cluster.boreal("resume", frozen)
    settled(cluster)
    await_replay(cluster)
    assert cluster.query("select n from patient", cluster.dsn_of(frozen)) == [(1,)]


@pytest.mark.parametrize("how", ["kill", pytest.param("restart", marks=pytest.mark.long)])
def test_a_reader_comes_back(cluster: LocalCluster, how: str) -> None:
    before = settled(cluster)
    name = cluster.reader_names()[0]
    with LedgerRun(cluster.dsn) as client:
        client.progress(10)
        former = cluster.instance_status(name).incarnation
        cluster.boreal(how, name)
        await_new_life(cluster, name, former)
        client.progress(10)
    assert client.errors == []
    after = settled(cluster)
    assert (after.writer, after.volume.epoch) == (before.writer, before.volume.epoch)
    await_replay(cluster, name)
    count = "select count(*) from lab_ledger"
    assert cluster.query(count, cluster.dsn_of(name)) == cluster.query(count)
    assert client.violations() == []


@pytest.mark.long
def test_a_reader_is_added_and_removed(cluster: LocalCluster) -> None:
    cluster.query(
        "create table large with (autovacuum_enabled = off)"  # it would touch every page
        " as select n, repeat('y', 1000) b from generate_series(1, 15000) n"
    )
    cluster.query("vacuum full large")  # so none of it is hot
    ((size, path),) = cluster.query(
        "select pg_relation_size('large'), pg_relation_filepath('large')"
    )
    cluster.take_bundle()  # a new reader replays the WAL since the last bundle, and reads its pages
    before = set(cluster.instances)
    count = len(cluster.events())
    printed = cluster.boreal("add-reader", "--tier=7")
    (name,) = set(cluster.instances) - before
    dsn = cluster.dsn_of(name)
    assert printed.splitlines()[-1] == dsn
    cluster.connect(dsn).close()  # at the first attempt
    assert cluster.query("select b from large where ctid = '(0,1)'", dsn) == [("y" * 1000,)]
    row = next(row for row in cluster.status()["compute"] if row["name"] == name)
    assert (row["role"], row["tier"]) == ("reader", 7)
    assert (cluster.pgdata(name) / path).stat().st_blocks * 512 < size // 10
    assert cluster.query("select count(*) from large", dsn) == [(15_000,)]
    cluster.boreal("remove-reader", name)
    assert set(cluster.instances) == before
    assert not (cluster.directory / name).exists()
    with pytest.raises(psycopg.OperationalError):
        cluster.connect(dsn)
    told = [event["kind"] for event in cluster.events()[count:] if event["instance"] == name]
    assert (told[0], told[-1]) == ("instance_added", "instance_removed")
    settled(cluster)
