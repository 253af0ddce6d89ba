"""Goal: the times before and after a wrong clock restore, from the archive and from the nodes.

Method: every process of a fleet gets the lab's clock, and a row is committed in each phase. CI
covers the same in tests/unit/archive/test_wrong_clock.py and tests/integration/wal/test_times.py.
"""

from __future__ import annotations

import re

import pytest

from boreal.engines.postgres.wal_positions import FLUSH_LSN
from lab.faults.clock import WallClock
from tests.e2e.backups.helpers import (
    archive_directory,
    await_restorable,
    cluster_of,
    now_us,
    refused,
    time_text,
    windows,
)
from tests.e2e.local import LocalCluster, local_cluster
from tests.e2e.mysql.cluster import MysqlCluster
from tests.support.waiting import until


@pytest.mark.long
@pytest.mark.expects("restart")
@pytest.mark.parametrize(("engine", "kind"), [("postgres", LocalCluster), ("mysql", MysqlCluster)])
def test_a_fleet_whose_clock_was_ahead_and_then_behind(engine, kind):
    def insert_with_clock(offset_s):
        """Return a true time after the commit."""
        clock.shift(offset_s)
        fleet.query("insert into t values (1)")
        true_us = now_us()
        shown_us = true_us + offset_s * 10**6
        until(
            lambda: any(0 <= each.to_unix_us - shown_us < 600e6 for each in windows(fleet)),
            "the window to follow the clock",
        )
        return f"--to={time_text(true_us)}"

    with archive_directory() as outside:
        outside.chmod(0o755)  # the database's account loads the clock
        clock, archive = WallClock(outside / "clock"), f"--archive={outside / 'archive'}"
        options = (f"--engine={engine}", "--readers=0", archive, "--archive-timeout=1s")
        with clock.for_children(), local_cluster(*options, kind=kind) as fleet:
            fleet.query("create table t (n int)")
            await_restorable(fleet)
            before, meanwhile = insert_with_clock(0), insert_with_clock(30 * 86400)
            fleet.boreal("restart", "replicator")
            *_, after, _ = map(insert_with_clock, (30 * 86400, 0, -3600, 0, 0))
            assert len(windows(fleet)) == 1
            fleet.boreal("backups", "verify")

            counted = "select count(*) from t"
            for name, target, rows in (("before", before, 1), ("after", after, 6)):
                fleet.boreal("restore", name, archive, "--from=main", target, "--retention=0")
                assert cluster_of(fleet, name).query(counted) == [(rows,)]
            _, latest = re.findall(r"`--to (\S+)`", refused(fleet, "backtrack", meanwhile))
            for target, rows in ((after, 6), (f"--to={latest}", 3)):
                fleet.boreal("backtrack", target)
                assert fleet.query(counted) == [(rows,)]


@pytest.mark.long
@pytest.mark.expects("restart")
def test_the_times_around_a_backtrack_under_a_slow_clock():
    def insert(number):
        fleet.query(f"insert into t values ({number})")
        return f"--to={time_text(now_us())}"

    with archive_directory() as outside:
        outside.chmod(0o755)
        clock, total = WallClock(outside / "clock"), "select sum(n) from t"
        with clock.for_children(), local_cluster("--readers=0") as fleet:
            fleet.query("create table t (n int)")
            ((empty,),) = fleet.query(f"select {FLUSH_LSN}::text")
            before, uncertain = insert(1), insert(2)
            clock.shift(-3600)
            fleet.boreal("backtrack", f"--to={empty}")
            clock.shift(0)
            after, _ = insert(4), insert(8)
            (undo,) = re.findall(r"`--to (\S+)`", refused(fleet, "backtrack", uncertain))
            fleet.boreal("clone", "copy", before.replace("--to", "--at"))
            assert cluster_of(fleet, "copy").query(total) == [(1,)]
            for target, expected in ((before, 1), (after, 4), (f"--to={undo}", 3)):
                fleet.boreal("backtrack", target)
                assert fleet.query(total) == [(expected,)]
