"""Goal: agents' readings become the right samples, and billed sums count everything once.

Method: made-up readings through the pure functions, and the agent's real meter file.
"""

from __future__ import annotations

import random
from dataclasses import replace

import pytest

from aws_api.cloudwatch import instance_metrics, usage
from aws_api.rds.conversion import from_entry
from boreal.rpc.generated.catalog_pb2 import CatalogEntry, ClusterSpec, ClusterState, InstanceSpec
from boreal.rpc.generated.metrics_pb2 import MetricsReading
from compute_node.engines.postgres.server.statistics import Totals
from compute_node.metrics import IoCounts
from compute_node.monitoring.meter import Meter

COMMITS = "boreal_postgres_transactions_total commit"
LATENCY = "boreal_commit_latency_seconds"
GIB = 1 << 30


@pytest.fixture
def instance():
    spec = ClusterSpec(name="shop", created_unix_ms=1000, instances=[InstanceSpec(name="db-1")])
    return from_entry(CatalogEntry(spec=spec, state=ClusterState(volume_id="v1")), 0).instances[0]


def reading(seconds, cpu_s=0, values=(), **fields):
    meter = {"id": "m", "run": "r", "totals": {"running_s": seconds, "cpu_s": cpu_s}}
    usual = {"role": "WRITER", "cpus": 2, "memory_limit_bytes": 4 * GIB, "memory_bytes": GIB}
    return MetricsReading(meter=meter, values=dict(values), **usual | fields)


def by_name(samples):
    return {each.name: each.values.maximum for each in samples}


def test_rates_latencies_and_levels(instance):
    before = reading(10, 1, {COMMITS: 100, f"{LATENCY}_sum": 1, f"{LATENCY}_count": 10})
    values = {COMMITS: 600, f"{LATENCY}_sum": 3, f"{LATENCY}_count": 510}
    now = reading(20, 7, values, follower_lag_s=[0.001, 0.02])
    found = instance_metrics.samples(instance, before, now, 0, 0)
    assert by_name(found) == pytest.approx(
        {
            "CommitThroughput": 50,
            "CommitLatency": 4,
            "CPUUtilization": 30,
            "FreeableMemory": 3 * GIB,
            "ServerlessDatabaseCapacity": 2.5,
            "ACUUtilization": 100 * 2.5 / 256,
            "AuroraReplicaLagMinimum": 1,
            "AuroraReplicaLagMaximum": 20,
        }
    )
    assert (("DBClusterIdentifier", "shop"), ("Role", "WRITER")) in found[0].dimension_sets
    idle = instance_metrics.samples(instance, now, reading(30, 7, values), 0, 0)
    assert by_name(idle)["CommitThroughput"] == 0
    assert "CommitLatency" not in by_name(idle)


@pytest.mark.parametrize(
    "now",
    [
        reading(20, values={COMMITS: 5}),
        reading(20, values={COMMITS: 500}, incarnation="next"),
        reading(20, values={COMMITS: 500}, role="READER"),
        reading(20),
    ],
    ids=["reset", "restart", "role", "no answer"],
)
def test_a_break_in_the_counters_is_a_gap(instance, now):
    found = by_name(
        instance_metrics.samples(instance, reading(10, values={COMMITS: 100}), now, 0, 0)
    )
    assert "CommitThroughput" not in found
    assert "CPUUtilization" in found


@pytest.mark.parametrize(
    ("cpus", "memory", "units"), [(0, 0, 0.5), (0.26, 0, 1.5), (0.1, 5 * GIB, 2.5), (99, 0, 256)]
)
def test_the_capacity_that_stands_for_an_unsized_instance(cpus, memory, units):
    assert instance_metrics.equivalent_acu(cpus, memory) == units


def test_a_serverless_instance_has_its_agents_capacity_for_each_second(instance):
    now = reading(13, capacity_acu=8, max_capacity_acu=8, recent_capacity_acu=[9, 9, 0.5, 2, 8])
    found = instance_metrics.samples(instance, reading(10), now, 98, 100.1)
    for name, values in (
        ("ServerlessDatabaseCapacity", [0.5, 2, 8]),
        ("ACUUtilization", [6.25, 25, 100]),
    ):
        points = sorted((x.time_s, x.values.count, x.values.total) for x in found if x.name == name)
        assert points == list(zip((97, 98, 99), (1, 1, 1), values, strict=True))


def test_a_change_of_class_splits_the_bill_also_with_an_earlier_ledger(instance):
    earlier = dict.fromkeys(("running_s", "cpu_s", "read_ios", "write_ios", "buffer_misses"), 0)
    ledger = usage.Ledger(
        from_s=0, until_s=0, meters={"db-1": {"id": "m", "run": "r", "totals": earlier}}
    )
    now = reading(10)
    now.meter.totals.acu_s, now.meter.totals.serverless_s = 17.5, 7
    provisioned = replace(instance, options={"DBInstanceClass": "db.r6g.large"})
    found = by_name(usage.count_reading(ledger, provisioned, now, 0)[1])
    assert (found["ACUSeconds"], found["InstanceSeconds"]) == (17.5, 3)
    now.meter.totals.serverless_s = 10
    assert by_name(usage.count_reading(ledger, instance, now, 0)[1])["ACUSeconds"] == 17.5


def test_each_io_is_counted_once_unless_a_crash_hides_it(instance, tmp_path):
    chance, ledger = random.Random(2), usage.Ledger(from_s=0, until_s=0)
    expected = counted = 0

    def read(meter, ios):
        nonlocal ledger, counted
        now = MetricsReading(meter=meter.read(0, IoCounts(write_ios=ios)))
        ledger, samples = usage.count_reading(ledger, instance, now, 0)
        counted += by_name(samples)["VolumeWriteIOPs"]

    for _ in range(40):
        meter, ios, seen = Meter(tmp_path), 0, 0
        for _ in range(chance.randrange(4)):
            ios += chance.randrange(100)
            if chance.random() < 0.5:
                read(meter, ios)
                seen = ios
        if chance.random() < 0.3:  # it crashes
            expected += seen
            read(Meter(tmp_path), 0)
        else:
            meter.save(meter.read(0, IoCounts(write_ios=ios)))
            expected += ios
    read(Meter(tmp_path), 0)
    assert counted == expected


def test_a_damaged_meter_file_starts_a_new_meter(tmp_path):
    meter = Meter(tmp_path)
    meter.save(saved := meter.read(1, IoCounts(read_ios=5)))
    assert Meter(tmp_path).read(1, IoCounts(read_ios=1)).totals.read_ios == 6
    (tmp_path / "meter.json").write_text('{"format": 1, "totals": [')
    assert Meter(tmp_path).read(0, IoCounts()).id != saved.id


def test_metered_time_reaches_back_to_the_meter_and_includes_pauses(instance):
    now = reading(40, volume_id="v1", volume_bytes=GIB)
    now.meter.began_unix_s = 30
    provisioned = replace(instance, options={"DBInstanceClass": "db.r6g.large"})
    ledger, samples = usage.count_reading(
        usage.Ledger(from_s=100, until_s=100), provisioned, now, 99
    )
    assert by_name(samples)["MeteredSeconds"] == 70
    assert by_name(samples)["InstanceSeconds"] == 40
    ledger, samples = usage.count_time(ledger, instance.cluster, 5000, 4999)
    assert by_name(samples) == {"MeteredSeconds": 4900, "VolumeBytesUsed": GIB}
    instance.cluster.state.volume_id = "after a backtrack"
    assert usage.count_time(ledger, instance.cluster, 4000, 3999)[1] == []


def test_postgres_counters_survive_a_drop_and_a_reset():
    totals = Totals()
    assert totals.add([[1, 50, 0, 0, 0, 0], [2, 900, 0, 0, 0, 0]])[0] == 0
    assert totals.add([[1, 60, 0, 0, 0, 0], [3, 5, 0, 0, 0, 0]])[0] == 15
    assert totals.add([[1, 2, 0, 0, 0, 0], [3, 5, 0, 0, 0, 0]])[0] == 17


@pytest.mark.parametrize(("days", "billed"), [(1, 5), (7, 25)])
def test_backup_storage_is_billed_by_auroras_rules(days, billed):
    def entry(size_bytes, **spec):
        backup = {"size_bytes": size_bytes, "windows": [{}]}
        return CatalogEntry(spec=spec, state={"backup": backup})

    now_s = 10 * 86_400
    cluster = from_entry(entry(120, name="shop", backup_retention_days=days), now_s)
    snapshots = [
        from_entry(entry(5, snapshot=True, created_unix_ms=at_s * 1000), now_s, cluster)
        for at_s in (1, now_s - 1)
    ]
    ledger = usage.Ledger(from_s=0, until_s=0, volume_bytes=100)
    assert by_name(usage.backup_sizes(ledger, cluster, snapshots, now_s)) == {
        "BackupRetentionPeriodStorageUsed": 120,
        "SnapshotStorageUsed": 5,
        "TotalBackupStorageBilled": billed,
    }
