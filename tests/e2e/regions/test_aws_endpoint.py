"""Goal: one `boreal aws-env` serves all linked fleets, whichever of them is lost.

Method: boto3, with the URL and the key of one fleet. The last test suspends and kills that fleet.
"""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor

import psycopg
import pytest
from botocore.config import Config
from botocore.exceptions import ClientError

from boreal.local.processes import LocalProcesses
from tests.e2e.rds import described
from tests.e2e.regions.test_aws import await_connected, await_primary
from tests.support.aws_account import Account
from tests.support.regions import EAST, EUROPE, GLOBAL, WEST
from tests.support.sns_subscriber import Subscriber, verify
from tests.support.waiting import until

ONCE = Config(retries={"total_max_attempts": 1})


@pytest.fixture(scope="module")
def account(east, west):
    return Account(east.boreal("aws-env"))


def arn(name):
    return f"arn:aws:rds:{name}:111122223333:cluster:main"


def main_in(account, name, key=None):
    """Over a new connection, which either service may accept."""
    rds = account.client("rds", key, region_name=name, config=ONCE)
    return described(rds, "main")["DBClusterArn"]


def user_with(account, name, *actions):
    iam = account.client("iam")
    iam.create_user(UserName=name)

    def allow(action):
        statement = {"Effect": "Allow", "Action": action, "Resource": "*"}
        document = json.dumps({"Version": "2012-10-17", "Statement": [statement]})
        iam.put_user_policy(UserName=name, PolicyName=action[4:], PolicyDocument=document)

    with ThreadPoolExecutor(8) as pool:
        list(pool.map(allow, actions))
    assert len(iam.list_user_policies(UserName=name)["PolicyNames"]) == len(actions)
    return iam.create_access_key(UserName=name)["AccessKey"]


def test_the_signed_region_selects_the_fleet(account, west):
    for each in (account, Account(west.boreal("aws-env"))):
        assert [main_in(each, name) for name in (EAST, WEST)] == [arn(EAST), arn(WEST)]
    command = f"rds describe-db-clusters --db-cluster-identifier main --region {WEST}"
    (main,) = account.aws(command)["DBClusters"]
    assert main["AvailabilityZones"][0] == f"{WEST}a"
    with pytest.raises(ClientError, match=f"no region {EUROPE}.*serves {EAST}, {WEST}"):
        main_in(account, EUROPE)
    with pytest.raises(ClientError, match=f"Call with --region {WEST}"):
        account.client("rds").add_tags_to_resource(ResourceName=arn(WEST), Tags=[{"Key": "a"}])


def test_a_root_key_logs_in_to_the_other_regions_database(account, east, west):
    east.query("create user reports; grant rds_iam to reports")
    until(lambda: west.read("select 1 from pg_roles where rolname = 'reports'"), "the user")
    rds = account.client("rds", region_name=WEST)
    rds.modify_db_cluster(DBClusterIdentifier="main", EnableIAMDatabaseAuthentication=True)
    main = described(rds, "main")
    token = rds.generate_db_auth_token(main["ReaderEndpoint"], main["Port"], "reports")
    with psycopg.connect(west.reader_dsn, user="reports", password=token) as session:
        assert session.execute("select current_user").fetchone() == ("reports",)


def test_the_urls_in_notifications_lead_to_their_region(account):
    sns = account.client("sns", region_name=WEST)
    topic = sns.create_topic(Name="alerts")["TopicArn"]
    with Subscriber() as subscriber:
        subscriber.subscribe(sns, topic)
    for _ in range(6):
        verify(subscriber.received[0].document)
    assert not account.client("sns").list_topics()["Topics"]


@pytest.mark.usefixtures("main_global")
@pytest.mark.long
def test_the_url_and_the_keys_outlive_their_region_and_fail_it_over(account, east, west):
    survivor = account.client("rds", region_name=WEST)
    await_connected(survivor, GLOBAL)
    actions = ("DescribeDBClusters", *(f"Other{n}" for n in range(15)))
    key = user_with(account, "operator", *(f"rds:{each}" for each in actions))

    def check_that_only_west_serves():
        for _ in range(5):
            assert main_in(account, WEST) == main_in(account, WEST, key) == arn(WEST)
        with pytest.raises(ClientError, match=f"{EAST} does not answer.*--region {WEST}"):
            main_in(account, EAST)

    processes = LocalProcesses(east.directory)
    processes.pause("aws")
    try:
        check_that_only_west_serves()
    finally:
        processes.resume("aws")
    east.kill_region()
    check_that_only_west_serves()
    west.boreal("restart", "aws")
    check_that_only_west_serves()
    assert main_in(account, WEST, user_with(account, "later", "rds:DescribeDBClusters"))

    target = {"GlobalClusterIdentifier": GLOBAL, "TargetDbClusterIdentifier": arn(WEST)}
    with pytest.raises(ClientError, match="InvalidGlobalClusterStateFault"):
        survivor.failover_global_cluster(**target)
    answer = account.aws(
        f"rds failover-global-cluster --region {WEST} --allow-data-loss "
        f"--cli-input-json '{json.dumps(target)}'"
    )
    assert answer["GlobalCluster"]["FailoverState"]["IsDataLossAllowed"]
    await_primary(survivor, GLOBAL, arn(WEST))
    west.query("create table after_the_failover ()")

    east.revive_region()
    assert Account(east.boreal("aws-env")).variables == account.variables
    assert main_in(account, EAST, key) == arn(EAST)
    await_primary(account.client("rds"), GLOBAL, arn(WEST))
    await_connected(survivor, GLOBAL)
