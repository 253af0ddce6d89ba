"""Goal: `--backup-retention-period 14` keeps a daily snapshot for fourteen days.

Method: the service's maintenance pass on an in-memory catalog, with a simulated clock.
"""

from __future__ import annotations

import asyncio
from itertools import pairwise

import pytest

from aws_api.rds import backups
from boreal.rpc.generated.catalog_pb2 import ClusterSpec

DAY_S = 86_400.0


def advance(rds, seconds):
    rds.now += seconds
    asyncio.run(backups.maintain(rds.context))


def create_with_instance(rds, **more):
    created = rds.create("app", **more)
    rds.context.change_private(created["DbClusterResourceId"], password="", needs_setup=False)
    rds.catalog.entries["app"].spec.instances.add(name="db-1")
    return created


def test_a_daily_snapshot_is_kept_for_the_retention_period(rds):
    create_with_instance(rds, BackupRetentionPeriod=14)
    rds.catalog.add(ClusterSpec(name="clone", instances=[{"name": "db-1"}]))  # asks for none
    for _ in range(30 * 4):
        advance(rds, DAY_S / 4)
    kept = [each["SnapshotCreateTime"].timestamp() for each in rds.snapshots().values()]
    assert len(kept) == 15  # the oldest is fourteen days old
    assert {later - earlier for earlier, later in pairwise(kept)} == {DAY_S}
    assert rds.now - kept[0] <= 14 * DAY_S


@pytest.mark.parametrize("end", ["with the cluster", "expiry", "by hand"])
def test_automated_backups_can_outlive_their_cluster(rds, end):
    resource_id = create_with_instance(rds)["DbClusterResourceId"]
    advance(rds, DAY_S)
    del rds.catalog.entries["app"].spec.instances[:]
    keep = end != "with the cluster"
    asked = {"SkipFinalSnapshot": True, "DeleteAutomatedBackups": not keep}
    rds("DeleteDBCluster", DBClusterIdentifier="app", **asked)
    kept = rds.snapshots().values()
    assert [each["Status"] for each in kept] == ["available"] * 2 * keep
    assert len(rds("DescribeDBClusterAutomatedBackups")["DBClusterAutomatedBackups"]) == keep
    for each in kept:
        arn = each["DBClusterSnapshotArn"]
        by_filter = [{"Name": "db-cluster-snapshot-id", "Values": [arn]}]
        for asked in ({"DBClusterSnapshotIdentifier": arn}, {"Filters": by_filter}):
            assert rds("DescribeDBClusterSnapshots", **asked)["DBClusterSnapshots"] == [each]
        assert rds("ListTagsForResource", ResourceName=arn) == {"TagList": []}
    if end == "by hand":
        rds("DeleteDBClusterAutomatedBackup", DbClusterResourceId=resource_id)
    elif end == "expiry":
        advance(rds, DAY_S + 1)
    assert rds.catalog.entries.keys() == {"main"}
