"""Goal: a cluster in containers keeps every acknowledged commit through kills and partitions.

Method: `make compose-up` starts the cluster, and the lab's ledger runs through the writer endpoint
throughout. Faults are `docker kill` and `docker network disconnect`; `boreal --control` observes
from outside. The tests run in order, and each leaves the cluster healthy. The last ones opt in to
the Docker runtime. Faults that other suites inject on local processes are `long` here.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from dataclasses import dataclass
from functools import partial
from itertools import product
from pathlib import Path
from time import monotonic
from typing import Any
from urllib.parse import urlsplit

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from lab.workloads.ledger_run import LedgerRun
from tests.deploy.composed import ComposedCluster, composed_cluster
from tests.deploy.docker_engine import docker, run
from tests.deploy.image import REPOSITORY
from tests.deploy.monitored import check_monitoring, token_of_a_new_user
from tests.e2e.local import BOREAL
from tests.e2e.mysql.cluster import query as mysql_query
from tests.support.ports import free_ports
from tests.support.sns_subscriber import Subscriber
from tests.support.waiting import TIMEOUT_S, until

# The first test also waits for the image, whose steps have bounds of their own.
pytestmark = pytest.mark.timeout(900, func_only=True)

NODES = tuple(f"sn-{number}" for number in range(1, 7))
INSTANCES = ("db-1", "db-2", "db-3")
_CLIENTS = 2
_CLIENT_TIMEOUT_S = 8.0


@dataclass(frozen=True)
class Running:
    """The cluster, and its ledger clients."""

    cluster: ComposedCluster
    ledger: LedgerRun

    def progress(self) -> None:
        """Every client gets a commit acknowledged that it had not asked for before."""
        self.ledger.progress()


@pytest.fixture(scope="module")
def running(image: str) -> Iterator[Running]:
    with ExitStack() as stack:
        cluster = stack.enter_context(composed_cluster(image))
        # Not the default table, which an experiment creates anew.
        ledger = LedgerRun(
            cluster.dsn, "background", clients=_CLIENTS, rate=5, timeout_s=_CLIENT_TIMEOUT_S
        )
        yield Running(cluster, stack.enter_context(ledger))
        assert ledger.violations() == []  # also when only some of the tests ran
        with cluster.foreign_container():
            cluster.down()
        assert cluster.volumes() == set()


def whole(cluster: ComposedCluster) -> None:
    """Wait until all nodes have all WAL, and there are a writer and two readers.

    A partitioned writer still reports that role for a moment.
    """

    def is_whole() -> bool:
        found = cluster.status()
        near = all(row["alive"] and row["lag_bytes"] < 65536 for row in found["storage"])
        serving = [row for row in found["compute"] if row["alive"] and row["takes_clients"]]
        return near and sorted(row["role"] for row in serving) == ["reader", "reader", "writer"]

    until(is_whole, "all nodes to catch up and all instances to serve")


def await_reader(cluster: ComposedCluster, dsn: str) -> None:
    """Wait until a reader answers. A reader endpoint leads to the writer while none is prompt."""
    until(lambda: cluster.query("select pg_is_in_recovery()", dsn) == [(True,)], "a reader")


def test_containers_register_by_themselves(running: Running) -> None:
    found = running.cluster.status()
    assert found["data_dir"] is None
    assert {(row["name"], row["zone"]) for row in found["storage"]} == set(
        zip(NODES, "aabbcc", strict=True)
    )
    assert {row["name"] for row in found["compute"]} == set(INSTANCES)
    assert f"writer {running.cluster.writer()}" in running.cluster.boreal("status")
    kinds = {line.split()[2] for line in running.cluster.boreal("events").splitlines()}
    assert "volume" in kinds


def test_what_is_to_last_is_on_volumes_and_nothing_else(running: Running) -> None:
    def mounts(name: str) -> dict[str, str]:
        return {
            mount["Destination"]: mount["Type"] for mount in running.cluster.inspect(name)["Mounts"]
        }

    for name in (*NODES, "control", "aws", "replicator", "warehouse"):
        assert mounts(name)["/var/lib/boreal/data"] == "volume"
    for name in INSTANCES:
        assert "/var/lib/boreal/data" not in mounts(name)


def test_nothing_runs_as_root(running: Running) -> None:
    """Each health check begins as Docker's `runc init`, which is root until it changes its user."""

    def is_unprivileged(name: str) -> bool:
        _, *rows = docker("top", running.cluster.prefix + name, "-o", "pid,uid").splitlines()
        return {row.split()[1] for row in rows} == {"10001"}

    for name in ("control", "endpoints", "aws", "replicator", "warehouse", NODES[0], INSTANCES[0]):
        until(partial(is_unprivileged, name), f"only processes of user 10001 in {name}")


def test_clients_may_insist_on_tls(running: Running) -> None:
    authority = running.cluster.secrets / "tls" / "ca.crt"
    for dsn in (running.cluster.dsn, running.cluster.reader_dsn):
        with psycopg.connect(dsn, sslmode="verify-full", sslrootcert=str(authority)) as session:
            assert session.pgconn.ssl_in_use
            assert session.execute("select 1").fetchone() == (1,)


def test_a_stranger_is_refused(running: Running) -> None:
    """On a port that is open to this machine, without a certificate."""
    done = run(
        [BOREAL, "--insecure", "--control", running.cluster.control, "status"],
        timeout_s=60,
        check=False,
    )
    assert "no control plane answers" in done


def test_the_image_has_extensions(running: Running) -> None:
    with psycopg.connect(running.cluster.dsn, autocommit=True) as session:
        for name in ("pg_stat_statements", "pgcrypto", "vector"):
            session.execute(f"create extension {name}".encode())
        assert session.execute("select count(*) > 0 from pg_stat_statements").fetchone() == (True,)
    assert {tuple(row["missing_extensions"]) for row in running.cluster.status()["compute"]} == {()}


def test_connections_are_handed_over(running: Running) -> None:
    """PostgreSQL knows the client's address, not the endpoints'."""
    ((address, port),) = running.cluster.query(
        "select host(inet_client_addr()), inet_server_port() from pg_stat_activity limit 1"
    )
    endpoints = running.cluster.inspect("endpoints")["NetworkSettings"]["Networks"].values()
    assert address in {network["Gateway"] for network in endpoints}
    assert port == 5432


@pytest.mark.long
def test_a_storage_zone_dies_unnoticed(running: Running) -> None:
    cluster = running.cluster
    with cluster.pgbench("-i", "-q", "-s", "1") as initializing:
        output = initializing.communicate(timeout=120)[0]
    assert initializing.returncode == 0, output
    failures = len(running.ledger.errors)
    with cluster.pgbench("-n", "-c", "4", "-R", "50", "-T", "6") as load:
        running.progress()
        cluster.kill("sn-3", "sn-4")
        running.progress()
        until(lambda: not cluster.node("sn-3")["alive"], "it to be noticed")
        running.progress()
        output = load.communicate(timeout=120)[0]
    assert load.returncode == 0, output
    assert "number of failed transactions: 0 " in output
    assert len(running.ledger.errors) == failures
    cluster.start("sn-3", "sn-4")
    whole(cluster)


@pytest.mark.long
def test_the_writer_dies_and_a_reader_takes_over(running: Running) -> None:
    cluster = running.cluster
    former = cluster.writer()
    cluster.kill(former)
    running.progress()
    assert cluster.writer() != former
    cluster.start(former)
    whole(cluster)
    until(lambda: cluster.instance(former)["role"] == "reader", "it to report as a reader")


@pytest.mark.parametrize(
    "kinds",
    [
        ("control", "writer"),
        *(
            pytest.param(pair, marks=pytest.mark.long)
            for pair in (
                ("endpoints", "sn-1"),
                *product(("control", "writer"), ("endpoints", "sn-1")),
            )
        ),
    ],
    ids="-".join,
)
def test_any_two_kinds_crash_at_once(running: Running, kinds: tuple[str, str]) -> None:
    """Docker restarts them, as the control plane does with bare processes."""
    cluster = running.cluster
    writer = cluster.writer()
    began = monotonic()
    names = [writer if kind == "writer" else kind for kind in kinds]
    restarts = {name: cluster.inspect(name)["RestartCount"] for name in names}
    cluster.crash(*names)
    until(
        lambda: all(cluster.inspect(name)["RestartCount"] > restarts[name] for name in names),
        "Docker to restart them",
    )
    running.progress()
    cluster.boreal("wait", "--readers=2")
    whole(cluster)
    gap_s = running.ledger.longest_stall_s(began)
    print(f"\n{' and '.join(kinds)} crashed: writes stood still for {gap_s:.1f} s at the most")


@pytest.mark.long
def test_all_goes_on_without_the_control_plane(running: Running) -> None:
    cluster = running.cluster
    writer = cluster.writer()
    cluster.kill("control")
    running.progress()
    assert cluster.query("select 1") == [(1,)]
    assert cluster.query("select pg_is_in_recovery()", cluster.reader_dsn) == [(True,)]
    cluster.start("control")
    cluster.boreal("wait", "--readers=2")
    assert cluster.writer() == writer
    whole(cluster)


def test_the_endpoints_may_be_restarted(running: Running) -> None:
    """Their network namespace ends, and every session with it: its locks are released."""
    cluster = running.cluster
    cluster.query("create table held as select 1 as id")
    with psycopg.connect(cluster.dsn) as session:
        session.execute("select id from held for update")
        cluster.restart("endpoints")
        with pytest.raises(psycopg.OperationalError):
            session.execute("select 1")
    running.progress()
    await_reader(cluster, cluster.reader_dsn)
    cluster.query("drop table held")


@pytest.mark.long
def test_a_storage_node_that_is_cut_off_catches_up(running: Running) -> None:
    cluster = running.cluster
    cluster.disconnect("sn-1", "a")
    until(lambda: not cluster.node("sn-1")["alive"], "it to be noticed")
    behind = cluster.node("sn-1")["scl"]
    # More WAL than `whole` lets a node lag by.
    cluster.query("create table missed as select generate_series(1, 5000)")
    running.progress()
    assert cluster.node("sn-1")["scl"] == behind
    assert cluster.inspect("sn-1")["State"]["Running"]
    cluster.connect_again("sn-1", "a")
    whole(cluster)

    def link_states() -> set[str]:
        links = cluster.instance(cluster.writer())["links"]
        return {link["state"] for link in links if link["node"] == "sn-1"}

    until(lambda: link_states() == {"streaming"}, "the writer to stream to it")


def test_a_writer_that_is_cut_off_is_replaced_and_comes_back_as_a_reader(running: Running) -> None:
    """The endpoints still reach it through their shared directory, but it must serve no client."""
    cluster = running.cluster
    former = cluster.writer()
    with psycopg.connect(cluster.dsn, autocommit=True) as session:
        assert session.execute("select aurora_db_instance_identifier()").fetchone() == (former,)
        cluster.disconnect(former, "a", "b", "c")
        running.progress()
        assert cluster.writer() != former
        with pytest.raises(psycopg.OperationalError):
            session.execute("select 1")
    cluster.connect_again(former, "a", "b", "c")
    whole(cluster)
    until(lambda: cluster.instance(former)["role"] == "reader", "it to report as a reader")


def test_a_writer_that_is_cut_off_from_storage_alone_is_replaced(running: Running) -> None:
    """It still reports and has clients, but neither it nor one of the readers reaches storage."""
    cluster = running.cluster
    former = cluster.writer()
    unfit, fit = (name for name in INSTANCES if name != former)
    with cluster.unreachable(unfit, *NODES), cluster.unreachable(former, *NODES):
        running.progress()
        assert cluster.writer() == fit
        until(lambda: cluster.instance(former)["alive"], "it to report")
        until(lambda: not cluster.instance(former)["takes_clients"], "it to start over")
        running.progress()
    assert f"{former} is cut off from the storage nodes" in cluster.boreal("events")
    whole(cluster)
    until(lambda: cluster.instance(former)["role"] == "reader", "it to report as a reader")


@pytest.mark.long
def test_an_experiment_is_run_against_it(
    running: Running, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    file = REPOSITORY / "tests/support/lab/in-containers.yaml"
    told = running.cluster.experiment(str(file), f"--report={tmp_path}/report.html")
    assert "4 of 4 faults found a target" in told
    whole(running.cluster)


@pytest.mark.long
def test_a_clone_has_an_instance_of_its_own(running: Running) -> None:
    cluster = running.cluster
    cluster.query("create table cloned as select 1 as n from generate_series(1, 200000)")
    (port,) = free_ports(1)
    cluster.make("compose-clone", "NAME=dev", f"PORT={port}", timeout_s=TIMEOUT_S)
    try:
        dev = cluster.dsn_at(port)
        rows = ", ".join(f"'({block},1)'" for block in range(0, 800, 20))  # each a miss
        assert cluster.query(f"select sum(n) from cloned where ctid in ({rows})", dev) == [(40,)]
        url = "http://localhost:9101/metrics"
        asking = f"from urllib.request import urlopen; print(urlopen('{url}').read().decode())"
        metrics = docker("exec", f"{cluster.prefix}dev", "python3", "-c", asking)
        assert re.search(r"\nboreal_page_direct_requests_total [1-9]", metrics), "no direct read"
        cluster.query("drop table cloned", dev)
        assert cluster.query("select sum(n) from cloned") == [(200_000,)]
    finally:
        docker("rm", "--force", f"{cluster.prefix}dev")
    cluster.boreal("drop", "dev", "--yes")
    assert "dev" not in cluster.boreal("clusters")
    running.progress()


def test_awss_tools_work(running: Running) -> None:
    cluster = running.cluster
    whole(cluster)
    account = cluster.account()

    def settled() -> dict[str, Any] | None:
        """The cluster, once the service knows all instances and nothing is under way."""
        found = described(account.client("rds"), "main")
        done = found["Status"] == "available" and len(found["DBClusterMembers"]) == 3
        return found if done else None

    found = until(settled, "main to be available")
    answer = account.aws(
        f"rds-data execute-statement --resource-arn {found['DBClusterArn']} "
        f"--secret-arn '{found['MasterUserSecret']['SecretArn']}' "
        "--sql 'select count(*) > 0 from lab_background'"
    )
    assert answer["records"] == [[{"booleanValue": True}]]
    before = cluster.writer()
    account.aws("rds failover-db-cluster --db-cluster-identifier main")
    until(lambda: cluster.writer() != before, "another writer")
    running.progress()
    found = until(settled, "main to be available again")
    writers = [each for each in found["DBClusterMembers"] if each["IsClusterWriter"]]
    assert [each["DBInstanceIdentifier"] for each in writers] == [f"main-{cluster.writer()}"]
    dsn = make_conninfo(cluster.dsn, host=found["Endpoint"], port=found["Port"])
    assert cluster.query("select pg_is_in_recovery()", dsn) == [(False,)]
    await_reader(cluster, make_conninfo(dsn, host=found["ReaderEndpoint"]))


def test_a_token_lets_in(running: Running) -> None:
    cluster = running.cluster
    cluster.query("create role jane login; grant rds_iam to jane")
    rds = cluster.account().client("rds")
    where = conninfo_to_dict(cluster.dsn)
    token = rds.generate_db_auth_token(where["host"], int(str(where["port"])), "jane")
    dsn = make_conninfo(cluster.dsn, user="jane", password=token, sslmode="require")
    assert cluster.query("select session_user::text", dsn) == [("jane",)]
    dsn = make_conninfo(dsn, password=token_of_a_new_user(cluster.account(), "jane"))
    assert cluster.query("select session_user::text", dsn) == [("jane",)]
    cluster.query("drop role jane")


@pytest.mark.long
def test_it_is_monitored(running: Running) -> None:
    cluster = running.cluster
    check_monitoring(cluster.account(), "postgres", cluster.boreal, cluster.query)


def test_sns_reaches_a_subscriber_on_this_machine(running: Running) -> None:
    sns = running.cluster.account().client("sns")
    bridge = docker("network", "inspect", "bridge", "--format={{(index .IPAM.Config 0).Gateway}}")
    topic = {"TopicArn": sns.create_topic(Name="alerts")["TopicArn"]}
    authority = running.cluster.secrets / "tls" / "ca.crt"
    with Subscriber(host=bridge.strip(), authority=authority) as subscriber:
        url = f"http://host.docker.internal:{subscriber.server_port}/"
        sns.subscribe(**topic, Protocol="http", Endpoint=url)

        def confirmed() -> bool:
            (found,) = sns.list_subscriptions_by_topic(**topic)["Subscriptions"]
            return found["SubscriptionArn"].startswith("arn:")

        until(confirmed, "the confirmation")
        sns.publish(**topic, Message="hello")
        assert [each.document["Message"] for each in subscriber.wait(1)] == ["hello"]


@pytest.mark.long
def test_an_integration_outlasts_a_failover_and_a_restart(running: Running) -> None:
    cluster = running.cluster

    def write(statement: str) -> None:
        with psycopg.connect(cluster.dsn, autocommit=True) as session:
            session.execute(statement.encode())

    def total() -> str | None:
        with suppress(AssertionError):  # the warehouse is starting
            return cluster.boreal("warehouse", "sql", "--csv", "select sum(n) s from numbers")
        return None

    write("create table numbers (n int primary key); insert into numbers values (1), (2)")
    cluster.boreal("integration", "create", "--filter=include: postgres.public.numbers")
    assert total() == "s\n3\n"
    whole(cluster)
    target = min(set(INSTANCES) - {cluster.writer()})
    assert target in cluster.boreal("failover", f"--target={target}")
    running.progress()
    assert cluster.writer() == target
    cluster.restart("warehouse")
    whole(cluster)
    write("insert into numbers values (4)")
    until(lambda: total() == "s\n7\n", "the new row to arrive")
    assert "dropped main" in cluster.boreal("integration", "drop", "--yes")


def test_without_a_runtime_the_refusal_says_how_to_opt_in(running: Running) -> None:
    assert "docker.sock" not in str(running.cluster.inspect("control")["Mounts"])
    with pytest.raises(AssertionError, match="RUNTIME=docker"):
        running.cluster.account().aws(
            "rds create-db-instance --db-instance-identifier more --db-cluster-identifier main "
            "--db-instance-class db.serverless --engine aurora-postgresql"
        )


# --- the Docker runtime --------------------------------------------------------------------------


@pytest.fixture(scope="module")
def cluster(running: Running) -> ComposedCluster:
    """The same stack, with the runtime."""
    running.cluster.up("RUNTIME=docker")
    return running.cluster


def described(rds, name: str) -> dict[str, Any]:
    return rds.describe_db_clusters(DBClusterIdentifier=name)["DBClusters"][0]


def add_reader(cluster: ComposedCluster, name: str, identifier: str) -> None:
    cluster.account().client("rds").create_db_instance(
        DBClusterIdentifier=name,
        DBInstanceIdentifier=identifier,
        DBInstanceClass="db.t3.medium",
        Engine="aurora-postgresql",
    )


def await_containers(cluster: ComposedCluster, *names: str) -> None:
    wanted = dict.fromkeys(names, "running")
    until(lambda: cluster.runtime_containers() == wanted, f"exactly {names} to run")


@pytest.mark.long
def test_auroras_first_commands_create_a_cluster(cluster: ComposedCluster) -> None:
    account = cluster.account()
    rds = account.client("rds")
    account.aws(
        "rds create-db-cluster --db-cluster-identifier prod-app --engine aurora-postgresql "
        "--engine-version 16.3 --serverless-v2-scaling-configuration MinCapacity=0.5,"
        "MaxCapacity=16 --master-username dbadmin --manage-master-user-password "
        "--vpc-security-group-ids sg-0abc123 --db-subnet-group-name prod-private "
        "--storage-encrypted --kms-key-id alias/aurora --backup-retention-period 14 "
        "--deletion-protection"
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


@pytest.mark.long
def test_instances_are_resized_rebooted_stopped_and_deleted(cluster: ComposedCluster) -> None:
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
    before = cluster.inspect("prod-app-db-2")["Id"]
    rds.reboot_db_instance(**reader)
    await_status("available")
    assert cluster.inspect("prod-app-db-2")["Id"] != before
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
def test_the_first_cluster_gets_a_reader_but_cannot_be_stopped(cluster: ComposedCluster) -> None:
    add_reader(cluster, "main", "fourth")
    cluster.boreal("wait", "--readers=3")
    await_containers(cluster, "main-db-4")
    cluster.account().client("rds").delete_db_instance(DBInstanceIdentifier="fourth")
    await_containers(cluster)
    with pytest.raises(AssertionError, match="Docker Compose runs its instances"):
        cluster.account().aws("rds stop-db-cluster --db-cluster-identifier main")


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


def test_the_image_runs_mysql(cluster: ComposedCluster) -> None:
    (dsn, *_) = re.findall(r"mysql://\S+", cluster.boreal("create", "shop", "--engine=mysql"))
    port = urlsplit(dsn).port
    found = described(cluster.account().client("rds"), "shop")
    assert (found["Engine"], found["Port"]) == ("aurora-mysql", port)
    mysql_query(cluster.dsn_at(port, "mysql"), "create table items as select 7 as n")
    assert mysql_query(cluster.dsn_at(port, "mysql"), "select n from items") == [(7,)]
    cluster.note_crashes()
    cluster.boreal("drop", "shop", "--yes")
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


@pytest.mark.long
def test_a_storage_node_is_drained_to_a_spare(running: Running) -> None:
    cluster = running.cluster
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


def test_every_acknowledged_commit_is_there(running: Running) -> None:
    assert running.ledger.violations() == []
    assert len(running.ledger.commits) > 100
