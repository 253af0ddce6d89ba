"""Goal: a secondary gets all of the primary's WAL through crashes, keeps no more of it than it
needs, and is seeded again when it falls too far behind; snapshots are copied between regions.

Method: linked fleets of real processes, and kill -9.
"""

from __future__ import annotations

import urllib.request

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.e2e.test_wal_retention import go_on, starts
from tests.support.regions import EAST, WEST
from tests.support.waiting import TIMEOUT_S, until

pytestmark = pytest.mark.regions


def metric(fleet, name):
    """The replicator's value for the secondary of the first cluster."""
    url = f"http://127.0.0.1:{fleet.config.replicator_metrics_port}/metrics"
    with urllib.request.urlopen(url, timeout=TIMEOUT_S) as response:
        families = text_string_to_metric_families(response.read().decode())
        return next(
            (
                sample.value
                for family in families
                for sample in family.samples
                if sample.name == f"boreal_replicator_secondary_{name}"
                and sample.labels["cluster"] == fleet.name
            ),
            None,
        )


def test_the_reader_gets_every_commit_through_crashes_of_both_replicators(east, west):
    east.query("create table through_crashes (n int)")
    postmaster = west.postmaster()
    for round_, (fleet, name) in enumerate(((east, "replicator"), (west, "replicator")), start=1):
        fleet.boreal("kill", name)
        east.query("insert into through_crashes select generate_series(1, 20000)")
        fleet.boreal("up")
        rows = [(20000 * round_,)]
        until(lambda rows=rows: west.read("select count(*) from through_crashes") == rows)
    assert west.postmaster() == postmaster
    for fleet in (east, west):
        until(lambda f=fleet: metric(f, "connected") == 1 and metric(f, "lag_bytes") == 0)
        assert metric(fleet, "transferred_bytes_total") > 0
    assert metric(west, "transferred_bytes_total") < metric(west, "wal_bytes_total")


def test_an_encrypted_snapshot_is_copied_and_restored_in_another_region(east, west):
    secret = "only-in-the-copied-snapshot"
    try:
        east.boreal("create", "to-copy", "--encrypt", "--pause-after=never")
        source = east.sibling("to-copy")
        source.query(f"create table kept as select '{secret}'::text as word")
        east.boreal("snapshot", "monday", "--from=to-copy")
        source.query("delete from kept")
        west.boreal("snapshot", "monday", f"--from-region={EAST}")
        volume = west.catalog(lambda catalog: catalog.get("monday")).state.volume_id
        files = [path for path in west.directory.glob(f"sn-1/**/{volume}/**/*") if path.is_file()]
        assert files
        assert not any(secret.encode() in path.read_bytes() for path in files)
        west.boreal("restore", "from-copy", "--snapshot=monday")
        assert west.sibling("from-copy").query("select word from kept") == [(secret,)]
    finally:
        for fleet, name in (
            (west, "from-copy"),
            (west, "monday"),
            (east, "monday"),
            (east, "to-copy"),
        ):
            fleet.boreal("drop", name, "--yes", check=False)


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_headless_secondary_collects_garbage_and_is_seeded_again_when_too_old(make_region):
    short = ("--retain-log-mib=16", "--history-size=0")
    primary = make_region(EAST, *short, "--backup-wal-limit=64MB")
    secondary = make_region(WEST, *short, secondary_of=primary)
    primary.query("create table filled (n int)")
    began = max(starts(secondary).values())

    def has_dropped_wal():
        go_on(primary, 1)
        return min(starts(secondary).values()) > began

    until(has_dropped_wal, "the secondary to drop WAL")

    volume = secondary.entry().state.volume_id
    secondary.kill_region()
    left_at = primary.take_bundle()

    def has_dropped_what_it_needs():
        go_on(primary, 1)
        return min(starts(primary).values()) > left_at

    until(has_dropped_what_it_needs, "the primary to drop WAL")
    secondary.revive_region()
    until(lambda: secondary.entry().state.volume_id != volume, "another volume")
    secondary.await_following()
    secondary.boreal("add-reader")
    rows = primary.query("select count(*) from filled")
    until(lambda: secondary.read("select count(*) from filled") == rows)


@pytest.mark.long
def test_the_copy_of_a_snapshot_is_archived_in_its_region(make_region, tmp_path):
    source = make_region(EAST)
    target = make_region(WEST, f"--archive={tmp_path}", secondary_of=source)
    source.query("create table archived as select 7 as id")
    source.boreal("snapshot", "monday")
    target.boreal("snapshot", "monday", f"--from-region={EAST}")
    until(lambda: target.catalog(lambda catalog: catalog.get("monday")).state.backup.windows)
