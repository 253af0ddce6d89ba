"""Goal: events, logs, metrics and samples follow a failover, even if the AWS service misses it.

Method: one cluster gets a reader, fails over while the service is down, loses its new writer, and
has its reader removed, in the order of the tests. Slow statements carry numbered marks, which are
counted in the exported log.
"""

from __future__ import annotations

import re
import time
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

import pytest

from tests.e2e.monitoring.database import MYSQL_IS_LONG
from tests.e2e.monitoring.exported_logs import (
    EXPORTS,
    SLOW,
    await_logging,
    group,
    search,
    slow_statement,
)
from tests.e2e.monitoring.logins import (
    CONNECT,
    JOHN,
    User,
    assert_refused,
    dbuser,
    logs_in,
    with_iam_users,
)
from tests.e2e.monitoring.samples import loads_since, sees_clients, streamed, top
from tests.e2e.monitoring.test_cloudwatch import Metrics
from tests.e2e.roles import settled
from tests.support.aws_api.policies import allow
from tests.support.waiting import until

MARKS = [f"mark-{number}" for number in range(5)]


@dataclass(frozen=True)
class Failover:
    """The two DBInstances, and the former writer's load by second from before the failover."""

    former: dict
    successor: dict
    loads: dict
    ended_at: float


def codes(subscriber, source):
    own = (each for each in subscriber.messages() if each["Source ID"] == source)
    found = (each["Event ID"].partition("#RDS-EVENT-")[2] for each in own)
    return [each for each in found if each]


def recent_loads(account, instance):
    start = datetime.now(UTC) - timedelta(seconds=10)
    return loads_since(account.client("pi"), instance["DbiResourceId"], start)


def assert_still_stored(account, instance, loads):
    start = min(loads) - timedelta(seconds=1)
    stored = loads_since(account.client("pi"), instance["DbiResourceId"], start)
    assert loads.items() <= stored.items()


@pytest.fixture(scope="module", params=MYSQL_IS_LONG)
def database(request, topic):
    """It has a reader, and exports its events, samples and slow statements."""
    database = with_iam_users(request.getfixturevalue(request.param))
    settings = SLOW[database.engine]
    database.modify(
        EnablePerformanceInsights=True,
        CloudwatchLogsExportConfiguration={"EnableLogTypes": EXPORTS[database.engine]},
    )
    database.cluster.boreal("settings", *(f"{name}={x}" for name, x in settings.items()))
    database.rds.create_event_subscription(SubscriptionName="everything", SnsTopicArn=topic)
    with database.reader():
        yield database
    database.rds.delete_event_subscription(SubscriptionName="everything")
    database.cluster.boreal("settings", *(f"--reset={name}" for name in settings))


def reader_of(database):
    (name,) = database.cluster.reader_names()
    return f"{database.name}-{name}"


def test_a_reader_checks_iam_policies(database, account):
    user = User(account)
    user.may(allow(CONNECT, dbuser(database)))
    until(lambda: logs_in(database, user.key, at="ReaderEndpoint"), "the reader to be dialled")
    assert_refused(database, "is not authorized", user.key, JOHN, at="ReaderEndpoint")


def test_the_creation_of_a_reader_is_delivered(database, subscriber):
    reader = reader_of(database)
    until(lambda: "0005" in codes(subscriber, reader), "the reader's creation")


@pytest.fixture(scope="module")
def failover(fleet, account, database):
    cluster, logs, former = database.cluster, account.client("logs"), database.writer()
    await_logging(database, logs, "steady")
    slow_statement(database, MARKS[0])
    until(lambda: search(logs, group(database), f'"{MARKS[0]}"'), "the first mark")
    loads = until(lambda: recent_loads(account, former), "samples")
    writer, (reader,) = cluster.writer_name(), cluster.reader_names()
    with streamed(cluster, writer) as old, streamed(cluster, reader) as new:
        fleet.boreal("kill", "aws")
        slow_statement(database, MARKS[1])
        cluster.boreal("failover")
        ended_at = time.time()
        slow_statement(database, MARKS[2])
        fleet.boreal("aws-env")
        settled(cluster)
        sees_clients(database, new, reader)
        sees_clients(database, old, writer)
    return Failover(former, database.writer(), loads, ended_at)


def test_a_failover_during_an_outage_of_the_service_is_delivered(database, failover, subscriber):
    until(lambda: "0071" in codes(subscriber, database.name), "the failover's end")
    assert codes(subscriber, database.name) == ["0073", "0071"]  # to another zone


def test_samples_outlive_a_failover_and_follow_the_roles(fleet, account, database, failover):
    former, successor = failover.former, failover.successor
    start = datetime.now(UTC) + timedelta(seconds=1)
    assert top(fleet, database.name)["instance"] == successor["DBInstanceIdentifier"]
    assert not top(fleet, database.name, f"--instance={former['DBInstanceIdentifier']}")["writer"]
    pi, ids = account.client("pi"), (former["DbiResourceId"], successor["DbiResourceId"])
    until(lambda: all(loads_since(pi, each, start) for each in ids), "new samples of both")
    assert_still_stored(account, former, failover.loads)


def test_metrics_follow_the_roles(account, database, failover):
    def points(name, instance):
        identifier = instance["DBInstanceIdentifier"]
        return metrics.points(name, failover.ended_at, DBInstanceIdentifier=identifier)

    metrics = Metrics(account, database.name)
    until(lambda: points("AuroraReplicaLag", failover.former), "the former writer's lag")
    until(lambda: points("AuroraReplicaLagMaximum", failover.successor), "the highest lag")
    until(lambda: points("WriteIOPS", failover.successor), "the new writer's I/O")
    assert min(metrics.points("CommitThroughput", statistic="Minimum").values()) >= 0


def test_no_log_event_is_lost_or_repeated(account, database, failover):
    def found():
        events = search(logs, group(database), '"mark-"')
        return len(events) >= len(MARKS) and events

    cluster, logs = database.cluster, account.client("logs")
    slow_statement(database, MARKS[3])
    cluster.boreal("kill", crashed := cluster.writer_name())
    slow_statement(database, MARKS[4])
    cluster.boreal("restart", crashed)
    events = until(found, "all marks")
    assert sorted(re.search(r"mark-\d", each["message"])[0] for each in events) == MARKS
    assert len({each["logStreamName"] for each in events}) == 2
    assert not search(logs, group(database), '"Boreal: part of the log"')


def test_a_removed_reader_is_reported_and_keeps_its_samples(account, database, subscriber):
    settled(database.cluster)
    rds, reader = database.rds, reader_of(database)
    (instance,) = rds.describe_db_instances(DBInstanceIdentifier=reader)["DBInstances"]
    loads = until(lambda: recent_loads(account, instance), "samples")
    database.cluster.boreal("remove-reader", *database.cluster.reader_names())
    until(lambda: "0003" in codes(subscriber, reader), "the reader's deletion")
    until(lambda: len(database.describe()["DBClusterMembers"]) == 1, "the reader to go")
    assert_still_stored(account, instance, loads)

    delivered = [(each["Source ARN"], each["Event Message"]) for each in subscriber.messages()]
    listed = [(each["SourceArn"], each["Message"]) for each in rds.describe_events()["Events"]]
    assert set(delivered) <= set(listed)
