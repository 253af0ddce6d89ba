"""Goal: a secondary gets all of the primary's WAL through crashes, keeps no more of it than it
needs, and is seeded again when it falls too far behind; snapshots are copied between regions.

Method: linked fleets of real processes, and kill -9.
"""

from __future__ import annotations

import json
import urllib.request

import pytest
from prometheus_client.parser import text_string_to_metric_families

from tests.e2e.clones import created
from tests.e2e.wal import go_on, starts
from tests.support.regions import EAST, WEST
from tests.support.waiting import TIMEOUT_S, until

SECRET = "only-in-the-copied-snapshot"


def metric(fleet, name):
    """The replicator's value for the secondary of the first cluster."""
    url = f"http://127.0.0.1:{fleet.config.fleet.replicator_metrics_port}/metrics"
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
        west.await_rows("select count(*) from through_crashes", [(20000 * round_,)])
    assert west.postmaster() == postmaster
    for fleet in (east, west):
        until(lambda f=fleet: metric(f, "connected") == 1 and metric(f, "lag_bytes") == 0)
        assert metric(fleet, "transferred_bytes_total") > 0
    assert metric(west, "transferred_bytes_total") < metric(west, "wal_bytes_total")


@pytest.fixture(scope="module")
def archive(west, tmp_path_factory):
    """The directory into which the secondary's region is backed up."""
    directory = tmp_path_factory.mktemp("archive")
    west.boreal("up", f"--archive={directory}", "--retention=1")
    yield directory
    west.boreal("up", "--archive=none", "--retention=0")


@pytest.fixture(scope="module")
def copy(east, west, archive):
    """The name of an encrypted snapshot that was copied to `west`. Its original is gone."""
    try:
        east.boreal("create", "to-copy", "--encrypt", "--no-like-aurora", "--pause-after=never")
        source = east.sibling("to-copy")
        source.query(f"create table kept as select '{SECRET}'::text as word")
        east.boreal("snapshot", "monday", "--from=to-copy")
        source.query("delete from kept")
        west.boreal("snapshot", "monday", f"--from-region={EAST}")
    finally:
        east.drop("monday", "to-copy")
    yield "monday"
    west.drop("monday")


def test_an_encrypted_snapshot_is_copied_and_restored_in_another_region(west, copy):
    assert not west.stores_in_the_clear(copy, SECRET)
    with created(west, "from-copy", f"--snapshot={copy}", verb="restore") as restored:
        assert restored.query("select word from kept") == [(SECRET,)]
        assert restored.query("show boreal.like_aurora") == [("off",)]
        listed = {each["name"]: each for each in json.loads(west.boreal("clusters", "--json"))}
        assert (listed["from-copy"]["like_aurora"], listed["main"]["like_aurora"]) == (False, True)


@pytest.mark.long
def test_a_secondary_follows_its_primarys_opt_out(east, west):
    def await_value(shown, *, reported):
        west.await_rows("show boreal.like_aurora", [(shown,)])
        until(lambda: west.status()["like_aurora"] is reported, "the secondary's status")

    await_value("on", reported=True)
    east.boreal("settings", "boreal.like_aurora=0")
    try:
        await_value("off", reported=False)
    finally:
        east.boreal("settings", "--reset=boreal.like_aurora")
    await_value("on", reported=True)


@pytest.mark.long
def test_the_copy_of_a_snapshot_is_archived_in_its_region(west, copy, archive):
    until(lambda: west.catalog(lambda catalog: catalog.get(copy)).state.backup.windows, "a window")
    options = (f"--archive={archive}", f"--snapshot={copy}", "--retention=0")
    with created(west, "from-archive", *options, verb="restore") as restored:
        assert restored.entry().spec.origin.HasField("archive")
        assert restored.query("select word from kept") == [(SECRET,)]


@pytest.mark.usefixtures("archive")
def test_a_secondary_is_backed_up_in_its_region(west):
    until(lambda: west.entry().state.backup.windows, "the secondary's backup")


@pytest.mark.long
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
    secondary.await_rows("select count(*) from filled", rows)
