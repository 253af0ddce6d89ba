"""Goal: AWS's calls set a real capacity, and CloudWatch shows it second by second.

Method: boto3 on a clone. The range has no width, so the capacity does not depend on load.
"""

from __future__ import annotations

import time

import pytest

from tests.e2e.monitoring.test_cloudwatch import Metrics
from tests.support.waiting import until

pytestmark = pytest.mark.serverless
SCALING = "ServerlessV2ScalingConfiguration"


def test_a_new_range_shows_in_cloudwatch_for_each_second(account, create):
    def capacity():
        return metrics.points("ServerlessDatabaseCapacity", since, period=1)

    rds, metrics, since = account.client("rds"), Metrics(account, "ranged"), time.time()
    create("ranged", "--capacity=1:1", verb="clone")
    (found,) = rds.describe_db_clusters(DBClusterIdentifier="ranged")["DBClusters"]
    assert (found[SCALING]["MinCapacity"], found[SCALING]["MaxCapacity"]) == (1, 1)
    fixed = {"MinCapacity": 2.5, "MaxCapacity": 2.5}
    rds.modify_db_cluster(DBClusterIdentifier="ranged", **{SCALING: fixed})
    until(lambda: list(capacity().values()).count(2.5) >= 3, "three seconds at the new capacity")
    assert set(capacity().values()) <= {1, 2.5}
    until(lambda: metrics.latest("ACUUtilization", period=1, since=since) == 100, "its share")
    assert metrics.total("ACUSeconds") > 2.5
