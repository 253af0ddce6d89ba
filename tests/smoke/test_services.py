"""Goal: the AWS services and the warehouse answer, and `--json` has the fields that releases had.

Method: boto3 and the `boreal` command, on a fleet with an integration.
"""

import json

import psycopg
import pytest

from boreal.operations.aws_traffic import statements_through_aws
from tests.e2e.zero_etl.command import rows, run
from tests.released.json_fields import check_fields
from tests.support.aws_account import Account
from tests.support.proxies import running_proxy
from tests.support.waiting import until


@pytest.fixture(scope="module")
def fleet(postgres):
    postgres.query("create table sales (id int primary key); insert into sales values (1), (2)")
    run(postgres, "integration create", "--yes")
    return postgres


@pytest.fixture(scope="module")
def account(fleet):
    return Account(fleet.boreal("aws-env"))


@pytest.fixture(scope="module")
def client(account):
    return account.client


def test_the_warehouse_follows_its_source(fleet):
    fleet.query("delete from sales where id = 1; insert into sales values (3)")
    question = "select id from main.public.sales order by id"
    until(lambda: rows(fleet, question) == [[2], [3]], "the changes in the warehouse")
    check_fields(
        "warehouse sql", json.loads(run(fleet, "warehouse sql", "--json", question).stdout)
    )


def test_rds_and_redshift_describe_the_fleet(client, mysql):
    clusters = client("rds").describe_db_clusters()["DBClusters"]
    engines = {each["DBClusterIdentifier"]: each["Engine"] for each in clusters}
    assert (engines["main"], engines["shop"]) == ("aurora-postgresql", "aurora-mysql")
    assert len(client("redshift-serverless").list_namespaces()["namespaces"]) == 1


def test_iam_and_sts_know_a_new_user(client):
    user = client("iam").create_user(UserName="app")["User"]
    key = client("iam").create_access_key(UserName="app")["AccessKey"]
    assert client("sts", key).get_caller_identity()["Arn"] == user["Arn"]


def test_secrets_and_topics_are_stored(client):
    secrets, sns = client("secretsmanager"), client("sns")
    secrets.create_secret(Name="token", SecretString="kept")
    assert secrets.get_secret_value(SecretId="token")["SecretString"] == "kept"
    topic = sns.create_topic(Name="alerts")["TopicArn"]
    assert sns.list_topics()["Topics"] == [{"TopicArn": topic}]


def test_cloudwatch_collects_metrics(client):
    cloudwatch = client("cloudwatch")
    until(lambda: cloudwatch.list_metrics(MetricName="CPUUtilization")["Metrics"], "a metric")


def test_the_data_api_runs_a_statement_and_counts_it(client, fleet, mysql):
    (main,) = client("rds").describe_db_clusters(DBClusterIdentifier="main")["DBClusters"]
    login = json.dumps({"username": main["MasterUsername"], "password": fleet.config.password})
    secret = client("secretsmanager").create_secret(Name="login", SecretString=login)
    before = statements_through_aws(fleet.directory)
    answer = client("rds-data").execute_statement(
        resourceArn=main["DBClusterArn"],
        secretArn=secret["ARN"],
        sql="select count(*) from sales",
    )
    assert answer["records"] == [[{"longValue": 2}]]
    until(lambda: statements_through_aws(fleet.directory) == before + 1, "the call to be counted")
    assert statements_through_aws(mysql.directory) == 0


def test_a_proxy_counts_only_its_clients_statements(account, fleet, mysql):
    before, password = statements_through_aws(fleet.directory), fleet.config.password
    with running_proxy(account, "POSTGRESQL", {"boreal": password}) as proxy:
        fleet.query("select 1")
        dsn = f"postgresql://boreal:{password}@{proxy.host}/postgres"
        with psycopg.connect(dsn, autocommit=True) as session:
            session.execute("select 1")
        until(lambda: statements_through_aws(fleet.directory) > before, "the proxy's report")
        assert statements_through_aws(fleet.directory) == before + 1
        assert statements_through_aws(mysql.directory) == 0


def test_log_groups_and_scalable_targets_are_stored(client):
    logs, scaling = client("logs"), client("application-autoscaling")
    logs.create_log_group(logGroupName="app")
    assert "app" in [each["logGroupName"] for each in logs.describe_log_groups()["logGroups"]]
    target = {"ResourceId": "cluster:main", "ScalableDimension": "rds:cluster:ReadReplicaCount"}
    scaling.register_scalable_target(ServiceNamespace="rds", MinCapacity=0, MaxCapacity=5, **target)
    (found,) = scaling.describe_scalable_targets(ServiceNamespace="rds")["ScalableTargets"]
    assert found["MaxCapacity"] == 5
    scaling.deregister_scalable_target(ServiceNamespace="rds", **target)


@pytest.mark.parametrize(
    "verb",
    [
        "backups",
        "capacity",
        "clusters",
        "cost",
        "engines",
        "history",
        "integration status",
        "maintenance",
        "quota",
        "status",
        "storage list",
    ],
)
def test_json_keeps_its_fields(fleet, verb):
    check_fields(verb, json.loads(run(fleet, verb, "--json").stdout))


def test_settings_keep_their_fields(fleet):
    check_fields("settings", json.loads(run(fleet, "settings", "--json", "work_mem=8MB").stdout))


def test_events_keep_their_fields(fleet):
    check_fields("events", fleet.events())
