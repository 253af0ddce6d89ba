"""Goal: a minor upgrade under load loses nothing, and a build that does not start is rolled back.

Method: a cluster begins on the PyPI package's PostgreSQL and moves to conda-forge's, under
the lab's ledger. The broken build is a script that answers only `--version`.
"""

from __future__ import annotations

import json
import re
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import pytest

from boreal.engines.postgres.installation import bundled
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Upgrade, UpgradeRequest
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.clones import created
from tests.e2e.local import local_cluster
from tests.e2e.roles import settled
from tests.e2e.serverless.builds import NEW, OLD
from tests.released.json_fields import check_fields
from tests.support.engine_builds import fake_build
from tests.support.waiting import until


@pytest.fixture(scope="module")
def broken(fleet):
    home = str(fake_build(fleet.directory / "engine" / "broken", "16.99"))
    fleet.boreal("engines", "add", home, "--allow-untested-version")
    return home


@pytest.fixture(scope="module")
def pair(fleet):
    """A writer and a reader. Its first upgrade is rolled back, and its second one succeeds."""
    with created(fleet, "pair", verb="clone") as cluster:
        cluster.boreal("add-reader")
        yield cluster


@pytest.fixture
def shop(fleet):
    with created(fleet, "shop", verb="clone") as cluster, cluster.held():
        yield cluster


@contextmanager
def writing(cluster):
    with LedgerRun(cluster.dsn, clients=2, rate=100, timeout_s=5) as ledger:
        ledger.progress()
        yield ledger
        ledger.progress(5)
    assert ledger.violations() == []


def origins(cluster):
    return {name: cluster.instance_status(name).engine.origin for name in cluster.instances}


def count(cluster, kind):
    return sum(event["kind"] == kind for event in cluster.events())


def test_a_stopped_cluster_takes_the_build_at_its_next_start_and_passes_it_to_a_clone(fleet):
    with created(fleet, "stopped", verb="clone") as cluster:
        fleet.boreal("down", "--cluster=stopped")
        assert "next start" in cluster.boreal("upgrade", f"--to={NEW}")
        fleet.boreal("up", "--cluster=stopped")
        cluster.boreal("add-reader")
        assert cluster.entry().spec.upgrade.stage == Upgrade.COMPLETED
        assert origins(cluster) == {"db-1": NEW, "db-2": NEW}
        with created(fleet, "copy", "--from=stopped", verb="clone") as copy:
            assert origins(copy) == {"db-1": NEW}


@pytest.mark.expects("restart")
@pytest.mark.long
def test_a_build_that_does_not_start_is_rolled_back_in_the_window_and_not_tried_again(pair, broken):
    assert "16.99 is pending" in pair.boreal("status")
    start, end = (datetime.now(UTC) + timedelta(hours=hours) for hours in (-1, 2))
    with writing(pair):
        pair.boreal("maintenance", f"--window={start:%a:%H:%M}-{end:%a:%H:%M}", "--auto-upgrade")
        until(lambda: pair.entry().spec.upgrade.stage == Upgrade.FAILED, "the rollback")

    found = json.loads(pair.boreal("maintenance", "--json"))
    assert found["pending"] is None
    assert f"db-2 keeps ending on 16.99 in {broken}" in found["upgrade"]["error"]
    assert origins(pair) == {"db-1": OLD, "db-2": OLD}
    assert (count(pair, "upgrade_failed"), count(pair, "failover_started")) == (1, 0)


@pytest.mark.expects("restart", "failover")
def test_readers_first_then_one_failover(fleet, pair):
    with writing(pair) as ledger:
        check_fields("upgrade", json.loads(pair.boreal("upgrade", f"--to={NEW}", "--json")))
    print(f"writes stalled for {ledger.longest_stall_s():.2f} s")

    assert origins(pair) == {"db-1": NEW, "db-2": NEW}
    assert (pair.writer_name(), count(pair, "failover_started")) == ("db-2", 1)
    assert count(pair, "upgrade_completed") == 1
    pair.query("create extension pgcrypto")  # the former build has no contrib
    assert origins(fleet) == {"db-1": OLD}

    assert "lacks what the former one has: " in pair.boreal("upgrade", f"--to={OLD}", check=False)
    assert "another major version" in pair.boreal("upgrade", "--to=17.2", check=False)
    assert re.search("is the build of .*pair", fleet.boreal("engines", "remove", NEW, check=False))


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_a_single_instance_is_upgraded_while_the_control_plane_is_killed_at_every_step(fleet, shop):
    def moved_on(last):
        now = shop.entry().spec.upgrade
        return now if now != last else None

    request = UpgradeRequest(name="shop", to=NEW)
    with writing(shop):
        upgrade = shop.catalog(lambda catalog: catalog.upgrade(request)).spec.upgrade
        while upgrade.stage not in {Upgrade.COMPLETED, Upgrade.FAILED}:
            fleet.boreal("kill", "control")
            fleet.boreal("restart", "control")
            upgrade = until(lambda last=upgrade: moved_on(last), "the next step")

    assert (upgrade.stage, upgrade.error) == (Upgrade.COMPLETED, "")
    assert origins(shop) == {"db-1": NEW}


@pytest.mark.expects("restart")
@pytest.mark.long
def test_a_stopped_cluster_rolls_back_and_then_takes_another_build(shop, broken):
    def upgrade_while_stopped(build):
        def power(state):
            shop.catalog(lambda c: c.update("shop", lambda spec: setattr(spec, "power", state)))

        power(ClusterSpec.STOPPED)
        until(lambda: not shop.entry().state.placement.instances["db-1"].started, "the stop")
        assert "next start" in shop.boreal("upgrade", f"--to={build}")
        power(ClusterSpec.RUNNING)
        ends = {Upgrade.COMPLETED, Upgrade.FAILED}
        until(lambda: shop.entry().spec.upgrade.stage in ends, "the end of the upgrade")
        return shop.entry().spec.upgrade.stage, origins(shop)

    assert upgrade_while_stopped(broken) == (Upgrade.FAILED, {"db-1": OLD})
    assert upgrade_while_stopped(NEW) == (Upgrade.COMPLETED, {"db-1": NEW})


@pytest.mark.expects("restart", "failover")
@pytest.mark.long
def test_a_restart_keeps_the_build_and_up_with_another_postgres_replaces_it():
    with local_cluster("--readers=1", f"--postgres={OLD}") as fleet:
        fleet.boreal("engines", "add", NEW)
        fleet.boreal("upgrade", f"--to={NEW}")
        chosen = str(bundled().home)
        for option, expected in ((OLD, NEW), (chosen, chosen)):
            fleet.boreal("down")
            fleet.up(f"--postgres={option}")
            settled(fleet)
            assert set(origins(fleet).values()) == {expected}


@pytest.mark.long
@pytest.mark.expects("restart")
def test_up_outlasts_the_rollback_of_a_stopped_cluster(fleet, broken):
    with created(fleet, "idle", verb="clone") as idle:
        fleet.boreal("down", "--cluster=idle")
        assert "next start" in idle.boreal("upgrade", f"--to={broken}")
        fleet.boreal("up", "--cluster=idle")
        assert idle.entry().spec.upgrade.stage == Upgrade.FAILED
        assert origins(idle) == {"db-1": OLD}
