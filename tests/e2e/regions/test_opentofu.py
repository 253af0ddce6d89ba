"""Goal: OpenTofu creates a global cluster over two regions, plans no changes, and destroys it.

Method: as in clusters/test_opentofu.py, with one provider for each of two linked fleets. The plan
is also empty after a switchover that OpenTofu did not make.
"""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.e2e.rds import described, names
from tests.e2e.regions.test_aws import arn, await_connected, await_primary, await_rows, sql
from tests.support.aws_account import Account
from tests.support.opentofu import opentofu
from tests.support.regions import EAST, WEST

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800), pytest.mark.expects("restart")]


@pytest.fixture
def exports(east, west):
    return east.boreal("aws-env")


def switch_over(rds, target):
    await_connected(rds, "store")
    rds.switchover_global_cluster(GlobalClusterIdentifier="store", TargetDbClusterIdentifier=target)
    await_primary(rds, "store", target)


def test_apply_switch_over_plan_and_destroy(exports, tmp_path):
    east, west = (Account(exports).client("rds", region_name=name) for name in (EAST, WEST))
    before = names(east), names(west)
    with opentofu(Path(__file__).with_name("opentofu.tf"), exports, tmp_path) as tofu:
        tofu("apply", "-auto-approve")
        tofu("plan", "-detailed-exitcode")
        sql(described(east, "store-east"), "create table t as select 1 as n")
        await_rows(described(west, "store-west"), [(1,)])
        switch_over(east, arn(WEST, "store-west"))
        tofu("plan", "-detailed-exitcode")
        # As on AWS the primary leaves last, and OpenTofu begins with the cluster in the west.
        switch_over(west, arn(EAST, "store-east"))
        tofu("destroy", "-auto-approve")
    assert (names(east), names(west)) == before
    assert "store" not in str(east.describe_global_clusters()["GlobalClusters"])
