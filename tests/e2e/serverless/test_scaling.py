"""Goal: a PostgreSQL cluster's capacity follows its load, and no session notices.

Method: a writer and readers of tiers 1 and 15, watched through their Prometheus metrics. The quiet
period is long while a test looks at growth, and a second while it waits for the minimum.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from urllib.request import urlopen

import pytest
from prometheus_client.parser import text_string_to_metric_families

from boreal.model.capacity import SCALE_DOWN_SETTING
from tests.e2e.clones import created
from tests.support.incidents import expect
from tests.support.waiting import until

MAX_ACU = 2
FOLLOWER, LONER = "db-2", "db-3"


@pytest.fixture(scope="module")
def shared(fleet, postgres):
    expect("restart", matching="paused WAL replay")  # once each: its source has more connections
    with created(
        fleet, "scaling", f"--capacity=0.5:{MAX_ACU}", "--from=current", verb="clone"
    ) as cluster:
        cluster.boreal("add-reader", "--tier=1")
        cluster.boreal("add-reader", "--tier=15")
        yield cluster


@pytest.fixture
def cluster(shared):
    """All instances are at the minimum, and then keep what they gain."""
    shrink(shared)
    set_quiet_period(shared, 3600)
    return shared


def metric(cluster, instance, name):
    with urlopen(f"http://127.0.0.1:{cluster.config.metrics_ports[instance]}/metrics") as answer:
        lines = [each for each in answer.read().decode().splitlines() if each.startswith(name)]
    (family,) = text_string_to_metric_families("\n".join(lines))
    return family.samples[0].value


def acu(cluster, instance):
    return metric(cluster, instance, "boreal_instance_capacity_acu")


def reaches(cluster, capacity, *instances):
    what = f"{instances} to have {capacity} ACUs"
    until(lambda: all(acu(cluster, each) == capacity for each in instances), what)


def set_quiet_period(cluster, seconds):
    def shown(instance):
        return cluster.query(f"show {SCALE_DOWN_SETTING}", cluster.dsn_of(instance))

    cluster.boreal("settings", f"{SCALE_DOWN_SETTING}={seconds}")
    until(lambda: all(shown(each) == [(str(seconds),)] for each in cluster.instances))


def shrink(cluster):
    set_quiet_period(cluster, 1)
    reaches(cluster, 0.5, *cluster.instances)


@contextmanager
def load(cluster, instance):
    """Four sessions use all the CPU that they get. It fails if one of them does."""
    busy = True

    def work(session):
        while busy:
            session.execute("select count(*) from generate_series(1, 50000)")

    with ExitStack() as stack:
        dsn = cluster.dsn_of(instance)
        sessions = [stack.enter_context(cluster.connect(dsn)) for _ in range(4)]
        results = stack.enter_context(ThreadPoolExecutor()).map(work, sessions)
        try:
            yield
        finally:
            busy = False
        list(results)


def test_the_writer_grows_and_only_tier_1_follows(cluster):
    with load(cluster, "db-1"):
        reaches(cluster, MAX_ACU, "db-1", FOLLOWER)
    assert acu(cluster, LONER) < MAX_ACU
    assert cluster.instance_status("db-1").capacity_acu == MAX_ACU
    assert metric(cluster, "db-1", "boreal_instance_capacity_utilization_ratio") == 1


@pytest.mark.long
def test_a_reader_scales_without_the_control_plane(fleet, shared):
    shrink(shared)
    fleet.boreal("kill", "control")
    try:
        with load(shared, LONER):
            reaches(shared, MAX_ACU, LONER)
        reaches(shared, 0.5, LONER)
    finally:
        fleet.boreal("restart", "control")
        shared.boreal("wait")


@pytest.mark.long
def test_a_promoted_reader_grows_and_the_former_writer_follows(cluster):
    cluster.boreal("failover", "--target", LONER)
    with load(cluster, LONER):
        reaches(cluster, MAX_ACU, LONER, "db-1")
