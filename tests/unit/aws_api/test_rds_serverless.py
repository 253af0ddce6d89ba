"""Goal: the scaling configuration and db.serverless are the catalog's fields, in both directions.

Method: the handlers on an in-memory catalog.
"""

from __future__ import annotations

import asyncio

import pytest

from aws_api.rds.data_api_targets import target
from aws_api.rds.options import SCALING
from aws_api.wire.errors import AwsError
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, InstanceSpec
from tests.support.aws_api.fake_control import ENGINE

APP = {"DBClusterIdentifier": "app"}
RANGE = {"MinCapacity": 2, "MaxCapacity": 8}


def stored(rds, name="app"):
    spec = rds.catalog.entries[name].spec
    return spec.capacity.min_acu, spec.capacity.max_acu, spec.pause_after_s


def add(rds, name, instance_class):
    new = {"DBInstanceIdentifier": name, "DBInstanceClass": instance_class}
    rds("CreateDBInstance", **APP, **ENGINE, **new)
    entry = rds.catalog.entries["app"]
    entry.state.instances.add(name=entry.spec.instances[-1].name, alive=True, serving=True)
    rds.reconcile()


def test_a_mixed_cluster_changes_classes_both_ways(rds):
    rds.catalog.add(ClusterSpec(name="app"))
    rds("ModifyDBCluster", **APP, **{SCALING: RANGE})
    add(rds, "one", "db.serverless")
    add(rds, "two", "db.r6g.large")
    rds("ModifyDBCluster", **APP, **{SCALING: {"MaxCapacity": 16}})
    spec = rds.catalog.entries["app"].spec
    assert (stored(rds), [each.serverless for each in spec.instances]) == ((2, 16, 0), [1, 0])
    rds("ModifyDBInstance", DBInstanceIdentifier="one", DBInstanceClass="db.t4g.medium")
    rds("ModifyDBInstance", DBInstanceIdentifier="two", DBInstanceClass="db.serverless")
    assert [(each.serverless, each.restarts) for each in spec.instances] == [(0, 1), (1, 1)]
    assert spec.instances[0].size.memory_mib == 4096
    spec.instances[0].serverless = True  # another front end
    assert {each["DBInstanceClass"] for each in rds.instances().values()} == {"db.serverless"}
    spec.instances[1].serverless, spec.instances[1].size.cpus = False, 3
    rds("ModifyDBCluster", **APP, **{SCALING: RANGE})
    assert rds.instances()["two"]["DBInstanceClass"] == "db.r6g.xlarge"


def test_another_front_ends_range_is_described_and_keeps_its_pause(rds):
    capacity = {"min_acu": 1, "max_acu": 4}
    rds.catalog.add(ClusterSpec(name="app", capacity=capacity, pause_after_s=60))
    shown = {"MinCapacity": 1, "MaxCapacity": 4, "SecondsUntilAutoPause": 60}
    assert rds.cluster("app")[SCALING] == shown
    rds("ModifyDBCluster", **APP, **{SCALING: {"MaxCapacity": 2}})
    assert stored(rds) == (1, 2, 60)
    rds("ModifyDBCluster", **APP, **{SCALING: {"MinCapacity": 0, "SecondsUntilAutoPause": 600}})
    assert stored(rds) == (0, 2, 600)
    rds("ModifyDBCluster", **APP, **{SCALING: RANGE})
    assert (stored(rds), rds.cluster("app")[SCALING]) == ((2, 8, 0), RANGE)


def test_unsized_instances_scale_only_once_they_have_a_range(rds):
    instances = [InstanceSpec(name="db-1"), InstanceSpec(name="db-2", external=True)]
    rds.catalog.add(ClusterSpec(name="app", instances=instances))
    rds("ModifyDBCluster", **APP, DeletionProtection=True)
    spec = rds.catalog.entries["app"].spec
    assert (list(spec.instances), SCALING in rds.cluster("app")) == (instances, False)
    rds("ModifyDBCluster", **APP, **{SCALING: RANGE})
    assert [each.serverless for each in spec.instances] == [True, True]


def test_a_pause_implies_a_range_for_a_new_instance(rds):
    rds.catalog.add(ClusterSpec(name="app", pause_after_s=60))
    add(rds, "one", "db.serverless")
    assert stored(rds) == (0, 256, 60)


def test_a_restore_has_the_range_that_it_names(rds):
    rds.create("app", **{SCALING: RANGE})
    source = {"SourceDBClusterIdentifier": "app", "UseLatestRestorableTime": True}
    own = {SCALING: {"MinCapacity": 0, "MaxCapacity": 1}}
    rds("RestoreDBClusterToPointInTime", DBClusterIdentifier="clone", **source, **own)
    assert stored(rds, "clone") == (0, 1, 300)


@pytest.mark.parametrize("bad", [{"MaxCapacity": 1}, {"MinCapacity": float("nan")}])
def test_a_refused_range_changes_nothing(rds, bad):
    rds.create("app", **{SCALING: RANGE})
    assert rds.refusal("ModifyDBCluster", **APP, **{SCALING: bad}).code == "InvalidParameterValue"
    assert stored(rds) == (2, 8, 0)


def test_the_data_api_refuses_calls_while_a_minimum_of_0_resumes(rds):
    def refusal():
        rds.context.watched = None  # the fake catalog has no watch
        with pytest.raises(AwsError) as refused:
            asyncio.run(target(rds.context, arn, "no-such-secret", ""))
        return refused.value.code

    rds.catalog.add(ClusterSpec(name="app"))
    arn = rds("ModifyDBCluster", **APP, **{SCALING: RANGE})["DBCluster"]["DBClusterArn"]
    add(rds, "one", "db.serverless")
    rds("EnableHttpEndpoint", ResourceArn=arn)
    entry = rds.catalog.entries["app"]
    entry.state.placement.internal_endpoint = "127.0.0.1:1"
    entry.spec.power = ClusterSpec.PAUSED
    assert refusal() == "SecretsErrorException"
    entry.spec.capacity.min_acu = 0
    assert [refusal(), refusal()] == ["DatabaseResumingException"] * 2
    assert entry.spec.power == ClusterSpec.RUNNING
    entry.state.resuming = False
    assert refusal() == "SecretsErrorException"
