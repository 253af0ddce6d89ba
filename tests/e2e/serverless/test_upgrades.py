"""Goal: a minor upgrade under load loses nothing, and a build that does not start is rolled back.

Method: a fleet of its own begins on the PyPI package's PostgreSQL and moves to conda-forge's, under
the lab's ledger. The broken build is a script that answers only `--version`.
"""

from __future__ import annotations

import json
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta

import pytest

from boreal.engines.postgres.installation import BUNDLED_VERSION, bundled, from_pypi
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Upgrade, UpgradeRequest
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.local import local_cluster
from tests.e2e.roles import settled
from tests.e2e.serverless.clusters import created
from tests.support.engine_builds import fake_build
from tests.support.waiting import until

pytestmark = [pytest.mark.serverless, pytest.mark.timeout(900)]

_OLD = str(from_pypi().home)
_NEW = BUNDLED_VERSION


@pytest.fixture(scope="module")
def own_fleet():
    with local_cluster("--readers=0", f"--postgres={_OLD}") as running:
        running.boreal("engines", "add", _NEW)
        yield running


@pytest.fixture(scope="module")
def broken(own_fleet):
    home = str(fake_build(own_fleet.directory / "engine" / "broken", "16.99"))
    own_fleet.boreal("engines", "add", home)
    return home


@pytest.fixture
def shop(own_fleet):
    with created(own_fleet, "shop", verb="clone") as cluster, cluster.held():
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


def test_readers_first_then_one_failover_and_clones_keep_the_build(own_fleet, shop):
    shop.boreal("add-reader")
    with writing(shop) as ledger:
        shop.boreal("upgrade", f"--to={_NEW}")
    print(f"writes stalled for {ledger.longest_stall_s():.2f} s")

    assert origins(shop) == {"db-1": _NEW, "db-2": _NEW}
    assert (shop.writer_name(), count(shop, "failover_started")) == ("db-2", 1)
    assert count(shop, "upgrade_completed") == 1
    shop.query("create extension pgcrypto")  # the former build has no contrib
    assert origins(own_fleet) == {"db-1": _OLD}

    assert "lacks what the former one has: " in shop.boreal("upgrade", f"--to={_OLD}", check=False)
    assert "another major version" in shop.boreal("upgrade", "--to=17.2", check=False)
    assert "is the build of shop" in own_fleet.boreal("engines", "remove", _NEW, check=False)
    with created(own_fleet, "copy", "--from=shop", verb="clone") as copy, copy.held():
        assert origins(copy) == {"db-1": _NEW}


def test_a_build_that_does_not_start_is_rolled_back_in_the_window_and_not_tried_again(shop, broken):
    shop.boreal("add-reader")
    assert "16.99 is pending" in shop.boreal("status")
    start, end = (datetime.now(UTC) + timedelta(hours=hours) for hours in (-1, 2))
    with writing(shop):
        shop.boreal("maintenance", f"--window={start:%a:%H:%M}-{end:%a:%H:%M}", "--auto-upgrade")
        until(lambda: shop.entry().spec.upgrade.stage == Upgrade.FAILED, "the rollback")

    found = json.loads(shop.boreal("maintenance", "--json"))
    assert found["pending"] is None
    assert f"db-2 keeps ending on 16.99 in {broken}" in found["upgrade"]["error"]
    assert origins(shop) == {"db-1": _OLD, "db-2": _OLD}
    assert (count(shop, "upgrade_failed"), count(shop, "failover_started")) == (1, 0)


@pytest.mark.long
def test_a_single_instance_is_upgraded_while_the_control_plane_is_killed_at_every_step(
    own_fleet, shop
):
    def moved_on(last):
        now = shop.entry().spec.upgrade
        return now if now != last else None

    request = UpgradeRequest(name="shop", to=_NEW)
    with writing(shop):
        upgrade = shop.catalog(lambda catalog: catalog.upgrade(request)).spec.upgrade
        while upgrade.stage not in {Upgrade.COMPLETED, Upgrade.FAILED}:
            own_fleet.boreal("kill", "control")
            own_fleet.boreal("restart", "control")
            upgrade = until(lambda last=upgrade: moved_on(last), "the next step")

    assert (upgrade.stage, upgrade.error) == (Upgrade.COMPLETED, "")
    assert origins(shop) == {"db-1": _NEW}


@pytest.mark.long
def test_a_stopped_cluster_takes_the_build_at_its_next_start_or_rolls_back(shop, broken):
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

    assert upgrade_while_stopped(broken) == (Upgrade.FAILED, {"db-1": _OLD})
    assert upgrade_while_stopped(_NEW) == (Upgrade.COMPLETED, {"db-1": _NEW})


@pytest.mark.long
def test_a_restart_keeps_the_build_and_up_with_another_postgres_replaces_it():
    with local_cluster("--readers=1", f"--postgres={_OLD}") as fleet:
        fleet.boreal("engines", "add", _NEW)
        fleet.boreal("upgrade", f"--to={_NEW}")
        chosen = str(bundled().home)
        for option, expected in ((_OLD, _NEW), (chosen, chosen)):
            fleet.boreal("down")
            fleet.up(f"--postgres={option}")
            settled(fleet)
            assert set(origins(fleet).values()) == {expected}


@pytest.mark.long
def test_up_outlasts_the_rollback_of_a_stopped_cluster(own_fleet, broken):
    with created(own_fleet, "idle", verb="clone") as idle:
        own_fleet.boreal("down", "--cluster=idle")
        assert "next start" in idle.boreal("upgrade", f"--to={broken}")
        own_fleet.boreal("up", "--cluster=idle")
        assert idle.entry().spec.upgrade.stage == Upgrade.FAILED
        assert origins(idle) == {"db-1": _OLD}
