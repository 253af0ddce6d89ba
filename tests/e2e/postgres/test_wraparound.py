"""Goal: counters that outgrow 32 bits do no harm: transaction ids, multixact ids and their members'
offsets wrap around, and LSNs pass 4 GiB, across failovers, clones and backtracks.

Method: the cluster's `initdb` is followed by `pg_resetwal`, so that its volume begins just below
all four boundaries. The fixture `crossed` crosses them, and the tests run in order.
"""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from boreal.engines.majors import DEFAULT
from boreal.engines.postgres.binaries import find_binaries
from boreal.engines.postgres.trial_start import trial_start
from boreal.system.cached_files import mark_checked
from boreal.types import parse_lsn
from tests.e2e.clones import clone
from tests.e2e.local import LocalCluster, fleet_directory
from tests.e2e.postgres.test_prepared import subtransactions
from tests.e2e.roles import await_feedback, await_replay, settled
from tests.support.waiting import until

READERS = 2

WRAP = 1 << 32
_INITDB = f"""#!/bin/sh
set -e
bin=$(dirname "$0")
"$bin/initdb.stock" "$@"
cd "${{1#--pgdata=}}"
# In steps of less than 2^31, with everything frozen in between.
for next in 1500000000 3000000000 {WRAP - 1000}; do
    "$bin/pg_resetwal" -x $next -m $next,$next -O $next -l 0000000100000000000000FC .
    truncate -s 256K pg_xact/$(printf %04X $((next / 1048576))) \\
        pg_multixact/offsets/$(printf %04X $((next / 65536))) \\
        pg_multixact/members/$(printf %04X $((next / 52352)))
    for database in template0 template1 postgres; do
        echo 'vacuum freeze' | "$bin/postgres" --single -D . -c fsync=off -c exit_on_error=on \\
            $database
    done
done
"""
_LOCK_TWICE = """
    do $$ begin
        for n in 1..{rows} loop
            perform from accounts where id = n for key share;
            begin update accounts set balance = balance + 1 where id = n;
            exception when division_by_zero then null; end;
            commit;
        end loop;
    end $$"""
"""Each round takes two transaction ids, and a multixact of both."""
_FILL = "create table filler as select repeat('x', 1000) from generate_series(1, 50000)"
"""Over 48 MiB of WAL, which is how far below 4 GiB the volume begins."""
_USE_UP_XIDS = """
    do $$ begin
        create temporary table used (n int);
        for n in 1..110000 loop
            begin insert into used values (n); exception when division_by_zero then null; end;
        end loop;
    end $$"""
_ROWS = 1500
_BALANCE = "select count(*), sum(balance) from accounts"


@pytest.fixture(name="cluster", scope="module")
def _cluster() -> Iterator[LocalCluster]:
    with fleet_directory() as directory:
        engine = find_binaries(directory / "engine", DEFAULT.bundled)
        trial_start(engine, "")  # its cached template must come from the stock initdb
        initdb = engine.tool("initdb")
        initdb.rename(initdb.with_suffix(".stock"))
        initdb.write_text(_INITDB)
        initdb.chmod(0o755)
        mark_checked(*directory.glob("engine/postgresql-*"))  # or the start would repair the tree
        cluster = LocalCluster(directory)
        cluster.up(
            "--postgres=bundled",
            f"--readers={READERS}",
            "--setting=autovacuum_freeze_max_age=100000",
            "--setting=autovacuum_naptime=1",
            "--setting=rds.logical_replication=1",
            "--setting=max_prepared_transactions=10",
        )
        cluster.query(
            "create table prepared (gid text);"
            "create table accounts (id int primary key, balance int);"
            f"insert into accounts select generate_series(1, {_ROWS}), 0"
        )
        yield cluster


def counters(cluster: LocalCluster) -> tuple[int, int, int, int]:
    """The next transaction id (64 bits), multixact id and offset, and the LSN."""
    cluster.take_bundle()
    ((xid, multixact, offset, lsn),) = cluster.query(
        "select pg_snapshot_xmax(pg_current_snapshot())::text, next_multixact_id::text,"
        " next_multi_offset::text, redo_lsn::text from pg_control_checkpoint()"
    )
    return int(xid), int(multixact), int(offset), parse_lsn(lsn)


def add_one(cluster: LocalCluster) -> None:
    with cluster.connect() as connection:
        connection.execute("set synchronous_commit = off")
        connection.execute(_LOCK_TWICE.format(rows=_ROWS))
    cluster.take_bundle()  # returns once all those commits are durable


def check(cluster: LocalCluster, balance: int) -> None:
    settled(cluster)
    await_replay(cluster)
    for name in cluster.instances:
        assert cluster.query(_BALANCE, cluster.dsn_of(name)) == [(_ROWS, balance * _ROWS)], name


@pytest.fixture(scope="module", autouse=True)
def crossed(cluster: LocalCluster) -> list[str]:
    """A reader's snapshot, a slot and a prepared transaction span the boundaries and a failover.

    Returns the slot's changes.
    """
    assert all(WRAP - 2**26 < counter < WRAP for counter in counters(cluster))
    cluster.query("select from pg_create_logical_replication_slot('changes', 'test_decoding')")
    await_replay(cluster)
    with cluster.connect(cluster.dsn_of("db-3")) as report:
        report.execute("begin isolation level repeatable read")
        assert report.execute(_BALANCE).fetchone() == (_ROWS, 0)
        await_feedback(cluster, holds=True)
        cluster.query(f"{subtransactions('across', 1200)} prepare transaction 'across'")
        add_one(cluster)
        cluster.query(_FILL)
        xid, multixact, offset, lsn = counters(cluster)
        assert min(xid, lsn) > WRAP
        assert max(multixact, offset) < 10_000
        cluster.boreal("failover", "--target=db-2")
        cluster.query("vacuum accounts")
        check(cluster, 1)
        assert report.execute(_BALANCE).fetchone() == (_ROWS, 0)
    cluster.kill_cold("db-2")
    check(cluster, 1)
    cluster.query("commit prepared 'across'")
    decoded = "select data from pg_logical_slot_get_changes('changes', null, null)"
    changes = [data for (data,) in cluster.query(decoded)]
    cluster.query("select pg_drop_replication_slot('changes')")
    return changes


def test_a_transaction_across_the_boundaries_is_visible_and_decoded(
    cluster: LocalCluster, crossed: list[str]
) -> None:
    await_replay(cluster)
    for name in cluster.instances:
        assert cluster.query("select count(*) from prepared", cluster.dsn_of(name)) == [(1200,)]
    assert sum("INSERT" in data and "across" in data for data in crossed) == 1200


@pytest.mark.long
def test_clones_from_before_and_after_the_boundaries(cluster: LocalCluster) -> None:
    with clone(cluster, "after") as copy:
        add_one(copy)
        copy.kill_cold()
        check(copy, 2)
    with clone(cluster, "before", "--at=0/FFFFFFF0") as copy:
        assert copy.query("select to_regclass('filler')") == [(None,)]
        copy.query("commit prepared 'across'")
        add_one(copy)
        copy.query(_FILL)
        copy.kill_cold()
        check(copy, 2)
    check(cluster, 1)


@pytest.mark.long
def test_freezing_truncates_the_commit_log_across_the_boundary(cluster: LocalCluster) -> None:
    ((before,),) = cluster.query("select pg_current_wal_flush_lsn()::text")
    add_one(cluster)
    cluster.query(_USE_UP_XIDS)
    last_file = cluster.pgdata(cluster.writer_name()) / "pg_xact" / "0FFF"
    until(lambda: not last_file.exists(), "autovacuum to freeze every database")
    cluster.boreal("failover")
    check(cluster, 2)
    cluster.boreal("verify")
    cluster.boreal("backtrack", f"--to={before}")
    check(cluster, 1)
    add_one(cluster)
    cluster.boreal("down")
    cluster.up()
    check(cluster, 2)
