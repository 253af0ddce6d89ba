"""Goal: prepared transactions survive whatever starts an instance anew, however many
subtransactions they have, and stay invisible until they are committed.

Method: with more than 64 subtransactions open, every bundle brings WAL of its own. A bundle taken
right after a promotion begins in a WAL page that the timeline before it began.
"""

from __future__ import annotations

from contextlib import closing

import pytest

from tests.e2e.clones import clone
from tests.e2e.local import LocalCluster
from tests.e2e.roles import await_replay, settled

_COUNTS = "select gid, count(*) from prepared group by gid"


def subtransactions(gid: str, count: int) -> str:
    """Statements that leave a transaction open, with a row from each of `count` subtransactions."""
    insert = f"insert into prepared values ('{gid}');"
    undone = f"savepoint u; {insert} rollback to u; release u;"
    return f"begin; {undone}" + f"savepoint s; {insert} release s;" * count


def prepare(cluster: LocalCluster, counts: dict[str, int]) -> None:
    cluster.query("drop table if exists prepared; create table prepared (gid text)")
    for gid, count in counts.items():
        cluster.query(f"{subtransactions(gid, count)} prepare transaction '{gid}'")


def check(cluster: LocalCluster, pending: set[str], committed: dict[str, int]) -> None:
    settled(cluster)
    assert {gid for (gid,) in cluster.query("select gid from pg_prepared_xacts")} == pending
    await_replay(cluster)
    for name in cluster.instances:
        assert dict(cluster.query(_COUNTS, cluster.dsn_of(name))) == committed, name


def test_65_subtransactions_and_two_restarts(cluster: LocalCluster) -> None:
    prepare(cluster, {"a": 65})
    for _ in range(2):
        cluster.boreal("restart", "db-1")
    check(cluster, {"a"}, {})
    cluster.query("commit prepared 'a'")
    check(cluster, set(), {"a": 65})


def test_a_promoted_reader_commits_one_and_rolls_back_another(cluster: LocalCluster) -> None:
    """The reader starts after the first was prepared, and replays the second."""
    prepare(cluster, {"before": 65})
    cluster.boreal("add-reader")
    cluster.query(f"{subtransactions('after', 3)} prepare transaction 'after'")
    cluster.boreal("kill", "db-1")
    check(cluster, {"before", "after"}, {})
    assert cluster.writer_name() == "db-2"
    cluster.query("commit prepared 'after'")
    cluster.query("rollback prepared 'before'")
    check(cluster, set(), {"after": 3})
    cluster.boreal("failover")
    cluster.boreal("remove-reader", "db-2")


@pytest.mark.long
def test_starts_from_a_bundle_that_is_several_timelines_old(cluster: LocalCluster) -> None:
    prepare(cluster, {"a": 65})
    cluster.boreal("restart", "db-1")
    cluster.take_bundle()
    for _ in range(3):
        cluster.boreal("kill", "db-1")
        check(cluster, {"a"}, {})
    cluster.query("commit prepared 'a'")
    cluster.kill_cold()
    check(cluster, set(), {"a": 65})


@pytest.mark.long
def test_across_crashes_failovers_clones_and_backtracks(cluster: LocalCluster) -> None:
    counts = {"few": 3, "many": 65, "thousands": 5000, "undone": 200}
    prepare(cluster, counts)
    with closing(cluster.connect()) as cut_off:
        cut_off.execute(subtransactions("cut off", 3000))
        cluster.take_bundle()
        cluster.kill_cold()
    check(cluster, set(counts), {})
    cluster.take_bundle()  # those that were cut off are unfinished for ever
    cluster.boreal("add-reader")
    for _ in range(3):
        check(cluster, set(counts), {})
        cluster.boreal("failover")
        cluster.take_bundle()
    ((before,),) = cluster.query("select pg_current_wal_flush_lsn()::text")
    with clone(cluster, "copy") as copy:
        for _ in range(2):
            copy.boreal("restart", "db-1")
        copy.query("commit prepared 'thousands'")
        assert copy.query(_COUNTS) == [("thousands", 5000)]
    cluster.query("commit prepared 'many'")
    cluster.query("rollback prepared 'undone'")
    check(cluster, {"few", "thousands"}, {"many": 65})
    cluster.boreal("backtrack", f"--to={before}")
    check(cluster, set(counts), {})
    for _ in range(2):
        cluster.boreal("down")
        cluster.up()
        check(cluster, set(counts), {})
    for gid in counts:
        cluster.query(f"commit prepared '{gid}'")
    check(cluster, set(), counts)
