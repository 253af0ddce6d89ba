"""Goal: alarms and RDS events of real clusters reach an HTTP subscriber.

Method: boto3 and the JavaScript SDK set them up. Connections are opened and closed, and a cluster
fails over while the AWS service is down.
"""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support import npm
from tests.support.sns_subscriber import Subscriber, verify
from tests.support.waiting import until

pytestmark = pytest.mark.monitoring

CONNECTIONS = 10


@pytest.fixture
def subscriber():
    with Subscriber() as running:
        yield running


@pytest.fixture
def topic(account, subscriber):
    sns = account.client("sns")
    arn = sns.create_topic(Name="alerts")["TopicArn"]
    subscriber.subscribe(sns, arn)
    yield arn
    sns.delete_topic(TopicArn=arn)


def test_an_alarm_on_connections_goes_to_alarm_and_back(account, database, subscriber, topic):
    cloudwatch = account.client("cloudwatch")

    def states():
        return [each["NewStateValue"] for each in subscriber.messages()]

    with ExitStack() as stack:
        for _ in range(CONNECTIONS):
            stack.enter_context(database.cluster.connect())
        cloudwatch.put_metric_alarm(
            AlarmName="connections",
            Namespace="AWS/RDS",
            MetricName="DatabaseConnections",
            Dimensions=[{"Name": "DBClusterIdentifier", "Value": database.name}],
            Statistic="Maximum",
            Period=10,
            EvaluationPeriods=1,
            ComparisonOperator="GreaterThanOrEqualToThreshold",
            Threshold=CONNECTIONS,
            AlarmActions=[topic],
            OKActions=[topic],
        )
        until(lambda: "ALARM" in states(), "ALARM")
    until(lambda: states()[-1] == "OK", "OK")
    assert states() in (["ALARM", "OK"], ["OK", "ALARM", "OK"])
    verify(subscriber.notifications()[-1])
    cloudwatch.delete_alarms(AlarmNames=["connections"])


@pytest.mark.parametrize(
    "database", ["postgres", pytest.param("mysql", marks=pytest.mark.long)], indirect=True
)
def test_a_failover_during_an_outage_of_the_service_is_delivered(
    fleet, database, subscriber, topic
):
    rds = database.rds

    def codes(source):
        own = (each for each in subscriber.messages() if each["Source ID"] == source)
        found = (each["Event ID"].partition("#RDS-EVENT-")[2] for each in own)
        return [each for each in found if each]

    rds.create_event_subscription(SubscriptionName="everything", SnsTopicArn=topic)
    with database.reader() as reader:
        first = database.cluster.writer_name()
        until(lambda: "0005" in codes(reader), "the reader's creation")
        fleet.boreal("kill", "aws")
        database.cluster.boreal("failover")
        fleet.boreal("aws-env")
        until(lambda: "0071" in codes(database.name), "the failover's end")
        assert codes(database.name) == ["0072", "0071"]
        database.cluster.boreal("wait", "--readers=1")
        database.cluster.boreal("failover", f"--target={first}")
    until(lambda: "0003" in codes(reader), "the reader's deletion")
    assert codes(database.name) == ["0072", "0071"] * 2
    rds.delete_event_subscription(SubscriptionName="everything")

    delivered = [(each["Source ARN"], each["Event Message"]) for each in subscriber.messages()]
    listed = [(each["SourceArn"], each["Message"]) for each in rds.describe_events()["Events"]]
    assert set(delivered) <= set(listed)


@pytest.mark.long
def test_the_javascript_sdk(account, postgres, tmp_path):
    programs = npm.installed(Path(__file__).with_name("javascript"), tmp_path)
    exports = {"EnableLogTypes": ["postgresql"]}
    postgres.modify(EnablePerformanceInsights=True, CloudwatchLogsExportConfiguration=exports)
    command = ["node", "monitoring.mjs", postgres.name, postgres.writer()["DbiResourceId"]]
    npm.run(command, programs, {**account.variables, "DATABASE_URL": postgres.cluster.dsn})
