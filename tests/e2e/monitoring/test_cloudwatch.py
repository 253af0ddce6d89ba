"""Goal: CloudWatch's metrics match a known workload, and the billed sums survive restarts.

Method: boto3 against real clusters of both engines. Rates are turned back into counts.
"""

from __future__ import annotations

import json
import time
from contextlib import ExitStack
from datetime import UTC, datetime

import psutil
import pytest

from boreal.local.cluster import directory_of
from tests.e2e.local import LocalCluster
from tests.support.waiting import until

pytestmark = pytest.mark.monitoring
COMMITS, CLIENTS, PERIOD_S = 400, 7, 10
BULK_BYTES = 8 << 20


class Metrics:
    def __init__(self, account, cluster):
        self.client, self.cluster = account.client("cloudwatch"), cluster

    def points(self, name, since=0, statistic="Average", period=PERIOD_S, **dimensions):
        """By the period's start."""
        named = dimensions or {"DBClusterIdentifier": self.cluster}
        now = time.time()
        found = self.client.get_metric_statistics(
            Namespace="Boreal/Usage" if name.endswith(("Seconds", "Misses")) else "AWS/RDS",
            MetricName=name,
            Dimensions=[{"Name": key, "Value": value} for key, value in named.items()],
            StartTime=datetime.fromtimestamp(since or now - 3 * 3600, UTC),
            EndTime=datetime.fromtimestamp(now + 60, UTC),
            Period=period,
            Statistics=[statistic],
        )["Datapoints"]
        return {each["Timestamp"].timestamp(): each[statistic] for each in found}

    def latest(self, name, **dimensions):
        found = self.points(name, **dimensions)
        return found[max(found)] if found else None

    def total(self, name):
        return sum(self.points(name, statistic="Sum", period=300).values())

    def count(self, name, since):
        return sum(self.points(name, since).values()) * PERIOD_S

    def await_period(self, name="CommitThroughput"):
        """Wait for the end of the current period, and return it."""
        start = time.time() // PERIOD_S * PERIOD_S
        until(lambda: max(self.points(name), default=0) >= start, f"a sample of {name}")
        return max(self.points(name)) + PERIOD_S


def test_metrics_match_the_workload(account, database):
    metrics, instance = Metrics(account, database.name), database.writer()["DBInstanceIdentifier"]
    since = metrics.await_period()
    with ExitStack() as stack:
        connection, *_ = [stack.enter_context(database.cluster.connect()) for _ in range(CLIENTS)]
        cursor = connection.cursor()
        cursor.execute("create table counted (n int primary key, filler text)")
        for number in range(COMMITS):
            cursor.execute("insert into counted (n) values (%s)", (number,))
        until(lambda: metrics.latest("DatabaseConnections") == CLIENTS, "the clients")
        by_role = {"DBClusterIdentifier": database.name, "Role": "WRITER"}
        assert metrics.latest("DatabaseConnections", **by_role) == CLIENTS
        assert metrics.latest("DatabaseConnections", DBInstanceIdentifier=instance) == CLIENTS
        cursor.execute("drop table counted")
    until(lambda: metrics.latest("DatabaseConnections") == 0, "the clients to be gone")

    elapsed_s = time.time() - since
    # The agent's own statements count, too, and a period is not exactly ten seconds.
    assert 0.8 * COMMITS < metrics.count("CommitThroughput", since) < 1.2 * COMMITS + 8 * elapsed_s
    writes = sum(metrics.points("VolumeWriteIOPs", since, "Sum").values())
    assert COMMITS <= writes < 3 * COMMITS + 5 * elapsed_s
    assert metrics.count("WriteIOPS", since) == pytest.approx(writes, rel=0.2)
    assert all(0 < each < 10_000 for each in metrics.points("CommitLatency", since).values())
    assert 0 < max(metrics.points("CPUUtilization", since).values()) <= 100
    assert 50 < metrics.latest("BufferCacheHitRatio") <= 100
    assert metrics.latest("FreeableMemory") > 0
    assert metrics.latest("ServerlessDatabaseCapacity") >= 0.5
    assert metrics.latest("VolumeBytesUsed") > 1 << 20
    assert metrics.total("VolumeReadIOPs") > 0
    counts = metrics.points("DatabaseConnections", since, "SampleCount", 60)
    assert all(count == 1 for start, count in counts.items() if start >= since)  # one instance
    if database.engine == "mysql":
        assert metrics.count("InsertThroughput", since) == pytest.approx(COMMITS, rel=0.2)
    else:
        assert metrics.latest("MaximumUsedTransactionIDs") > COMMITS


@pytest.mark.long
def test_roles_follow_a_failover(account, database):
    metrics, writer = Metrics(account, database.name), database.writer()["DBInstanceIdentifier"]
    with database.reader() as reader:
        until(lambda: metrics.latest("AuroraReplicaLag", DBInstanceIdentifier=reader), "lag")
        until(lambda: metrics.latest("AuroraReplicaLagMaximum", DBInstanceIdentifier=writer), "max")
        database.cluster.boreal("failover")
        until(lambda: metrics.latest("AuroraReplicaLag", DBInstanceIdentifier=writer), "new roles")
        until(lambda: metrics.latest("WriteIOPS", DBInstanceIdentifier=reader), "the new writer")
        assert min(metrics.points("CommitThroughput", statistic="Minimum").values()) >= 0


@pytest.mark.long
def test_a_scan_on_a_clone_reads_each_page_once(fleet, account, database):
    with database.cluster.connect() as connection, connection.cursor() as cursor:
        cursor.execute("create table scanned (filler varchar(1000))")
        cursor.execute("insert into scanned values (repeat('x', 1000))")
        for _ in range(14):
            cursor.execute("insert into scanned select filler from scanned")
        cursor.execute("analyze table scanned" if database.engine == "mysql" else "vacuum scanned")
    database.cluster.take_bundle()  # or the clone would have the pages from its replay
    fleet.boreal("clone", "scanner", f"--from={database.name}")
    try:
        clone = type(database.cluster)(directory_of(fleet.directory, "scanner"))
        metrics = Metrics(account, "scanner")
        since = metrics.await_period()
        assert clone.query("select sum(length(filler)) from scanned") == [(1000 << 14,)]
        metrics.await_period()
        page_bytes = 16384 if database.engine == "mysql" else 8192
        reads = sum(metrics.points("VolumeReadIOPs", since, "Sum").values())
        assert 1 <= reads * page_bytes / (1000 << 14) < 2
        assert metrics.count("ReadIOPS", since) == pytest.approx(reads, rel=0.2)
        assert min(metrics.points("ReadLatency", since).values()) > 0
        assert metrics.latest("VolumeBytesUsed") > 1000 << 14
    finally:
        fleet.boreal("drop", "scanner", "--yes")
        database.cluster.query("drop table scanned")


@pytest.mark.long
def test_sums_are_exact_across_a_stop_of_the_service_and_pauses(fleet, account):
    fleet.boreal("create", "metered", "--pause-after=5s")
    try:
        cluster = LocalCluster(directory_of(fleet.directory, "metered"))
        metrics = Metrics(account, "metered")

        def write_and_pause(table):
            """Return the instance's own totals."""
            with cluster.held(), cluster.connect() as connection:
                before = meter.read_text() if meter.exists() else ""
                connection.execute(f"create table {table} (n text)")
                connection.execute(f"alter table {table} alter n set storage external")
                connection.execute(f"insert into {table} values (repeat('x', {BULK_BYTES}))")
            until(lambda: meter.exists() and meter.read_text() != before, "the pause")
            return json.loads(meter.read_text())["totals"]

        meter = cluster.directory / "db-1" / "meter.json"
        first = write_and_pause("one")
        until(lambda: metrics.total("VolumeWriteIOPs") == first["write_ios"], "the last reading")
        until(lambda: metrics.latest("ServerlessDatabaseCapacity") == 0, "zero capacity")

        service = psutil.Process(fleet.pid("aws"))
        fleet.kill_pid(service.pid, service.name())
        second = write_and_pause("two")
        assert 1 <= (second["write_ios"] - first["write_ios"]) * 4096 / BULK_BYTES < 1.3
        fleet.boreal("aws-env")
        third = write_and_pause("three")
        until(lambda: metrics.total("VolumeWriteIOPs") == third["write_ios"], "all writes")
        assert metrics.total("VolumeReadIOPs") == third["read_ios"]
        assert metrics.total("BufferMisses") == third["buffer_misses"]
        assert metrics.total("ACUSeconds") >= 0.499 * third["running_s"]
        until(lambda: metrics.total("MeteredSeconds") > third["running_s"], "the pauses to count")
    finally:
        fleet.boreal("drop", "metered", "--yes")
