"""Goal: AWS's own calls build, switch and take apart what spans two regions.

Method: boto3 and the `aws` command against linked fleets, with the variables of one `aws-env`.
What the API reports is compared with what the databases do. test_aws_endpoint.py has the failover.
"""

from __future__ import annotations

import time
from contextlib import suppress
from functools import partial

import psycopg
import pymysql
import pytest
from botocore.exceptions import ClientError

from tests.e2e.rds import described
from tests.support.aws_account import Account
from tests.support.regions import EAST, WEST
from tests.support.sql import query
from tests.support.waiting import until

ENGINE = {"Engine": "aurora-postgresql"}
USER = {"MasterUsername": "anna", "MasterUserPassword": "first-password"}


@pytest.fixture(scope="module")
def account(east, west):
    return Account(east.boreal("aws-env"))


@pytest.fixture(scope="module")
def regions(account):
    return [account.client("rds", region_name=name) for name in (EAST, WEST)]


def arn(region, name, kind="cluster"):
    return f"arn:aws:rds:{region}:111122223333:{kind}:{name}"


def add_instance(rds, cluster, engine=ENGINE):
    name = {"DBInstanceIdentifier": f"{cluster[:20]}-1"}
    rds.create_db_instance(
        **name, **engine, DBClusterIdentifier=cluster, DBInstanceClass="db.r6g.large"
    )
    until(
        lambda: (
            rds.describe_db_instances(**name)["DBInstances"][0]["DBInstanceStatus"] == "available"
        ),
        f"an instance of {cluster}",
    )


def delete(rds, cluster):
    until(lambda: described(rds, cluster)["Status"] == "available", f"{cluster} to be available")
    for each in described(rds, cluster)["DBClusterMembers"]:
        rds.delete_db_instance(DBInstanceIdentifier=each["DBInstanceIdentifier"])
    rds.delete_db_cluster(DBClusterIdentifier=cluster, SkipFinalSnapshot=True)
    until(lambda: cluster not in str(rds.describe_db_clusters()["DBClusters"]), "the deletion")


def sql(cluster, statement, endpoint="Endpoint", **options):
    login = {"user": "anna", "password": USER["MasterUserPassword"], "dbname": "orders"}
    connect = partial(psycopg.connect, host=cluster[endpoint], port=cluster["Port"], **login)
    return query(connect, statement, **options)


def await_rows(cluster, rows, **options):
    def has_them():
        with suppress(psycopg.errors.UndefinedTable):
            return sql(cluster, "select n from t order by n", "ReaderEndpoint", **options) == rows

    until(has_them, f"the rows in {cluster['DBClusterArn']}")


def global_cluster(rds, name):
    return rds.describe_global_clusters(GlobalClusterIdentifier=name)["GlobalClusters"][0]


def await_primary(rds, name, wanted):
    def is_settled():
        shown = global_cluster(rds, name)
        writers = [x["DBClusterArn"] for x in shown["GlobalClusterMembers"] if x["IsWriter"]]
        return (shown["Status"], writers) == ("available", [wanted])

    until(is_settled, f"{wanted} to be the primary")


def await_connected(rds, name):
    def statuses():
        return {
            x["SynchronizationStatus"] for x in global_cluster(rds, name)["GlobalClusterMembers"]
        }

    until(lambda: statuses() == {"connected"}, f"the secondaries of {name}")


@pytest.mark.long
def test_both_regions_describe_a_global_cluster_that_the_command_made(regions):
    for rds in regions:
        await_primary(rds, "main-global", arn(EAST, "main"))
        await_connected(rds, "main-global")
        members = global_cluster(rds, "main-global")["GlobalClusterMembers"]
        assert {each["DBClusterArn"] for each in members} == {arn(EAST, "main"), arn(WEST, "main")}


@pytest.mark.expects("restart")
@pytest.mark.long
def test_a_global_cluster_from_creation_to_deletion(account, regions):
    east, west = regions
    shop, replica = {"GlobalClusterIdentifier": "shop"}, "shop-in-the-west-with-a-name-that-is-long"
    east.create_global_cluster(**shop, **ENGINE, DatabaseName="orders")
    east.create_db_cluster(DBClusterIdentifier="shop-east", **shop, **ENGINE, **USER)
    add_instance(east, "shop-east")
    sql(described(east, "shop-east"), "create table t as select 1 as n")
    west.create_db_cluster_parameter_group(
        DBClusterParameterGroupName="rpo",
        DBParameterGroupFamily="aurora-postgresql17",
        Description="-",
    )
    west.create_db_cluster(
        DBClusterIdentifier=replica,
        **shop,
        **ENGINE,
        SourceRegion=EAST,
        DBClusterParameterGroupName="rpo",
    )
    add_instance(west, replica)
    west.modify_db_cluster_parameter_group(
        DBClusterParameterGroupName="rpo",
        Parameters=[
            {"ParameterName": name, "ParameterValue": value, "ApplyMethod": "immediate"}
            for name, value in (("rds.global_db_rpo", "600"), ("work_mem", "8192"))
        ],
    )
    secondary = described(west, replica)
    assert (secondary["Status"], secondary["MasterUsername"]) == ("available", "anna")
    assert secondary["ReplicationSourceIdentifier"] == arn(EAST, "shop-east")
    assert described(east, "shop-east")["ReadReplicaIdentifiers"] == [arn(WEST, replica)]
    await_rows(secondary, [(1,)])
    await_connected(east, "shop")
    through_global = {**secondary, "Endpoint": global_cluster(west, "shop")["Endpoint"]}
    sql(through_global, "insert into t values (2)")

    tagged = {"ResourceName": global_cluster(west, "shop")["GlobalClusterArn"]}
    west.add_tags_to_resource(**tagged, Tags=[{"Key": "team", "Value": "a"}])
    assert east.list_tags_for_resource(**tagged)["TagList"] == [{"Key": "team", "Value": "a"}]

    answer = account.aws(
        "rds switchover-global-cluster --global-cluster-identifier shop "
        f"--target-db-cluster-identifier {arn(WEST, replica)}"
    )["GlobalCluster"]
    assert answer["Status"] == "switching-over"
    assert answer["FailoverState"]["ToDbClusterArn"] == arn(WEST, replica)
    await_primary(west, "shop", arn(WEST, replica))
    until(lambda: sql(secondary, "show work_mem") == [("8MB",)], "the new primary's own group")
    # The service logs in with the password of the fleet in which the database began.
    west.modify_db_cluster(
        DBClusterIdentifier=replica, ManageMasterUserPassword=True, EnableHttpEndpoint=True
    )
    data = account.client("rds-data", region_name=WEST)
    secret = described(west, replica)["MasterUserSecret"]["SecretArn"]
    data.execute_statement(
        resourceArn=arn(WEST, replica), secretArn=secret, sql="insert into t values (3)"
    )
    west.modify_db_cluster(
        DBClusterIdentifier=replica,
        ManageMasterUserPassword=False,
        MasterUserPassword="first-password",
    )
    await_connected(west, "shop")
    await_rows(described(east, "shop-east"), [(1,), (2,), (3,)], across_restarts=True)
    until(
        lambda: west.describe_events(
            SourceType="db-cluster", SourceIdentifier=replica, EventCategories=["global-failover"]
        )["Events"],
        "the switchover's event",
    )

    west.remove_from_global_cluster(**shop, DbClusterIdentifier=arn(EAST, "shop-east"))
    sql(described(east, "shop-east"), "insert into t values (4)")
    delete(east, "shop-east")
    west.remove_from_global_cluster(**shop, DbClusterIdentifier=arn(WEST, replica))
    delete(west, replica)
    east.delete_global_cluster(**shop)
    with pytest.raises(ClientError, match="GlobalClusterNotFoundFault"):
        global_cluster(west, "shop")


@pytest.mark.long
def test_a_read_replica_and_a_copied_snapshot(regions):
    east, west = regions
    east.create_db_cluster(DBClusterIdentifier="app", **ENGINE, **USER, DatabaseName="orders")
    add_instance(east, "app")
    sql(described(east, "app"), "create table t as select 1 as n")
    east.create_db_cluster_snapshot(DBClusterIdentifier="app", DBClusterSnapshotIdentifier="monday")
    source = {"ReplicationSourceIdentifier": arn(EAST, "app"), "SourceRegion": EAST}
    west.create_db_cluster(DBClusterIdentifier="copycat", **ENGINE, **source)
    add_instance(west, "copycat")
    sql(described(east, "app"), "insert into t values (2)")
    await_rows(described(west, "copycat"), [(1,), (2,)])
    assert described(east, "app")["ReadReplicaIdentifiers"] == [arn(WEST, "copycat")]
    assert "copycat" not in str(west.describe_global_clusters()["GlobalClusters"])
    west.promote_read_replica_db_cluster(DBClusterIdentifier="copycat")
    sql(described(west, "copycat"), "insert into t values (3)")
    delete(west, "copycat")
    assert not described(east, "app")["ReadReplicaIdentifiers"]

    copy = {"DBClusterSnapshotIdentifier": "copied"}
    west.copy_db_cluster_snapshot(
        SourceDBClusterSnapshotIdentifier=arn(EAST, "monday", "cluster-snapshot"),
        TargetDBClusterSnapshotIdentifier="copied",
        SourceRegion=EAST,
    )
    until(
        lambda: (
            west.describe_db_cluster_snapshots(**copy)["DBClusterSnapshots"][0]["Status"]
            == "available"
        ),
        "the copy",
    )
    east.delete_db_cluster_snapshot(DBClusterSnapshotIdentifier="monday")
    delete(east, "app")
    west.restore_db_cluster_from_snapshot(
        DBClusterIdentifier="restored", SnapshotIdentifier="copied", **ENGINE
    )
    add_instance(west, "restored")
    assert sql(described(west, "restored"), "select n from t") == [(1,)]
    delete(west, "restored")
    west.delete_db_cluster_snapshot(**copy)


@pytest.mark.long
@pytest.mark.expects("restart")
def test_an_encrypted_mysql_cluster_becomes_global(regions):
    east, west = regions
    mysql, ledger = {"Engine": "aurora-mysql"}, {"GlobalClusterIdentifier": "ledger"}
    this = {"DBClusterIdentifier": "ledger"}
    east.create_db_cluster(**this, **mysql, **USER, DatabaseName="orders", StorageEncrypted=True)
    add_instance(east, "ledger", mysql)
    west.create_global_cluster(**ledger, SourceDBClusterIdentifier=arn(EAST, "ledger"))
    west.create_db_cluster(**this, **mysql, **ledger, KmsKeyId="alias/aws/rds")
    add_instance(west, "ledger", mysql)
    await_connected(west, "ledger")
    west.failover_global_cluster(**ledger, TargetDbClusterIdentifier=arn(WEST, "ledger"))
    await_primary(west, "ledger", arn(WEST, "ledger"))
    shown = west.modify_db_cluster(**this, MasterUserPassword="second-password")["DBCluster"]
    assert shown["StorageEncrypted"]
    login = {"user": "anna", "password": "second-password", "database": "orders"}
    with pymysql.connect(host=shown["Endpoint"], port=shown["Port"], **login) as session:
        session.query("create table t (n int primary key)")
    for rds, region in ((east, EAST), (west, WEST)):
        rds.remove_from_global_cluster(**ledger, DbClusterIdentifier=arn(region, "ledger"))
        delete(rds, "ledger")
    east.delete_global_cluster(**ledger)


@pytest.mark.long
def test_cloudwatch_has_the_secondarys_lag_and_traffic(account, east):
    cloudwatch = account.client("cloudwatch", region_name=WEST)

    def values(name):
        points = cloudwatch.get_metric_statistics(
            Namespace="AWS/RDS",
            MetricName=f"AuroraGlobalDB{name}",
            Dimensions=[
                {"Name": "DBClusterIdentifier", "Value": "main"},
                {"Name": "SourceRegion", "Value": EAST},
            ],
            StartTime=time.time() - 300,
            EndTime=time.time() + 60,
            Period=60,
            Statistics=["Maximum"],
        )["Datapoints"]
        return [each["Maximum"] for each in points]

    east.query("create table if not exists metered (n int)")

    def has_traffic():
        east.query("insert into metered values (1)")
        return any(values("DataTransferBytes")) and any(values("ReplicatedWriteIO"))

    until(has_traffic, "the transferred bytes")
    assert all(values(name) for name in ("ReplicationLag", "RPOLag", "ProgressLag"))
