"""Goal: with `RUNTIME=docker`, the control plane runs further clusters and instances.

Method: requests by AWS's tools and `boreal --control`, compared with the containers that Docker
lists.
"""

from __future__ import annotations

import json
import re
from concurrent.futures import ThreadPoolExecutor
from urllib.parse import urlsplit

import pytest
from psycopg.conninfo import make_conninfo

from tests.deploy.compose.stack import (
    Running,
    add_reader,
    await_containers,
    delete_instance,
    described,
    whole,
)
from tests.deploy.composed import ComposedCluster
from tests.deploy.docker_engine import docker
from tests.deploy.reported_endpoints import CREATE_USER, ReportedEndpoints
from tests.e2e.mysql.cluster import query as mysql_query
from tests.e2e.rds import available
from tests.support.waiting import TIMEOUT_S, until

_SUPERVISED = """\
cluster: {readers: 3}
faults: [{at: 0s, for: 1s, freeze-server: db-4}]
expectations: [no-server-crashed]
"""


@pytest.mark.long
def test_opting_in_recreates_only_the_control_plane(cluster: ComposedCluster) -> None:
    assert cluster.inspect("db-1")["Created"] < cluster.inspect("control")["Created"]


@pytest.mark.long
def test_a_cluster_of_the_aws_api_from_creation_to_deletion(cluster: ComposedCluster) -> None:
    create_by_auroras_first_commands(cluster)
    resize_reboot_stop_and_delete(cluster)


def create_by_auroras_first_commands(cluster: ComposedCluster) -> None:
    account = cluster.account()
    rds = account.client("rds")
    account.aws(
        "rds create-db-cluster --db-cluster-identifier prod-app --engine aurora-postgresql "
        "--engine-version 16.3 --serverless-v2-scaling-configuration MinCapacity=0.5,"
        "MaxCapacity=16 --master-username dbadmin --manage-master-user-password "
        "--vpc-security-group-ids sg-0abc123 --db-subnet-group-name prod-private "
        "--storage-encrypted --kms-key-id alias/aurora --backup-retention-period 14 "
        "--deletion-protection --enable-http-endpoint --enable-iam-database-authentication"
    )
    for name in ("prod-app-writer", "prod-app-reader"):
        account.aws(
            f"rds create-db-instance --db-instance-identifier {name} --db-cluster-identifier "
            "prod-app --db-instance-class db.serverless --engine aurora-postgresql"
        )
    for name in ("prod-app-writer", "prod-app-reader"):
        rds.get_waiter("db_instance_available").wait(
            DBInstanceIdentifier=name, WaiterConfig={"Delay": 1, "MaxAttempts": TIMEOUT_S}
        )
    assert "prod-app" in cluster.boreal("clusters")
    found = described(rds, "prod-app")
    assert found["StorageEncrypted"]
    for sql in ("create role jane login", "grant rds_iam to jane"):
        account.client("rds-data").execute_statement(
            resourceArn=found["DBClusterArn"],
            secretArn=found["MasterUserSecret"]["SecretArn"],
            sql=sql,
        )
    for endpoint, read_only in (("Endpoint", False), ("ReaderEndpoint", True)):
        host, port = found[endpoint], found["Port"]
        dsn = make_conninfo(
            cluster.dsn_at(port),
            host=host,
            user="jane",
            password=rds.generate_db_auth_token(host, port, "jane"),
            sslmode="verify-full",
            sslrootcert=str(cluster.secrets / "tls" / "ca.crt"),
        )
        assert cluster.query("select pg_is_in_recovery()", dsn) == [(read_only,)]


def resize_reboot_stop_and_delete(cluster: ComposedCluster) -> None:
    rds = cluster.account().client("rds")
    reader = {"DBInstanceIdentifier": "prod-app-reader"}

    def size() -> dict[str, float]:
        file = "/var/lib/boreal/data/size.json"
        return json.loads(docker("exec", f"{cluster.prefix}prod-app-db-2", "cat", file))

    def await_status(status: str) -> None:
        def reached() -> bool:
            instance = rds.describe_db_instances(**reader)["DBInstances"][0]
            return instance["DBInstanceStatus"] == described(rds, "prod-app")["Status"] == status

        until(reached, f"prod-app to be {status}")

    def capacities() -> list[float | None]:
        shown = json.loads(cluster.boreal("capacity", "--cluster=prod-app", "--json"))
        return [each["capacity_acu"] for each in shown["instances"]]

    assert size()["memory_mib"] == 32 * 1024
    until(lambda: list(map(bool, capacities())) == [True, True], "both agents to report a capacity")
    rds.modify_db_instance(**reader, DBInstanceClass="db.t3.medium", ApplyImmediately=True)
    await_status("available")
    until(lambda: size()["memory_mib"] == 4096, "the new size")
    before = cluster.inspect("prod-app-db-1")["Id"]
    rds.reboot_db_instance(DBInstanceIdentifier="prod-app-writer")
    members = available(rds, "prod-app")["DBClusterMembers"]
    assert cluster.inspect("prod-app-db-1")["Id"] != before
    writers = [each["DBInstanceIdentifier"] for each in members if each["IsClusterWriter"]]
    assert writers == ["prod-app-writer"]
    rds.stop_db_cluster(DBClusterIdentifier="prod-app")
    await_status("stopped")
    await_containers(cluster, "prod-app-endpoints")
    rds.start_db_cluster(DBClusterIdentifier="prod-app")
    await_status("available")
    rds.modify_db_cluster(DBClusterIdentifier="prod-app", DeletionProtection=False)
    cluster.note_crashes()
    cluster.boreal("drop", "prod-app", "--yes")
    await_containers(cluster)


@pytest.mark.long
def test_the_first_cluster_gets_a_reader(cluster: ComposedCluster) -> None:
    add_reader(cluster, "main", "fourth")
    cluster.boreal("wait", "--readers=3")
    await_containers(cluster, "main-db-4")
    delete_instance(cluster, "fourth")
    await_containers(cluster)


@pytest.mark.long
def test_the_lab_hits_a_writer_of_the_runtime(cluster: ComposedCluster, tmp_path, monkeypatch):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    add_reader(cluster, "main", "fourth")
    cluster.boreal("wait", "--readers=3")
    cluster.boreal("failover", "--target=db-4")
    started_at = cluster.inspect("main-db-4")["State"]["StartedAt"]
    cluster.experiment("zone-and-writer-lost", f"--report={tmp_path}/report.html")
    (fault,) = json.loads((tmp_path / "report.json").read_text())["faults"]
    assert (fault["hit"], fault["missed"]) == (["db-1", "db-4", "sn-1", "sn-2"], [])
    assert cluster.inspect("main-db-4")["State"]["StartedAt"] > started_at
    (tmp_path / "supervised.yaml").write_text(_SUPERVISED)
    told = cluster.experiment(f"{tmp_path}/supervised.yaml", f"--report={tmp_path}/report.html")
    assert "freeze-server db-4" in told
    delete_instance(cluster, "fourth")
    await_containers(cluster)
    whole(cluster)


@pytest.mark.long
def test_a_taken_port_is_refused_and_leaves_nothing(cluster: ComposedCluster) -> None:
    port = cluster.control.rpartition(":")[2]
    with pytest.raises(AssertionError, match=f"port {port} is taken"):
        cluster.boreal("clone", "refused", f"--port={port}")
    assert "refused" not in cluster.boreal("clusters")
    assert cluster.runtime_containers() == {}


def interrupted(cluster: ComposedCluster, steps: set[str], request, *arguments) -> None:
    """Make a request, and kill the control plane at each of these events.

    The request may fail then, and it is not repeated: the catalog alone must finish it.
    """
    with cluster.runtime_events() as events, ThreadPoolExecutor(1) as client:
        client.submit(request, *arguments)
        while steps:
            if (event := next(events)) in steps:
                steps.remove(event)
                cluster.kill("control")
                cluster.start("control")


@pytest.mark.long
def test_the_control_plane_is_killed_at_each_step(cluster: ComposedCluster) -> None:
    def steps(actions: str, *processes: str) -> set[str]:
        return {f"{action} crash-{name}" for action in actions.split() for name in processes}

    creation = steps("create start", "endpoints", "db-1")
    interrupted(cluster, creation, cluster.boreal, "clone", "crash")
    cluster.boreal("wait", "--cluster=crash")
    await_containers(cluster, "crash-endpoints", "crash-db-1")
    interrupted(cluster, steps("create start", "db-2"), add_reader, cluster, "crash", "second")
    cluster.boreal("wait", "--cluster=crash", "--readers=1")
    await_containers(cluster, "crash-endpoints", "crash-db-1", "crash-db-2")
    deletion = steps("kill destroy", "db-2", "db-1", "endpoints")
    interrupted(cluster, deletion, cluster.boreal, "drop", "crash", "--yes")
    cluster.boreal("wait", "--readers=2")
    until(lambda: "crash" not in cluster.boreal("clusters"), "the cluster to be deleted")
    assert cluster.runtime_containers() == {}


@pytest.mark.long
def test_the_image_runs_mysql(cluster: ComposedCluster, tmp_path, monkeypatch) -> None:
    (dsn, *_) = re.findall(r"mysql://\S+", cluster.boreal("create", "shop", "--engine=mysql"))
    port = urlsplit(dsn).port
    found = described(cluster.account().client("rds"), "shop")
    assert (found["Engine"], found["Port"]) == ("aurora-mysql", port)
    mysql_query(cluster.dsn_at(port, "mysql"), "create table items as select 7 as n")
    assert mysql_query(cluster.dsn_at(port, "mysql"), "select n from items") == [(7,)]
    mysql_query(cluster.dsn_at(port, "mysql"), CREATE_USER["mysql"])
    rds = cluster.account().client("rds")
    ReportedEndpoints(rds, "shop", cluster.secrets / "tls/ca.crt").check("db-1")
    shop = "--cluster=shop"
    assert '"process": "db-1"' in cluster.boreal("logs", shop, "db-1")
    assert '"event"' in cluster.boreal("logs", shop, "endpoints")
    # The secret's password is now rejected, so the command goes on to the file's.
    mysql_query(cluster.dsn_at(port, "mysql"), "alter user current_user() identified by 'changed'")
    (tmp_path / "password").write_text("changed")
    monkeypatch.setenv("BOREAL_PASSWORD_FILE", str(tmp_path / "password"))
    assert cluster.boreal("mysql", shop, "-Ne", "select n from items") == "7\n"
    cluster.note_crashes()
    cluster.boreal("drop", "shop", "--yes")
    await_containers(cluster)


@pytest.mark.long
def test_a_mysql_reader_is_added_and_verified(cluster: ComposedCluster) -> None:
    cluster.boreal("create", "pair", "--engine=mysql")
    cluster.boreal("mysql", "--cluster=pair", "-e", "create table items as select 7 as n")
    cluster.boreal("add-reader", "--cluster=pair")
    assert "readers compared: db-2" in cluster.boreal("verify", "--cluster=pair")
    cluster.note_crashes()
    cluster.boreal("drop", "pair", "--yes")
    await_containers(cluster)


@pytest.mark.long
def test_a_clone_is_listed_by_aws_and_outlives_compose_down(cluster: ComposedCluster) -> None:
    port = int(re.findall(r":(\d+)/postgres", cluster.boreal("clone", "kept"))[0])
    assert described(cluster.account().client("rds"), "kept")["Port"] == port
    cluster.query("create table kept as select 1 as n", cluster.dsn_at(port))
    with cluster.foreign_container():
        cluster.make("compose-down", timeout_s=TIMEOUT_S)
    assert cluster.runtime_containers() == {}
    cluster.up("RUNTIME=docker")
    assert cluster.query("select n from kept", cluster.dsn_at(port)) == [(1,)]
    cluster.note_crashes()
    cluster.boreal("drop", "kept", "--yes")
    await_containers(cluster)


@pytest.mark.long
def test_a_storage_node_is_drained_to_a_spare(running: Running, cluster: ComposedCluster) -> None:
    cluster.up("RUNTIME=docker", "COMPOSE_PROFILES=spares")

    def alive() -> set[str]:
        nodes = json.loads(cluster.boreal("storage", "list", "--json"))["nodes"]
        return {each["name"] for each in nodes if each["alive"]}

    until(lambda: alive() >= {"sn-7", "sn-8", "sn-9"}, "the spares to report")
    assert "can be stopped" in cluster.boreal("storage", "drain", "sn-1")
    cluster.kill("sn-1", "sn-3", "sn-4")
    running.progress()  # the write quorum needs sn-7 now
    cluster.start("sn-1", "sn-3", "sn-4")
    whole(cluster)
