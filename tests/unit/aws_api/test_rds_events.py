"""Goal: each thing that happens is one event, which DescribeEvents and subscribers see alike.

Method: an in-memory catalog is changed step by step, and its log gets entries from the control
plane's own recorder. boto3 calls the real server, which posts to a real HTTP subscriber.
"""

import pytest

from boreal.rpc.generated.catalog_pb2 import ClusterSpec, ClusterState, InstanceSpec
from boreal.rpc.generated.control_pb2 import Event
from control_plane import wire
from control_plane.cluster.event_recorder import EventRecorder
from tests.support.aws_api.notifying import refused


@pytest.fixture
def main(notifying):
    """The first cluster's entry, with an instance that serves."""
    entry = notifying.control.catalog.entries["main"]
    entry.spec.instances.add(name="db-1")
    entry.state.instances.add(name="db-1", alive=True, serving=True)
    entry.state.placement.instances["db-1"].started = True
    notifying.collect()
    return entry


def log(notifying, kind, message="something", cluster="main"):
    entries = notifying.control.logs.setdefault(cluster, [])
    at_ms = round(notifying.now * 1000)
    entries.append(
        Event(id=len(entries) + 1, unix_ms=at_ms, kind=kind, instance="db-1", message=message)
    )


def codes(notifying, subscriber):
    """Collect, and return the numbers of the events that this delivers."""
    before = len(subscriber.messages())
    notifying.collect()
    notifying.drain()
    notifying.now += 1
    found = [each["Event ID"].partition("#")[2] for each in subscriber.messages()[before:]]
    return " ".join(each.replace("RDS-EVENT-", "").replace("OREAL-EVENT-", "") for each in found)


def test_the_events_of_a_fleet_arrive_once_and_in_order(notifying, subscriber, topic, main):
    catalog = notifying.control.catalog
    log(notifying, Event.VOLUME_CREATED, "before the subscription")
    notifying.now += 1
    notifying.rds.create_event_subscription(SubscriptionName="all", SnsTopicArn=topic)
    assert codes(notifying, subscriber) == ""

    notifying.stop()
    log(notifying, Event.FAILOVER_STARTED)
    log(notifying, Event.FAILOVER_COMPLETED)
    notifying.start()
    assert codes(notifying, subscriber) == "0072 0071"
    notifying.restart()
    assert codes(notifying, subscriber) == ""

    catalog.add(ClusterSpec(name="later", instances=[InstanceSpec(name="db-1")], tags={"a": "b"}))
    catalog.add(ClusterSpec(name="monday", snapshot=True))
    assert codes(notifying, subscriber) == "0170 0074 0075"
    assert subscriber.messages()[2]["Tags"] == {"a": "b"}
    catalog.entries["later"].state.instances.add(name="db-1", alive=True, serving=True)
    log(notifying, Event.FAILOVER_FAILED, cluster="later")
    assert codes(notifying, subscriber) == "0069 0005"
    del catalog.entries["later"]
    assert codes(notifying, subscriber) == "0003 0171"

    for power, phase, expected in [
        (ClusterSpec.STOPPED, ClusterState.STOPPING, ""),
        (ClusterSpec.STOPPED, ClusterState.STOPPED, "0150 0087"),
        (ClusterSpec.RUNNING, ClusterState.STARTING, ""),
        (ClusterSpec.RUNNING, ClusterState.AVAILABLE, "0151 0088"),
        (ClusterSpec.PAUSED, ClusterState.PAUSED, "0372"),
        (ClusterSpec.RUNNING, ClusterState.AVAILABLE, "0374"),
    ]:
        main.spec.power, main.state.phase = power, phase
        main.state.instances[0].serving = phase == ClusterState.AVAILABLE
        assert codes(notifying, subscriber) == expected

    catalog.down = True
    listed = notifying.rds.describe_events()["Events"][1:]
    assert [(each["SourceArn"], each["Message"]) for each in listed] == [
        (each["Source ARN"], each["Event Message"]) for each in subscriber.messages()
    ]


def test_a_restart_is_one_event_however_often_it_shows(notifying, subscriber, topic, main):
    notifying.rds.create_event_subscription(
        SubscriptionName="instances", SnsTopicArn=topic, SourceType="db-instance"
    )
    state = main.state.instances[0]

    def back(started_over):
        entry = wire.event(EventRecorder(lambda: 0).back("db-1", started_over=started_over))
        log(notifying, entry.kind, entry.message)

    state.serving = False
    log(notifying, Event.INSTANCE_LOST)
    back(started_over=True)
    assert codes(notifying, subscriber) == "B0006 0006"
    log(notifying, Event.INSTANCE_RESTARTED, "db-1 is the writer under epoch 2")
    state.serving = True
    assert codes(notifying, subscriber) == ""

    log(notifying, Event.INSTANCE_LOST)
    back(started_over=False)
    assert codes(notifying, subscriber) == "B0006"

    main.spec.power = ClusterSpec.PAUSED
    log(notifying, Event.INSTANCE_LOST)
    assert codes(notifying, subscriber) == ""
    main.spec.power = ClusterSpec.RUNNING

    for as_writer in (True, False):
        main.spec.instances[0].restarts += 1
        if as_writer:
            log(notifying, Event.INSTANCE_RESTARTED, "db-1 is the writer under epoch 3")
        assert codes(notifying, subscriber) == "0006"


def test_subscriptions_filter_and_can_be_changed(notifying, subscriber, topic, main):
    rds, name = notifying.rds, {"SubscriptionName": "Ops"}
    notifying.control.catalog.add(ClusterSpec(name="other"))
    given = {**name, "SnsTopicArn": topic, "SourceType": "db-cluster"}
    for wrong, code in [
        ({"SnsTopicArn": topic + "x"}, "SNSTopicArnNotFound"),
        ({"SourceType": "db-proxy"}, "InvalidParameterValue"),
        ({"SourceIds": ["absent"]}, "SourceNotFound"),
        ({"EventCategories": ["low storage"]}, "SubscriptionCategoryNotFound"),
    ]:
        with refused(code):
            rds.create_event_subscription(**{**given, **wrong})
    made = rds.create_event_subscription(**given, SourceIds=["other"], EventCategories=["failover"])
    with refused("SubscriptionAlreadyExist"):
        rds.create_event_subscription(**given)

    def happen():
        log(notifying, Event.BACKTRACK_STARTED)
        log(notifying, Event.FAILOVER_COMPLETED)
        return codes(notifying, subscriber)

    assert happen() == ""
    rds.add_source_identifier_to_subscription(**name, SourceIdentifier="main")
    rds.remove_source_identifier_from_subscription(**name, SourceIdentifier="other")
    assert happen() == "0071"
    rds.modify_event_subscription(**name, Enabled=False)
    assert happen() == ""
    rds.modify_event_subscription(**name, Enabled=True, EventCategories=["backtrack"])
    assert happen() == "B0009"
    main = {"SourceIdentifier": "main", "SourceType": "db-cluster"}
    found = rds.describe_events(**main, EventCategories=["failover"])["Events"]
    assert len(found) == 4
    with refused("DBClusterNotFoundFault"):
        rds.describe_events(SourceIdentifier="absent", SourceType="db-cluster")

    arn, tags = made["EventSubscription"]["EventSubscriptionArn"], [{"Key": "a", "Value": "b"}]
    rds.add_tags_to_resource(ResourceName=arn, Tags=tags)
    assert rds.list_tags_for_resource(ResourceName=arn)["TagList"] == tags
    notifying.sns.delete_topic(TopicArn=topic)
    (found,) = rds.describe_event_subscriptions()["EventSubscriptionsList"]
    assert (found["SourceIdsList"], found["Status"]) == (["main"], "topic-not-exist")
    rds.delete_event_subscription(**name)
    with refused("SubscriptionNotFound"):
        rds.describe_event_subscriptions(**name)


def test_trouble_with_a_backup_or_a_restore_is_a_failure(notifying, subscriber, topic, main):
    failures = {"SourceType": "db-cluster", "EventCategories": ["failure"]}
    notifying.rds.create_event_subscription(SubscriptionName="s", SnsTopicArn=topic, **failures)
    for kind in range(Event.BACKUP_FAILING, Event.PROMOTED + 1):
        log(notifying, kind)
    assert codes(notifying, subscriber) == "B0012 B0014 0083"
