"""One fleet for all modules here. Each leaves it running, with one instance in each cluster.

A test that takes `database` runs once for each engine. Metrics arrive every ten seconds, so
tests that wait for them share a scenario: a fixture of their module.
"""

from __future__ import annotations

import pytest

from boreal.local.cluster import directory_of
from tests.e2e.local import local_cluster
from tests.e2e.monitoring.database import Database
from tests.e2e.mysql.cluster import MysqlCluster
from tests.support.aws_account import Account
from tests.support.aws_api.roles import trusting
from tests.support.sns_subscriber import Subscriber


@pytest.fixture(scope="package")
def fleet():
    with local_cluster("--readers=0", "--postgres=bundled") as running:
        yield running


@pytest.fixture(scope="package")
def account(fleet):
    return Account(fleet.boreal("aws-env"))


@pytest.fixture(scope="package")
def postgres(fleet, account):
    return Database("postgres", "main", fleet, account.client("rds"))


@pytest.fixture(scope="package")
def mysql(fleet, account):
    fleet.boreal("create", "shop", "--engine=mysql", "--pause-after=never")
    cluster = MysqlCluster(directory_of(fleet.directory, "shop"))
    return Database("mysql", "shop", cluster, account.client("rds"))


@pytest.fixture(params=["postgres", "mysql"])
def database(request, fleet):
    return request.getfixturevalue(request.param)


@pytest.fixture(scope="package")
def monitoring_role(account):
    """A `MonitoringRoleArn`."""
    return account.client("iam").create_role(**trusting(name="enhanced-monitoring"))["Role"]["Arn"]


@pytest.fixture(scope="module")
def subscriber():
    with Subscriber() as running:
        yield running


@pytest.fixture(scope="module")
def topic(account, subscriber):
    """The ARN of a topic that delivers to `subscriber`."""
    sns = account.client("sns")
    arn = sns.create_topic(Name="alerts")["TopicArn"]
    subscriber.subscribe(sns, arn)
    yield arn
    sns.delete_topic(TopicArn=arn)
