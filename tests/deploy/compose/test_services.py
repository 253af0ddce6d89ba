"""Goal: clones, the AWS API, monitoring and zero-ETL work without the Docker runtime.

Method: `make`, AWS's tools and `boreal --control`, from outside the containers.
"""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Any

import psycopg
import pytest
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from tests.deploy.compose.stack import (
    INSTANCES,
    Running,
    await_reader,
    described,
    whole,
)
from tests.deploy.docker_engine import docker
from tests.deploy.manual import example, run_commands
from tests.deploy.monitored import check_monitoring, token_of_a_new_user
from tests.support.ports import free_ports
from tests.support.proxies import running_proxy
from tests.support.sns_subscriber import Subscriber
from tests.support.waiting import TIMEOUT_S, until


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
        direct = "--env=no_proxy=localhost"  # the stack's containers have a dead proxy
        metrics = docker("exec", direct, f"{cluster.prefix}dev", "python3", "-c", asking)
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
    run_commands(cluster, example("aws rds failover-db-cluster"))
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
    rds.modify_db_cluster(DBClusterIdentifier="main", EnableIAMDatabaseAuthentication=True)
    where = conninfo_to_dict(cluster.dsn)
    token = rds.generate_db_auth_token(where["host"], int(str(where["port"])), "jane")
    dsn = make_conninfo(cluster.dsn, user="jane", password=token, sslmode="require")
    assert cluster.query("select session_user::text", dsn) == [("jane",)]
    dsn = make_conninfo(dsn, password=token_of_a_new_user(cluster.account(), "jane"))
    assert cluster.query("select session_user::text", dsn) == [("jane",)]
    cluster.query("drop role jane")


def test_a_proxy_serves_this_machine(running: Running) -> None:
    cluster, where = running.cluster, conninfo_to_dict(running.cluster.dsn)
    whole(cluster)
    checked = {"sslmode": "verify-full", "sslrootcert": str(cluster.secrets / "tls" / "ca.crt")}
    with running_proxy(cluster.account(), "POSTGRESQL", {"boreal": where["password"]}) as proxy:
        proxy.modify(Auth=[{**proxy.auth[0], "IAMAuth": "REQUIRED"}])
        for host, is_reader in ((proxy.host, False), (proxy.add_reader_endpoint(), True)):
            token = proxy.rds.generate_db_auth_token(host, int(str(where["port"])), "boreal")
            dsn = make_conninfo(cluster.dsn, host=host, password=token, **checked)
            assert cluster.query("select pg_is_in_recovery()", dsn) == [(is_reader,)]


def test_sql_reaches_the_aws_api(running: Running) -> None:
    export = "select aws_s3.query_export_to_s3('select 1', 'bucket', 'file')"
    with pytest.raises(psycopg.errors.InsufficientPrivilege, match="no role for s3Export"):
        running.cluster.query(f"create extension aws_s3 cascade; {export}")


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
@pytest.mark.expects("restart", "failover")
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
    cluster.boreal("integration", "create", "--filter=include: postgres.public.numbers", "--yes")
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
