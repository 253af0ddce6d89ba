"""Goal: `--backup-retention-period 14` is true: a snapshot a day is kept, for fourteen days.

Method: the service's own round, four times a day for a month, on storage that remembers what it was
told.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from itertools import pairwise
from pathlib import Path

import pytest

from aws_api.rds import backups
from aws_api.rds.clusters import DEFAULTS
from aws_api.rds.service import Rds
from aws_api.records import Cluster, Instance, Snapshot
from aws_api.wire.errors import AwsError
from tests.aws_api.desks import desk
from tests.aws_api.test_rds_resumed import APP, LAST, Storage

DAY_S = 86_400.0


def test_a_snapshot_a_day_is_kept_for_so_many_days(tmp_path: Path) -> None:
    now = DAY_S
    storage = Storage(tmp_path)
    made = replace(desk(tmp_path, lambda: now), fleet=storage)
    common = {"created_at": now, "status": "available"}
    made.records.put(
        Cluster(
            name="app",
            home="app",
            resource_id="cluster-1",
            master_username="anna",
            flags={**DEFAULTS, "BackupRetentionPeriod": 14},
            **common,  # type: ignore[arg-type]
        )
    )
    made.records.put(
        Instance(name="app-1", cluster="app", member="db-1", resource_id="db-1", **common)  # type: ignore[arg-type]
    )

    async def look() -> None:
        """One round; the next one would come in ten minutes."""
        await backups.maintain(made)
        await made.finish()

    async def month() -> None:
        nonlocal now
        for _ in range(30 * 4):
            now += DAY_S / 4
            await look()

    asyncio.run(month())
    kept = [each.created_at for each in made.records.every(Snapshot)]
    assert len(kept) == 15  # the oldest is fourteen days old
    assert {later - earlier for earlier, later in pairwise(kept)} == {DAY_S}
    assert now - kept[0] <= 14 * DAY_S
    told = [word for word, *_ in storage.told]
    assert (told.count("snapshot"), told.count("drop")) == (30, 15)
    made.records.close()


@pytest.mark.parametrize("end", ["with the cluster", "expiry", "by hand"])
def test_automated_backups_can_outlive_their_cluster(tmp_path: Path, end: str) -> None:
    now = 10.0
    storage = Storage(tmp_path, "app", "snapshot-last")
    made = replace(desk(tmp_path, lambda: now), fleet=storage)
    made.records.put(replace(APP, status="available"))
    made.records.put(replace(LAST, name="rds:app-daily", automated=True, status="available"))

    async def call(operation, **parameters):
        answer = await Rds(made)(operation, parameters, None)
        await made.finish()
        return answer

    async def run() -> None:
        nonlocal now
        keep = end != "with the cluster"
        await call(
            "DeleteDBCluster",
            DBClusterIdentifier="app",
            SkipFinalSnapshot=True,
            DeleteAutomatedBackups=not keep,
        )
        await backups.maintain(made)
        kept = (await call("DescribeDBClusterSnapshots"))["DBClusterSnapshots"]
        assert [each["Status"] for each in kept] == ["available"] * 2 * keep
        retained = await call("DescribeDBClusterAutomatedBackups")
        assert len(retained["DBClusterAutomatedBackups"]) == keep
        for each in kept:
            arn = each["DBClusterSnapshotArn"]
            by_filter = [{"Name": "db-cluster-snapshot-id", "Values": [arn]}]
            for asked in ({"DBClusterSnapshotIdentifier": arn}, {"Filters": by_filter}):
                found = await call("DescribeDBClusterSnapshots", **asked)
                assert found["DBClusterSnapshots"] == [each]
            assert await call("ListTagsForResource", ResourceName=arn) == {"TagList": []}
        if end == "by hand":
            await call("DeleteDBClusterAutomatedBackup", DbClusterResourceId=APP.resource_id)
        elif end == "expiry":
            now += DAY_S + 1
            await backups.maintain(made)
            await made.finish()

    asyncio.run(run())
    assert (made.records.every(Snapshot), storage.there) == ([], {})
    made.records.close()


@pytest.mark.parametrize(("count", "strict"), [(0, False), (-1, False), (19, True), (101, True)])
def test_a_bad_page_size_is_refused(tmp_path, count, strict):
    made = replace(desk(tmp_path, lambda: 0.0), strict=lambda: strict)
    with pytest.raises(AwsError, match="Invalid MaxRecords"):
        asyncio.run(Rds(made)("DescribeDBClusterSnapshots", {"MaxRecords": count}, None))
    made.records.close()


def test_a_small_page_is_served_by_default(tmp_path):
    made = desk(tmp_path, lambda: 0.0)
    answer = asyncio.run(Rds(made)("DescribeDBClusterSnapshots", {"MaxRecords": 1}, None))
    assert answer == {"DBClusterSnapshots": []}
    made.records.close()
