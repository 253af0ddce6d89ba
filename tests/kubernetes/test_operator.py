"""Goal: kubectl, `boreal` and AWS's tools see and manage the same clusters, and a resource never
takes over, recreates or deletes a cluster that is not its own.

Method: the manifests run on a real API server, under their own service accounts (installation.py).
"""

import json
import re

import pytest

from boreal.engines.mysql import installation as mysql
from boreal.rpc.generated.catalog_pb2 import ClusterSpec
from boreal.urls import connection_string
from tests.deploy.reported_endpoints import CREATE_USER
from tests.e2e.mysql.cluster import query
from tests.kubernetes.api_server import RESOURCES
from tests.support.waiting import until

CLONE = {"from": {"cluster": "main"}}


def create(k8s, name, **spec):
    new = ClusterSpec(name=name, origin={"source": "main"}, **spec)
    return k8s.catalog(lambda catalog: catalog.create(new)).spec


@pytest.mark.expects("failover")
def test_the_life_of_a_resource(k8s):
    spec = CLONE | {"settings": {"work_mem": "7MB"}, "lastSnapshot": "taken"}
    k8s.apply("dev", **spec)
    k8s.wait_told("dev", "Serving")
    assert k8s.query("dev-writer", "show work_mem") == [("7MB",)]
    assert "dev" in k8s.boreal("clusters").split()
    rds = k8s.account().client("rds")
    (described,) = rds.describe_db_clusters(DBClusterIdentifier="dev")["DBClusters"]
    assert (described["Endpoint"], described["Port"]) == ("dev-writer.boreal.svc", 5432)
    # Its pod's zone, where a local fleet has a.
    (instance,) = rds.describe_db_instances(DBInstanceIdentifier="dev-db-1")["DBInstances"]
    (reported,) = json.loads(k8s.boreal("status", "--json", "--cluster=dev"))["compute"]
    assert (instance["AvailabilityZone"], reported["zone"]) == ("us-west-2b", "b")

    k8s.apply("dev", **spec, likeAurora=False)
    until(lambda: k8s.query("dev-writer", "show boreal.like_aurora") == [("off",)], "the opt-out")
    k8s.apply("dev", **spec, likeAurora=True)
    until(lambda: k8s.query("dev-writer", "show boreal.like_aurora") == [("on",)], "the change")

    # Another front end's change stays until the resource is changed.
    k8s.boreal("add-reader", "--cluster=dev")
    k8s.wait_told("dev", "1/1")
    k8s.apply("dev", **spec | {"settings": {"fsync": "off"}})
    k8s.wait_told("dev", "fsync cannot be changed")
    assert "fsync" not in k8s.kubectl("get", "statefulset/dev-db", "--output=json")
    k8s.apply("dev", **spec)
    k8s.wait_serving("dev", "dev-db-1")

    create(k8s, "taken", snapshot=True)
    k8s.kubectl("delete", "borealcluster/dev", "--wait=false")
    k8s.wait_told("dev", "there is a snapshot taken already")

    # The last snapshot has a commit that the writer takes while its pod is terminating.
    k8s.node.held.add("dev-db-1")
    k8s.kubectl("patch", "boreal/dev", "--type=merge", '--patch={"spec":{"lastSnapshot":"last"}}')
    until(lambda: "deletionTimestamp" in k8s.kubectl("get", "pod/dev-db-1", "--output=json"))
    k8s.query("dev-writer", "create table late as select 1")
    assert "last" not in k8s.entries()
    k8s.node.held.clear()
    k8s.wait_gone("dev")
    k8s.apply("restored", **{"from": {"cluster": "last"}})
    assert k8s.query("restored-writer", "table late") == [(1,)]

    # A cluster that is deleted elsewhere is not recreated, and its successor is foreign.
    k8s.kubectl("scale", "borealcluster/restored", "--replicas=0")
    k8s.wait_told("restored", "Resting")
    k8s.boreal("drop", "restored", "--yes")
    k8s.wait_told("restored", "Deleted")
    successor = create(k8s, "restored")
    k8s.wait_told("restored", "did not create")
    k8s.kubectl("delete", "borealcluster/restored")
    assert k8s.entries()["restored"].spec == successor
    k8s.boreal("drop", "restored", "--yes")
    k8s.wait_gone("restored")


@pytest.mark.long
def test_a_deleted_resource_is_restored_from_its_backup(k8s):
    def backup_of(name):
        return k8s.api.objects(RESOURCES)[name].get("status", {}).get("backup", {})

    with pytest.raises(AssertionError, match="either `cluster` or `backup`"):
        k8s.apply("both", **{"from": {"cluster": "main", "backup": "main"}})
    k8s.apply("kept", backupRetentionDays=1, **CLONE)
    until(lambda: backup_of("kept").get("latestRestorableTime"), "the first base image")
    k8s.query("kept-writer", "create table kept as select 1")
    k8s.kubectl("delete", "borealcluster/kept", "--wait=false")
    k8s.wait_gone("kept")

    k8s.apply("unknown", **{"from": {"backup": "unknown"}})
    k8s.wait_told("unknown", "has no backup")
    k8s.apply("back", **{"from": {"backup": "kept"}})
    assert k8s.query("back-writer", "table kept") == [(1,)]
    for name in ("unknown", "back"):
        k8s.kubectl("delete", f"borealcluster/{name}", "--wait=false")
        k8s.wait_gone(name)


def test_a_foreign_cluster_is_mirrored_and_adopted_only_on_request(k8s):
    theirs = create(k8s, "theirs")
    k8s.wait_told("theirs", "Resting")
    assert re.search(r"theirs +postgres +0/0 +main +Resting", k8s.kubectl("get", "borealclusters"))
    k8s.apply("theirs", instances=2, **CLONE)
    k8s.wait_told("theirs", "did not create")
    k8s.kubectl("delete", "borealcluster/theirs")
    k8s.wait_told("theirs", "Resting")
    assert "finalizers" not in k8s.api.objects(RESOURCES)["theirs"]["metadata"]
    assert k8s.entries()["theirs"].spec == theirs

    k8s.kubectl("annotate", "borealcluster/theirs", f"boreal.dev/adopt={theirs.uid}")
    until(lambda: k8s.entries()["theirs"].spec.owner)
    k8s.kubectl("delete", "borealcluster/theirs")
    k8s.wait_gone("theirs")


@pytest.mark.expects("failover")
@pytest.mark.long
def test_the_first_commands_of_an_aurora_user(k8s):
    account = k8s.account()
    cluster = account.aws(
        "rds create-db-cluster --db-cluster-identifier prod-app --engine aurora-postgresql "
        "--engine-version 17.4 --master-username dbadmin --manage-master-user-password "
        "--serverless-v2-scaling-configuration MinCapacity=0.5,MaxCapacity=16 "
        "--vpc-security-group-ids sg-0abc123 --db-subnet-group-name prod-private "
        "--storage-encrypted --kms-key-id alias/aurora --backup-retention-period 14 "
        "--deletion-protection --enable-http-endpoint --enable-iam-database-authentication"
    )["DBCluster"]
    rds = account.client("rds")
    for role in ("writer", "reader"):
        rds.create_db_instance(
            DBInstanceIdentifier=f"prod-app-{role}",
            DBClusterIdentifier="prod-app",
            DBInstanceClass="db.serverless",
            Engine="aurora-postgresql",
        )
    rds.get_waiter("db_instance_available").wait(
        DBInstanceIdentifier="prod-app-reader", WaiterConfig={"Delay": 1, "MaxAttempts": 240}
    )
    k8s.wait_told("prod-app", "1/1")

    data, secret = account.client("rds-data"), cluster["MasterUserSecret"]["SecretArn"]
    login = json.loads(
        account.client("secretsmanager").get_secret_value(SecretId=secret)["SecretString"]
    )
    for sql in ("create role app login", "grant rds_iam to app", "select current_user::text"):
        answer = data.execute_statement(
            resourceArn=cluster["DBClusterArn"], secretArn=secret, sql=sql
        )
    assert answer["records"] == [[{"stringValue": "dbadmin"}]]
    as_master = {"user": login["username"], "password": login["password"]}
    assert k8s.query("prod-app-reader", "select pg_is_in_recovery()", **as_master) == [(True,)]
    token = rds.generate_db_auth_token(cluster["Endpoint"], 5432, "app")
    assert k8s.query("prod-app-writer", "select user::text", user="app", password=token) == [
        ("app",)
    ]

    rds.modify_db_cluster(DBClusterIdentifier="prod-app", DeletionProtection=False)
    k8s.boreal("drop", "prod-app", "--yes")
    k8s.wait_gone("prod-app")


@pytest.mark.expects("failover")
@pytest.mark.long
def test_a_mysql_resource_serves_fails_over_and_keeps_its_engine(k8s):
    def dsn(service):
        password = (k8s.secrets / "master-password").read_text().strip()
        return connection_string("mysql", k8s.node.address(service), 3306, password)

    mysql.obtain(mysql.BUNDLED)  # a pod cannot download it
    k8s.apply("shop", engine="mysql", instances=2)
    k8s.wait_serving("shop", "shop-db-1", "shop-db-2")
    query(dsn("shop-writer"), "create table items as select 7 as n")
    query(dsn("shop-writer"), CREATE_USER["mysql"])
    k8s.reported_endpoints("shop").check("shop-db-1", "shop-db-2")
    former = k8s.entries()["shop"].state.writer
    k8s.kubectl("delete", f"pod/{former}", "--wait=false")
    until(lambda: k8s.entries()["shop"].state.writer not in {"", former}, "the failover")
    k8s.wait_serving("shop", "shop-db-1", "shop-db-2")
    assert query(dsn("shop-reader"), "select n from items") == [(7,)]
    (found,) = (
        k8s.account().client("rds").describe_db_clusters(DBClusterIdentifier="shop")["DBClusters"]
    )
    assert (found["Engine"], found["Port"]) == ("aurora-mysql", 3306)

    with pytest.raises(AssertionError, match="`engine` cannot be changed"):
        k8s.apply("shop", engine="postgres", instances=2)
    k8s.apply("shop", engine="mysql", instances=1, settings={"sync_binlog": "0"})
    k8s.wait_told("shop", "sync_binlog cannot be changed")
    k8s.apply("copy", engine="postgres", **{"from": {"cluster": "shop"}})
    k8s.wait_told("copy", "shop has the engine mysql")
    k8s.apply("copy", settings={"wait_timeout": "77"}, **{"from": {"cluster": "shop"}})
    assert query(dsn("copy-writer"), "select n, @@global.wait_timeout from items") == [(7, 77)]
    for name in ("copy", "shop"):
        k8s.kubectl("delete", f"borealcluster/{name}", "--wait=false")
        k8s.wait_gone(name)
