"""A cluster without a write quorum or a writer is not available, nor are its instances."""

from __future__ import annotations

import pytest

from boreal.rpc.generated.catalog_pb2 import ClusterState


@pytest.mark.parametrize(("problem", "status"), [("", "available"), ("commits wait", "modifying")])
def test_the_status_follows_the_write_quorum(rds, problem, status):
    entry = rds.catalog.entries["main"]
    entry.spec.instances.add(name="db-1")
    serving = {"name": "db-1", "alive": True, "serving": True}
    entry.state.CopyFrom(
        ClusterState(phase="AVAILABLE", writer="db-1", instances=[serving], quorum_problem=problem)
    )
    cluster, (instance,) = rds.cluster("main"), rds("DescribeDBInstances")["DBInstances"]
    assert (cluster["Status"], instance["DBInstanceStatus"]) == (status, status)
    for each in (cluster, instance):
        warnings = (info["Message"] for info in each["StatusInfos"] if not info["Normal"])
        assert "".join(warnings) == problem


def test_a_cluster_whose_writer_does_not_answer_is_not_available(rds):
    rds.catalog.entries["main"].state.writer_problem = "the writer db-1 does not answer"
    cluster = rds.cluster("main")
    assert cluster["Status"] == "modifying"
    assert "the writer db-1 does not answer" in str(cluster["StatusInfos"])
