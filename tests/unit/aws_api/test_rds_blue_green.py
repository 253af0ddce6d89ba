"""Goal: a deployment is described with its pairs of instances and its replication's health.

Method: the RDS handlers on an in-memory catalog, in which blue's writer is its second instance.
"""

import pytest

from boreal.rpc.generated.catalog_pb2 import BlueGreen


@pytest.fixture
def blue(rds):
    for name, writer in (("green", "db-1"), ("blue", "db-2")):
        rds.create(name)
        entry = rds.catalog.entries[name]
        entry.spec.instances.add(name="db-1")
        entry.spec.instances.add(name="db-2")
        entry.state.writer, entry.state.volume_id = writer, ""  # no server to set a password in
    rds.catalog.entries["green"].spec.green_of = "bgd-1"
    entry.spec.blue_green.CopyFrom(BlueGreen(id="bgd-1", stage=BlueGreen.AVAILABLE))
    return entry


def described(rds):
    (deployment,) = rds("DescribeBlueGreenDeployments")["BlueGreenDeployments"]
    return deployment


@pytest.mark.parametrize(
    ("counterparts", "writer"),
    [({}, "db-2"), ({"db-2": "db-1", "db-1": "db-2"}, "db-1")],
    ids=["of an earlier release", "after a failover"],
)
def test_each_instance_is_paired_with_the_one_made_from_it(rds, blue, counterparts, writer):
    blue.spec.blue_green.counterparts.update(counterparts)
    blue.state.writer = writer
    pairs = [
        [member[side].rpartition(":")[2] for side in ("SourceMember", "TargetMember")]
        for member in described(rds)["SwitchoverDetails"]
    ]
    assert pairs == [["blue", "green"], ["blue-db-1", "green-db-2"], ["blue-db-2", "green-db-1"]]


def test_a_deployment_whose_replication_fails_is_not_available(rds, blue):
    blue.state.blue_green.replication_fails, blue.state.blue_green.problem = True, "a conflict"
    shown = described(rds)
    assert (shown["Status"], shown["StatusDetails"]) == ("REPLICATION_DEGRADED", "a conflict")
