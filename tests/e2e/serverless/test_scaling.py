"""Goal: a PostgreSQL cluster's capacity follows its load, and no session notices.

Method: a writer and readers of tiers 1 and 15, watched through their Prometheus metrics. The quiet
period is long while a test looks at growth, and a second while it waits for the minimum.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from urllib.request import urlopen

import psutil
import pytest
from prometheus_client.parser import text_string_to_metric_families

from boreal.capacity import SCALE_DOWN_SETTING
from tests.e2e.serverless.clusters import created
from tests.support.waiting import until

pytestmark = pytest.mark.serverless

MAX_ACU = 2
FOLLOWER, LONER = "db-2", "db-3"
MIB = 1 << 20


@pytest.fixture(scope="module")
def shared(fleet):
    with created(
        fleet, "scaling", f"--capacity=0.5:{MAX_ACU}", "--pause-after=never", verb="clone"
    ) as cluster:
        cluster.boreal("add-reader", "--tier=1")
        cluster.boreal("add-reader", "--tier=15")
        cluster.boreal("settings", "shared_buffers=512MB")  # whatever the machine's memory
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


def test_memory_goes_back_under_an_open_transaction(cluster):
    with cluster.connect() as session:
        backend = psutil.Process(session.info.backend_pid)
        session.execute("create table sparse (n int, filler char(500)) with (fillfactor = 10)")
        with session.transaction():
            session.execute("insert into sparse select n, '' from generate_series(1, 30000) n")
            grown = backend.memory_info().shared
            assert grown > 200 * MIB  # a page for each row: 234 MiB, and the minimum keeps 128
            shrink(cluster)
            until(lambda: backend.memory_info().shared < grown - 64 * MIB, "a smaller cache")
        assert session.execute("select sum(n) from sparse").fetchone() == (30000 * 30001 // 2,)
        session.execute("drop table sparse")


def test_a_new_range_holds_without_a_restart(cluster):
    with cluster.connect() as session:
        cluster.boreal("capacity", "3:4")
        reaches(cluster, 3, LONER)
        cluster.boreal("capacity", f"0.5:{MAX_ACU}")
        until(lambda: acu(cluster, LONER) <= MAX_ACU, "the lower maximum")
        assert session.execute("select 1").fetchone() == (1,)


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


def test_a_promoted_reader_grows_and_the_former_writer_follows(cluster):
    cluster.boreal("failover", "--target", LONER)
    with load(cluster, LONER):
        reaches(cluster, MAX_ACU, LONER, "db-1")
