"""Goal: the AWS API leaves alone what the `boreal` command made, and what it says about a cluster
stays true through restores, backtracks and a restart of everything.

Method: boto3 and the `boreal` command against one real cluster.
"""

from __future__ import annotations

import json

import psycopg
import pytest
from botocore.exceptions import ClientError

from tests.cluster.local import until
from tests.cluster.test_aws import available, deleted, described
from tests.support.aws_account import Account
from tests.support.waiting import TIMEOUT_S

ENGINE = {"Engine": "aurora-postgresql"}
NEW = {**ENGINE, "MasterUsername": "postgres", "ManageMasterUserPassword": True}


@pytest.fixture(scope="module")
def account(cluster):
    return Account(cluster.boreal("aws-env"))


@pytest.fixture(scope="module")
def rds(account):
    return account.client("rds")


def listed(cluster):
    return {each["name"] for each in json.loads(cluster.boreal("clusters", "--json"))}


def with_instance(rds, name):
    rds.create_db_instance(
        DBInstanceIdentifier=f"{name}-1",
        DBClusterIdentifier=name,
        DBInstanceClass="db.r6g.large",
        **ENGINE,
    )
    return available(rds, name)


def snapshots(rds):
    found = rds.describe_db_cluster_snapshots()["DBClusterSnapshots"]
    return {each["DBClusterSnapshotIdentifier"]: each["Status"] for each in found}


def snapshot(rds, name, source):
    rds.create_db_cluster_snapshot(DBClusterSnapshotIdentifier=name, DBClusterIdentifier=source)
    until(lambda: snapshots(rds)[name] == "available", TIMEOUT_S, "the snapshot")


def test_what_the_command_made_is_not_adopted_or_deleted(cluster, rds):
    name = "snapshot-x"  # of a cluster, and what the snapshot x would be called
    rds.create_db_cluster(DBClusterIdentifier=name, **NEW)
    available(rds, name)
    snapshot(rds, "y", "main")
    with pytest.raises(rds.exceptions.DBClusterSnapshotAlreadyExistsFault):
        snapshot(rds, "x", "main")

    # Both are replaced behind the API's back.
    cluster.boreal("drop", name, "--yes")
    cluster.boreal("clone", name)
    cluster.boreal("drop", "snapshot-y", "--yes")
    cluster.boreal("snapshot", "snapshot-y")
    assert (described(rds, name)["Status"], snapshots(rds)["y"]) == ("failed", "failed")
    with pytest.raises(ClientError, match="dropped outside"):
        rds.restore_db_cluster_from_snapshot(
            DBClusterIdentifier="other", SnapshotIdentifier="y", **ENGINE
        )
    deleted(rds, name)
    rds.delete_db_cluster_snapshot(DBClusterSnapshotIdentifier="y")
    until(lambda: "y" not in snapshots(rds), TIMEOUT_S, "its record to be gone")

    for taken in (name, "snapshot-y"):
        with pytest.raises(rds.exceptions.DBClusterAlreadyExistsFault):
            rds.create_db_cluster(DBClusterIdentifier=taken, **NEW)
    rds.restore_db_cluster_to_point_in_time(
        DBClusterIdentifier="app", SourceDBClusterIdentifier="main", UseLatestRestorableTime=True
    )
    available(rds, "app")
    for taken in ("x", "y"):
        with pytest.raises(rds.exceptions.DBClusterSnapshotAlreadyExistsFault):
            rds.delete_db_cluster(DBClusterIdentifier="app", FinalDBSnapshotIdentifier=taken)
    assert described(rds, "app")["Status"] == "available"
    deleted(rds, "app")
    assert {name, "snapshot-y"} <= listed(cluster)
    for each in (name, "snapshot-y"):
        cluster.boreal("drop", each, "--yes")


def log_in(account, found):
    """With nothing but what the API says; the time there."""
    arn = found["MasterUserSecret"]["SecretArn"]
    answer = account.client("rds-data").execute_statement(
        resourceArn=found["DBClusterArn"],
        secretArn=arn,
        sql="select current_database() || ' ' || current_user",
    )
    assert answer["records"] == [[{"stringValue": "orders postgres"}]]
    secret = account.client("secretsmanager").get_secret_value(SecretId=arn)
    with psycopg.connect(
        host=found["Endpoint"],
        port=found["Port"],
        user=found["MasterUsername"],
        password=json.loads(secret["SecretString"])["password"],
        dbname=found["DatabaseName"],
    ) as session:
        return session.execute("select now()").fetchone()[0]


@pytest.fixture
def shop(account, rds):
    """A cluster, and a time before its password was rotated."""
    rds.create_db_cluster(
        DBClusterIdentifier="shop", DatabaseName="orders", BacktrackWindow=3600, **NEW
    )
    found = with_instance(rds, "shop")
    before = log_in(account, found)
    snapshot(rds, "before", "shop")
    account.client("secretsmanager").rotate_secret(SecretId=found["MasterUserSecret"]["SecretArn"])
    yield found, before
    rds.delete_db_cluster_snapshot(DBClusterSnapshotIdentifier="before")
    deleted(rds, "shop")


def test_database_and_secret_hold_after_going_back(account, rds, shop):
    found, before = shop
    rds.restore_db_cluster_to_point_in_time(
        DBClusterIdentifier="then", SourceDBClusterIdentifier="shop", RestoreToTime=before
    )
    log_in(account, with_instance(rds, "then"))
    rds.modify_db_cluster(DBClusterIdentifier="then", MasterUserPassword="correct-horse")
    assert "MasterUserSecret" not in described(rds, "then")
    deleted(rds, "then")
    rds.backtrack_db_cluster(DBClusterIdentifier="shop", BacktrackTo=before)
    available(rds, "shop")
    log_in(account, found)


@pytest.mark.long
def test_they_hold_after_the_commands_backtrack_and_a_restart(cluster, account, rds, shop):
    found, before = shop
    cluster.boreal("backtrack", "--cluster", "shop", "--to", before.isoformat())
    log_in(account, found)
    cluster.boreal("down")
    cluster.boreal("up")
    again = described(rds, "shop")
    assert again["Status"] == "available"
    assert [each["IsClusterWriter"] for each in again["DBClusterMembers"]] == [True]
    log_in(account, again)
    rds.restore_db_cluster_from_snapshot(
        DBClusterIdentifier="old", SnapshotIdentifier="before", **ENGINE
    )
    rds.restore_db_cluster_to_point_in_time(
        DBClusterIdentifier="oldest",
        SourceDBClusterIdentifier="shop",
        RestoreToTime=again["EarliestRestorableTime"],
    )
    for name in ("old", "oldest"):
        log_in(account, with_instance(rds, name))
        deleted(rds, name)


def test_strict_mode_switches_the_data_api_off_unless_it_was_enabled(cluster, rds):
    rds.create_db_cluster(DBClusterIdentifier="chosen", EnableHttpEndpoint=True, **NEW)

    def enabled():
        return [described(rds, name)["HttpEndpointEnabled"] for name in ("main", "chosen")]

    cluster.boreal("aws-env", "--strict")
    try:
        cluster.boreal("aws-env")  # another shell
        assert enabled() == [False, True]
    finally:
        cluster.boreal("aws-env", "--no-strict")
    assert enabled() == [True, True]
    available(rds, "chosen")
    deleted(rds, "chosen")
