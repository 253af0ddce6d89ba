"""Goal: OpenTofu with the AWS provider manages Boreal's clusters, and a second plan has no changes.

Method: conda-forge's builds of both apply `opentofu.tf`, change it and destroy. In between,
the IAM user that they created opens connections until their alarm calls their subscriber.
"""

from __future__ import annotations

import json
from contextlib import ExitStack
from functools import partial
from pathlib import Path

import psycopg
import pytest
from botocore.exceptions import ClientError

from boreal.local.ports import free_ports
from tests.e2e.rds import described, names
from tests.support.aws_account import Account
from tests.support.moto import moto
from tests.support.opentofu import opentofu
from tests.support.sns_subscriber import Subscriber
from tests.support.waiting import until

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800)]

ALARM_S = 300
"""A few of the alarm's periods."""


@pytest.fixture
def exports(cluster):
    return cluster.boreal("aws-env")


@pytest.fixture
def subscriber():
    with Subscriber() as running:
        yield running


@pytest.fixture
def tofu(exports, subscriber, tmp_path):
    configuration = Path(__file__).with_name("opentofu.tf")
    with opentofu(configuration, exports, tmp_path, subscriber=subscriber.url) as run:
        yield run


def logins(account, user):
    """Functions that connect to `app`: as its master user, and as `reports` with a token."""
    app = described(account.client("rds"), "app")
    secret = account.client("secretsmanager").get_secret_value(
        SecretId=app["MasterUserSecret"]["SecretArn"]
    )
    password = json.loads(secret["SecretString"])["password"]
    token = user.client("rds").generate_db_auth_token(app["Endpoint"], app["Port"], "reports")
    connect = partial(psycopg.connect, host=app["Endpoint"], port=app["Port"], dbname="orders")
    return (
        partial(connect, user="postgres", password=password),
        partial(connect, user="reports", password=token),
    )


def check_the_user_and_the_alarm(account, user, subscriber):
    def last_state():
        alarms = [each for each in subscriber.messages() if "NewStateValue" in each]
        return alarms[-1]["NewStateValue"] if alarms else None

    with pytest.raises(ClientError, match="AccessDenied"):
        user.client("rds").describe_db_clusters()
    as_master, as_user = logins(account, user)
    with as_master() as master:
        master.execute("create user reports; grant rds_iam to reports")
    with ExitStack() as connections:
        for _ in range(5):
            connections.enter_context(as_user())
        until(lambda: last_state() == "ALARM", "the alarm", ALARM_S)
    until(lambda: last_state() == "OK", "the end of the alarm", ALARM_S)


def check_the_logs(account):
    logs = account.client("logs")
    for group in ("/aws/rds/cluster/app/postgresql", "/aws/rds/cluster/shop/error", "RDSOSMetrics"):
        assert logs.filter_log_events(logGroupName=group)["events"], group


@pytest.mark.expects("restart", "failover")
def test_apply_plan_and_destroy(exports, subscriber, tofu):
    account, user = Account(exports), Account(exports)
    tofu("apply", "-auto-approve")
    tofu("plan", "-detailed-exitcode")
    assert tofu("output", "-raw", "clone_database") == "orders"
    user.variables |= json.loads(tofu("output", "-json", "reports_key"))
    check_the_user_and_the_alarm(account, user, subscriber)
    check_the_logs(account)
    tofu("apply", "-auto-approve", "-var=work_mem=16384")
    tofu("plan", "-detailed-exitcode", "-var=work_mem=16384")
    account.client("rds").failover_db_cluster(DBClusterIdentifier="app")
    until(lambda: "RDS-EVENT-0071" in str(subscriber.messages()), "the failover")
    tofu("destroy", "-auto-approve")
    assert names(account.client("rds")) == ["main"]
    assert not account.client("cloudwatch").describe_alarms()["MetricAlarms"]
    assert not account.client("sns").list_topics()["Topics"]
    assert not account.client("iam").list_users()["Users"]


@pytest.mark.expects("failover")  # `destroy` may delete the writer before the reader
def test_the_modules_for_a_vpc_a_cluster_and_a_proxy_work_beside_moto(cluster, tmp_path):
    (port,) = free_ports(1)
    account = Account(cluster.boreal("aws-env"))
    with ExitStack() as stack:
        stack.enter_context(moto(port))
        exports = cluster.boreal("aws-env", f"--others=http://127.0.0.1:{port}")
        stack.callback(cluster.boreal, "aws-env", "--others=")
        modules = Path(__file__).with_name("modules.tf")
        tofu = stack.enter_context(opentofu(modules, exports, tmp_path))
        tofu("apply", "-auto-approve")
        tofu("plan", "-detailed-exitcode")
        rds, secrets = account.client("rds"), account.client("secretsmanager")
        arn = described(rds, "app")["MasterUserSecret"]["SecretArn"]
        secrets.rotate_secret(SecretId=arn)
        password = json.loads(secrets.get_secret_value(SecretId=arn)["SecretString"])["password"]
        for each in rds.describe_db_proxy_endpoints(DBProxyName="app")["DBProxyEndpoints"]:
            login = {"user": "root", "password": password, "dbname": "postgres"}
            with psycopg.connect(host=each["Endpoint"], **login) as session:
                (is_reader,) = session.execute("select pg_is_in_recovery()").fetchone()
            assert is_reader == (each["TargetRole"] == "READ_ONLY")
        tofu("destroy", "-auto-approve")
        assert rds.describe_db_proxies()["DBProxies"] == []
