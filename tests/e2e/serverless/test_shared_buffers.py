"""PostgreSQL's shared buffers go back to the kernel, and no page is lost or wrong afterwards.

Memory is read from /proc. To provoke races, the agent's commands also run without a pause, on the
writer and on a reader, while clients write, read, vacuum, truncate and drop.
"""

from __future__ import annotations

import json
import random
import re
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from functools import partial
from pathlib import Path

import psutil
import psycopg
import pytest

from boreal.engines.postgres.wal_positions import FLUSH_LSN, REPLAY_LSN
from compute_node.config import ADMIN
from tests.e2e.roles import ask_control
from tests.support.waiting import until

_MIB = 1 << 20
_ACCOUNTS = 20_000
_TOTALS = "select count(*), sum(balance) from accounts"
_CONFLICTS = (psycopg.errors.SerializationFailure, psycopg.errors.DeadlockDetected)


@pytest.fixture(scope="module")
def cluster(postgres):
    postgres.boreal("settings", "boreal.scale_down_delay=1")
    return postgres


def _admin(cluster, name):
    return psycopg.connect(
        **cluster.admin_address(name), user=ADMIN, dbname="postgres", autocommit=True
    )


def _shared_mib(cluster, name):
    """The shared memory that the server's processes have mapped, each page counted once."""
    postmaster, total_kib = psutil.Process(cluster.postmaster(name)), 0
    for process in (postmaster, *postmaster.children()):
        with suppress(FileNotFoundError, ProcessLookupError):
            rollup = Path(f"/proc/{process.pid}/smaps_rollup").read_text()
            total_kib += sum(map(int, re.findall(r"Pss_Shmem: +(\d+)", rollup)))
    return total_kib // 1024


def _fill(session, name, mib):
    """A row for each page, so that there is little WAL."""
    session.execute(f"create table {name} (id int, pad text) with (fillfactor = 10)")
    session.execute(
        f"insert into {name} select g, repeat('x', 500) from generate_series(1, {mib * 128}) g"
    )


@pytest.mark.long
def test_cold_and_dropped_buffers_are_returned_even_in_a_transaction(cluster):
    writer = cluster.writer_name()
    before = _shared_mib(cluster, writer)
    with cluster.connect() as session:  # it stays, for Pss counts only mapped pages

        def has_at_most(mib):
            return _shared_mib(cluster, writer) <= before + mib

        cluster.boreal("settings", "boreal.scale_down_delay=3600")
        until(lambda: cluster.query("show boreal.scale_down_delay") == [("3600",)])
        with session.transaction():
            _fill(session, "wide", 256)
            assert not has_at_most(230)
            cluster.boreal("settings", "boreal.scale_down_delay=1")
            until(partial(has_at_most, 128 + 32), "the release of cold buffers")
        assert session.execute("select count(*), max(id) from wide").fetchone() == (32768, 32768)
        session.execute("drop table wide")
        until(partial(has_at_most, 48), "the release of the dropped table's buffers")


def test_users_cannot_release_buffers(cluster):
    with cluster.connect() as session, _admin(cluster, cluster.writer_name()) as admin:
        session.execute("set boreal.release_buffers = 'all'")  # a custom variable like any other
        assert session.execute("show boreal.release_buffers").fetchone() == ("all",)
        with pytest.raises(psycopg.errors.InvalidTextRepresentation):
            admin.execute("set boreal.release_buffers = 'all'")


def _release(session, rng):
    with suppress(*_CONFLICTS, psycopg.errors.QueryCanceled):
        session.execute(f"set statement_timeout = {rng.choice((3, 0))}")  # some end midway
        session.execute("set boreal.release_buffers = 1000000")
        session.execute("set boreal.age_buffers = 1")


def _transfer(session, rng):
    one, other = rng.sample(range(_ACCOUNTS), 2)
    with suppress(*_CONFLICTS):
        session.execute(
            "update accounts set balance = balance + case id when %s then 7 else -7 end"
            " where id in (%s, %s)",
            (one, one, other),
        )


def _change_relations(session, _):
    session.execute("create table scratch as select generate_series(1, 5000) as id")
    session.execute("delete from scratch where id > 100")
    session.execute("vacuum scratch, accounts")
    assert session.execute("select sum(id) from scratch").fetchone() == (5050,)
    session.execute("drop table scratch")


def _check_totals(session, _):
    with suppress(*_CONFLICTS):
        assert session.execute(_TOTALS).fetchone() == (_ACCOUNTS, 0)


def _repeat(connect, step, seed, done):
    rng = random.Random(seed)
    with connect() as session:
        step(session, rng)
        while not done.is_set():
            step(session, rng)


@pytest.mark.parametrize("seconds", [3, pytest.param(45, marks=pytest.mark.long)])
def test_release_under_load_loses_nothing(cluster, seconds):
    writer, (reader,) = cluster.writer_name(), cluster.reader_names()
    on_reader = partial(cluster.connect, cluster.dsn_of(reader))
    with cluster.connect() as session:
        session.execute("create extension if not exists amcheck")
        session.execute("drop table if exists accounts")
        session.execute("create table accounts (id int primary key, balance int, pad char(200))")
        session.execute(f"insert into accounts select generate_series(0, {_ACCOUNTS - 1}), 0, ''")
        (end,) = session.execute(f"select {FLUSH_LSN}::text").fetchone()
    replayed = f"select {REPLAY_LSN} >= '{end}'"
    until(lambda: cluster.query(replayed, cluster.dsn_of(reader)) == [(True,)], "replay")
    work = [
        *((partial(_admin, cluster, name), _release) for name in (writer, reader)),
        *((cluster.connect, step) for step in (_transfer, _transfer, _change_relations)),
        *((connect, _check_totals) for connect in (cluster.connect, on_reader)),
    ]
    done = threading.Event()
    with ThreadPoolExecutor(len(work)) as pool:
        running = [pool.submit(_repeat, *each, seed, done) for seed, each in enumerate(work)]
        time.sleep(seconds)  # the length of the load
        done.set()
    for each in running:
        each.result()

    misses = "select heap_blks_read from pg_statio_user_tables where relname = 'accounts'"
    for dsn in (cluster.dsn, cluster.dsn_of(reader)):  # only a release makes these
        until(lambda dsn=dsn: cluster.query(misses, dsn) != [(0,)], "buffer misses")
    digest = "select sum(id::int8 * balance), count(*), sum(balance) from accounts"
    expected = cluster.query(digest)
    assert expected[0][0] != 0
    assert expected[0][1:] == (_ACCOUNTS, 0)
    by_index = "select count(*), sum(balance) from accounts where id >= 0"
    until(lambda: cluster.query(digest, cluster.dsn_of(reader)) == expected, "the reader's sums")
    for name in (writer, reader):
        with _admin(cluster, name) as session:
            session.execute("set enable_seqscan = off")
            assert session.execute(by_index).fetchone() == (_ACCOUNTS, 0)
            session.execute("select bt_index_check('accounts_pkey', true)")
            assert session.execute("select * from verify_heapam('accounts')").fetchall() == []
    cluster.boreal("verify")


@pytest.mark.long
def test_a_higher_maximum_awaits_a_restart_and_a_provisioned_reader_follows(cluster):
    first, (second,) = cluster.writer_name(), cluster.reader_names()

    def connections(name):
        dsn = cluster.dsn_of(name)
        return int(cluster.query("show max_connections", dsn, across_restarts=True)[0][0])

    def pending():
        return set(ask_control(cluster, lambda control: control.pending_restart()))

    def change(spec):
        spec.capacity.max_acu = 8
        for each in spec.instances:
            each.serverless = each.name == second

    assert (connections(first), connections(second), pending()) == (901, 901, set())
    cluster.catalog(lambda catalog: catalog.update(cluster.config.name, change))
    until(lambda: second in pending(), "a pending restart")
    cluster.boreal("restart", second)
    assert connections(second) == 1802
    until(lambda: second not in pending(), "no pending restart")
    cluster.boreal("failover")
    cluster.query("create table followed ()")
    found = "select to_regclass('followed') is not null"
    replayed = partial(cluster.query, found, cluster.dsn_of(first), across_restarts=True)
    until(lambda: replayed() == [(True,)], "the provisioned reader to follow")
    assert connections(first) == 901  # its further slots are for replay only


@pytest.mark.long
def test_a_max_connections_below_the_default_limits_connections(cluster):
    (reader,) = cluster.reader_names()

    def awaiting(*change):
        shown = json.loads(cluster.boreal("settings", "--json", *change))
        (found,) = [each for each in shown if each["name"] == "max_connections"]
        assert found["value"] == "100"
        assert "problem" not in found
        return found["awaiting_restart"]

    awaiting("max_connections=100")
    until(lambda: reader in awaiting(), "the reader to await a restart")
    cluster.boreal("restart", reader)
    until(lambda: awaiting() == [cluster.writer_name()], "only the writer to await a restart")
    assert cluster.query("show max_connections", cluster.dsn_of(reader)) == [("100",)]
    admitted = []
    with ExitStack() as sessions, pytest.raises(psycopg.OperationalError, match="slots"):
        admitted.extend(
            sessions.enter_context(psycopg.connect(cluster.dsn_of(reader))) for _ in range(100)
        )
    assert 80 <= len(admitted) <= 90  # ten are reserved, and Boreal has some sessions
    cluster.boreal("settings", "--reset=max_connections")
    until(
        lambda: reader in ask_control(cluster, lambda control: control.pending_restart()),
        "the reset to await a restart",
    )
