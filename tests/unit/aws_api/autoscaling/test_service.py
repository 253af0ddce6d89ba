"""Goal: the calls of Application Auto Scaling, and activities that survive faults at every step.

Method: boto3 against the service on an in-memory catalog and a movable clock. The tests start and
end the instances, and make the scaler's passes. A restart loses all but the files.
"""

import pytest

from aws_api.cloudwatch.model import RDS, Rollup, Sample, StatisticSet
from aws_api.rds.attributes import fields_of, set_fields
from boreal.errors import BadUsage, UnknownOutcome
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, ClusterState, InstanceSpec
from tests.support.aws_api.notifying import refused

RDS_ONLY = {"ServiceNamespace": "rds"}
TARGET = {
    **RDS_ONLY,
    "ResourceId": "cluster:shop",
    "ScalableDimension": "rds:cluster:ReadReplicaCount",
}
TRACKING = {
    "TargetValue": 10,
    "PredefinedMetricSpecification": {
        "PredefinedMetricType": "RDSReaderAverageDatabaseConnections"
    },
    "ScaleInCooldown": 0,
    "ScaleOutCooldown": 0,
}


class Shop:
    """A cluster with the writer db-1 and the reader db-2."""

    def __init__(self, service):
        self.service, self.api = service, service.autoscaling
        self.catalog = service.control.catalog
        self.create()

    def create(self):
        spec = ClusterSpec(name="shop", instances=[InstanceSpec(name=f"db-{n}") for n in (1, 2)])
        set_fields(spec.instances[0], options={"DBInstanceClass": "db.r6g.large"})
        self.catalog.add(spec)
        self.entry = self.catalog.entries["shop"]
        self.entry.state.writer = "db-1"

    def register(self, low, high, **more):
        return self.api.register_scalable_target(
            **TARGET, MinCapacity=low, MaxCapacity=high, **more
        )

    def put_policy(self, name="connections", **changes):
        return self.api.put_scaling_policy(
            **TARGET,
            PolicyName=name,
            PolicyType="TargetTrackingScaling",
            TargetTrackingScalingPolicyConfiguration=TRACKING | changes,
        )

    def step(self, seconds=0):
        self.service.now += seconds
        self.service.collect()
        self.service.run(self.service.scaler.make_pass())

    def settle(self):
        """What the control plane and RDS's reconciler would do, and a pass."""
        for each in list(self.entry.spec.instances):
            set_fields(each, transition=None)
            if each.deleting:
                self.entry.spec.instances.remove(each)
        self.step()

    def scale_to_two(self):
        self.register(2, 2)
        self.step()
        self.settle()

    def begin_drain(self):
        self.scale_to_two()
        self.register(1, 1)
        self.step()
        assert self.having("draining") == ["db-3"]

    def report(self, *connections):
        """One sample of each reader, and the alarms' evaluation of it."""
        dimensions = (("DBClusterIdentifier", "shop"), ("Role", "READER"))
        samples = [
            Sample(
                namespace=RDS,
                name="DatabaseConnections",
                dimension_sets=((("DBInstanceIdentifier", str(number)),), dimensions),
                unit="Count",
                time_s=self.service.now // 10 * 10 + 5,
                values=StatisticSet.of(count),
                rollup=Rollup.PEAK,
            )
            for number, count in enumerate(connections)
        ]
        self.service.run(self.service.metrics.put(samples))
        self.service.now = self.service.now // 10 * 10 + 13
        self.service.evaluate()
        self.step()

    def having(self, field="name"):
        return [each.name for each in self.entry.spec.instances if getattr(each, field)]

    def activities(self, **more):
        return self.api.describe_scaling_activities(**RDS_ONLY, **more)["ScalingActivities"]

    def statuses(self):
        return [each["StatusCode"] for each in self.activities()]

    def alarms(self):
        return {
            x["AlarmName"]: x for x in self.service.cloudwatch.describe_alarms()["MetricAlarms"]
        }


@pytest.fixture
def shop(notifying):
    return Shop(notifying)


def test_targets_and_policies_are_described_as_given_and_end_with_their_cluster(shop):
    api, suspended = shop.api, {"DynamicScalingInSuspended": True}
    arn = shop.register(1, 3, Tags={"team": "blue"})["ScalableTargetARN"]
    api.register_scalable_target(**TARGET, SuspendedState=suspended)
    high, low = (each["AlarmName"] for each in shop.put_policy()["Alarms"])
    shop.service.restart()
    (target,) = api.describe_scalable_targets(**RDS_ONLY)["ScalableTargets"]
    assert (target["ScalableTargetARN"], target["MaxCapacity"]) == (arn, 3)
    assert target["SuspendedState"].items() > suspended.items()
    assert api.list_tags_for_resource(ResourceARN=arn)["Tags"] == {"team": "blue"}
    (policy,) = api.describe_scaling_policies(**TARGET)["ScalingPolicies"]
    assert policy["TargetTrackingScalingPolicyConfiguration"] == TRACKING
    rules = {
        k: (x["Threshold"], x["Period"], x["EvaluationPeriods"]) for k, x in shop.alarms().items()
    }
    assert rules == {high: (10, 60, 3), low: (9, 60, 15)}
    assert shop.put_policy(DisableScaleIn=True)["PolicyARN"] == policy["PolicyARN"]
    assert list(shop.alarms()) == [high]

    del shop.catalog.entries["shop"]
    shop.create()
    shop.step()
    assert not api.describe_scalable_targets(**RDS_ONLY)["ScalableTargets"]
    assert not shop.alarms()


def test_a_policy_outlasts_a_catalog_that_lacks_its_cluster(shop):
    shop.api.register_scalable_target(**TARGET, MinCapacity=1, MaxCapacity=2)
    shop.put_policy()
    del shop.catalog.entries["shop"]
    shop.step()
    assert shop.api.describe_scaling_policies(**RDS_ONLY)["ScalingPolicies"]


def test_what_cannot_be_done_is_refused_with_the_reason(shop):
    api, bounds = shop.api, {"MinCapacity": 1, "MaxCapacity": 2}
    with refused("ObjectNotFoundException"):
        shop.put_policy()
    for changes, reason in [
        ({"MaxCapacity": 16}, "from 0 to 15"),
        ({"ServiceNamespace": "ecs"}, "only readers"),
        ({"ResourceId": "cluster:SHOP"}, "no DB cluster"),
        ({"Tags": {"boreal:drain-seconds": "soon"}}, "multiple of 10"),
        ({"Tags": {"boreal:drain": "10"}}, "no tag"),
    ]:
        with refused("ValidationException", reason):
            api.register_scalable_target(**TARGET | bounds | changes)
    shop.register(1, 2)
    shop.put_policy()
    with refused("ValidationException", "one policy for each metric"):
        shop.put_policy("second")
    with refused("ValidationException", "above 0"):
        shop.put_policy(TargetValue=0)
    with refused("ValidationException", "no step scaling"):
        api.put_scaling_policy(**TARGET, PolicyName="steps", PolicyType="StepScaling")
    with refused("ValidationException", "no scheduled actions"):
        api.put_scheduled_action(**TARGET, ScheduledActionName="nightly")
    assert api.describe_scheduled_actions(**RDS_ONLY)["ScheduledActions"] == []
    assert api.describe_scalable_targets(ServiceNamespace="ecs")["ScalableTargets"] == []


def test_load_adds_readers_like_the_writer_and_its_return_cancels_their_removal(shop):
    shop.register(1, 5, Tags={"boreal:scale-out-seconds": "10", "boreal:scale-in-seconds": "10"})
    shop.put_policy()
    shop.report(25)
    shop.settle()
    shop.step()  # the alarm is still on
    assert shop.statuses() == ["Successful"]
    _, _, added, _ = shop.entry.spec.instances
    assert (added.tier, added.size.cpus) == (15, 2)
    assert added.tags == {"application-autoscaling:resourceId": "cluster:shop"}
    assert fields_of(added).name.startswith("application-autoscaling-")

    shop.report(1, 1)  # one reader has no data
    assert not shop.having("draining")
    shop.report(1, 1, 1)
    assert shop.having("draining") == ["db-3", "db-4"]
    shop.report(30, 1, 1)
    assert not shop.having("draining")
    assert shop.statuses() == ["Overridden", "Successful"]


def test_set_alarm_state_scales_by_one_reader(shop):
    shop.register(1, 5)
    high, low = (each["AlarmName"] for each in shop.put_policy()["Alarms"])
    for name, state in [(high, "ALARM"), (high, "OK"), (low, "ALARM")]:
        shop.service.cloudwatch.set_alarm_state(AlarmName=name, StateValue=state, StateReason="try")
        shop.step()
        shop.settle()
        shop.step()
    assert shop.having() == ["db-1", "db-2", "db-3"]
    assert shop.having("draining") == ["db-3"]


@pytest.mark.parametrize("arrives", [False, True])
def test_a_crash_around_a_change_of_the_catalog_adds_and_removes_once(shop, arrives):
    update = shop.catalog.update

    async def interrupted(*arguments, **named):
        if arrives:
            await update(*arguments, **named)
        raise UnknownOutcome("the service ends here")

    def crash_in_step(seconds=0):
        shop.catalog.update = interrupted
        shop.step(seconds)
        shop.catalog.update = update
        shop.service.restart()
        shop.step()

    shop.register(2, 2)
    crash_in_step()
    shop.settle()
    assert shop.having() == ["db-1", "db-2", "db-3"]
    shop.register(0, 0)
    crash_in_step()
    shop.step(299)  # its sessions are not known
    assert not shop.having("deleting")
    crash_in_step(1)
    shop.settle()
    assert shop.having() == ["db-1", "db-2"]
    assert shop.statuses() == ["Successful", "Successful"]


@pytest.mark.parametrize("event", ["promoted", "failover", "stopped", "paused", "deregistered"])
def test_a_drain_is_cancelled(shop, event):
    shop.begin_drain()
    match event:
        case "promoted":
            shop.entry.state.writer = "db-3"
        case "failover":
            shop.entry.state.phase = ClusterState.STARTING
        case "deregistered":
            shop.api.deregister_scalable_target(**TARGET)
        case _:
            shop.entry.spec.power = ClusterSpec.Power.Value(event.upper())
    shop.step(1000)
    shop.step(1000)
    assert shop.having("draining") == shop.having("deleting") == []


def test_a_cpu_policy_watches_the_cpu_metric(shop):
    shop.register(1, 2)
    metric = {"PredefinedMetricType": "RDSReaderAverageCPUUtilization"}
    shop.put_policy("cpu", PredefinedMetricSpecification=metric)
    assert [each["MetricName"] for each in shop.alarms().values()] == ["CPUUtilization"] * 2


def test_added_readers_do_not_prevent_the_deletion_of_their_cluster(shop):
    shop.scale_to_two()
    del shop.entry.spec.instances[:2]
    assert shop.having() == ["db-3"]
    deleted = shop.service.rds.delete_db_cluster(DBClusterIdentifier="shop", SkipFinalSnapshot=True)
    assert deleted["DBCluster"]["Status"] == "deleting"


def test_a_secondary_is_not_scaled_and_the_reason_is_recorded_once(shop):
    shop.entry.state.membership.global_cluster = "world"
    shop.register(2, 2)
    shop.step()
    shop.step()
    (activity,) = shop.activities(IncludeNotScaledActivities=True)
    assert "secondary" in activity["StatusMessage"]
    assert not shop.activities()


def test_a_reader_that_is_refused_or_never_starts_is_tried_again_later(shop):
    async def refuse(*arguments, **named):
        raise BadUsage("no room")

    update, shop.catalog.update = shop.catalog.update, refuse
    shop.register(2, 2)
    shop.step()
    shop.catalog.update = update
    shop.step(59)
    assert shop.statuses() == ["Failed"]
    shop.step(1)
    shop.step(600)
    assert shop.having("deleting") == ["db-3"]
    shop.settle()
    assert shop.statuses() == ["Failed", "Failed"]


def test_a_reader_that_came_up_during_a_long_outage_of_the_service_stays(shop):
    shop.register(2, 2)
    shop.step()
    shop.entry.state.instances.add(name="db-3", alive=True, serving=True)
    shop.step(3600)
    assert not shop.having("deleting")
    shop.settle()
    assert shop.statuses() == ["Successful"]
