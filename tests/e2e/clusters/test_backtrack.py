"""Goal: a cluster under load backtracks to the exact state of any time, and forward again.

Method: a client records when each commit was sent and acknowledged. The state at a time must have
every row acknowledged before it, and none sent after it.
"""

from __future__ import annotations

import random
import re
import time
from collections.abc import Iterator
from contextlib import contextmanager
from datetime import UTC, datetime
from typing import NamedTuple

import pytest

from boreal.urls import with_database
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.disks import whole
from tests.e2e.local import LocalCluster
from tests.e2e.roles import settled

READERS = 1


class Commit(NamedTuple):
    """One row. Times are those of the machine's clock, as PostgreSQL's are."""

    number: int
    asked: float
    answered: float


def commits(cluster: LocalCluster, name: str, numbers: range) -> list[Commit]:
    done = []
    with cluster.connect() as connection:
        for number in numbers:
            asked = time.time()
            connection.execute("insert into ledger values (%s, %s)", (name, number))
            done.append(Commit(number, asked, time.time()))
    return done


def backtrack(cluster: LocalCluster, to: str) -> str:
    """Backtrack, and return the target that undoes it."""
    told = cluster.boreal("backtrack", f"--to={to}")
    match = re.search(r"backtrack --to '([^']+)'", told)
    assert match is not None, told
    return match[1]


def rows(cluster: LocalCluster, name: str) -> set[int]:
    return {n for (n,) in cluster.query(f"select n from ledger where client = '{name}'")}


def check_state(cluster: LocalCluster, name: str, done: list[Commit], unix_s: float) -> None:
    found = rows(cluster, name)
    missing = {each.number for each in done if each.answered < unix_s} - found
    surplus = {each.number for each in done if each.asked > unix_s} & found
    assert not missing
    assert not surplus


def text(unix_s: float) -> str:
    return datetime.fromtimestamp(unix_s, UTC).isoformat()


@contextmanager
def load(cluster: LocalCluster) -> Iterator[None]:
    """Background writes that reconnect after each backtrack."""
    with LedgerRun(cluster.dsn):
        yield


def times_between(done: list[Commit], count: int, seed: int) -> list[float]:
    chance = random.Random(seed)
    return [chance.uniform(done[0].answered, done[-1].asked) for _ in range(count)]


def test_there_and_back_under_load(cluster: LocalCluster) -> None:
    """A storage node misses the last backtrack, and must get that state too.

    DROP DATABASE is special: it invalidates the database and deletes its files before it commits.
    """
    name, shop = "there and back", with_database(cluster.dsn, "shop")
    cluster.query("create database shop")
    cluster.query("create unlogged table orders as select generate_series(1, 1000) n", shop)
    cluster.query("create table precious as select n from generate_series(1, 5000) n")
    done = commits(cluster, name, range(200))
    before = time.time()
    cluster.query("drop database shop with (force)")  # no other commit lies between
    with load(cluster):
        cluster.query("drop table precious")
        undo = backtrack(cluster, text(before))
        assert cluster.query("select count(*) from orders", shop) == [(1000,)]
        for dsn in (cluster.dsn, cluster.reader_dsn):
            assert cluster.query("select count(*) from precious", dsn) == [(5000,)]
        (unix_s,) = times_between(done, 1, seed=1)
        backtrack(cluster, text(unix_s))
        check_state(cluster, name, done, unix_s)
        cluster.boreal("kill", "sn-2")
        backtrack(cluster, undo)
        cluster.boreal("restart", "sn-2")
        assert cluster.query("select to_regclass('precious') is null") == [(True,)]
    assert rows(cluster, name) == set(range(200))
    whole(cluster)
    assert "0  pages differ" in cluster.boreal("verify")


def test_an_lsn_past_the_end_of_the_wal_is_refused(cluster: LocalCluster) -> None:
    told = cluster.boreal("clone", "future", "--at=FF/1000000", check=False)
    assert "is past the end of the WAL" in told
    assert "future" not in cluster.boreal("clusters")


@pytest.mark.long
@pytest.mark.timeout(3600)
def test_a_hundred_times(cluster: LocalCluster) -> None:
    """Failovers and bundles lie between them."""
    name, done = "a hundred times", []
    for stretch in range(6):
        done += commits(cluster, name, range(100 * stretch, 100 * (stretch + 1)))
        if stretch % 2:
            cluster.boreal("failover")
            settled(cluster)  # the former writer is the next one's target
        else:
            cluster.take_bundle()
    with load(cluster):
        for unix_s in times_between(done, 100, seed=7):
            backtrack(cluster, text(unix_s))
            check_state(cluster, name, done, unix_s)
    assert "0  pages differ" in cluster.boreal("verify")


def test_a_state_that_is_not_kept_is_refused(cluster: LocalCluster) -> None:
    def home() -> tuple[str, int]:
        volume = cluster.status()["volume"]
        return volume["id"], volume["epoch"]

    before = home()
    for to, why in (("100 days ago", "the oldest state that is kept"), ("9999-01-01", "to come")):
        assert why in cluster.boreal("backtrack", f"--to={to}", check=False)
    assert home() == before
