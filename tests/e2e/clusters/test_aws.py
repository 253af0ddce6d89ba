"""Goal: Aurora's commands do the same here, and the AWS API and `boreal` manage the same clusters.

Method: AWS's CLI and SDK against one real fleet. PostgreSQL confirms the responses.
"""

from __future__ import annotations

import json
import re
import time
from contextlib import closing
from dataclasses import replace

import psutil
import psycopg
import pytest
from botocore.exceptions import ClientError
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from aws_api.records import Records, Secret
from boreal.model.identifiers import identifier_of
from boreal.model.instance_size import Size
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, ClusterState, InstanceSize
from lab.workloads.ledger_run import LedgerRun
from tests.e2e.rds import (
    CREATE,
    ENGINE,
    INSTANCE,
    add_instance,
    available,
    deleted,
    described,
    give_backtrack_window,
    iso,
    names,
    snapshots,
)
from tests.support import sql
from tests.support.aws_account import Account
from tests.support.waiting import until

APP = {"DBClusterIdentifier": "prod-app"}


@pytest.fixture(scope="module")
def account(cluster):
    return Account(cluster.boreal("aws-env"))


@pytest.fixture(scope="module")
def rds(account):
    return account.client("rds")


@pytest.fixture(scope="module")
def secrets(account):
    return account.client("secretsmanager")


def member(rds, *, writer):
    members = available(rds, "prod-app")["DBClusterMembers"]
    (found,) = [each for each in members if each["IsClusterWriter"] is writer]
    return found["DBInstanceIdentifier"]


@pytest.fixture(scope="module")
def app(cluster, account, rds):
    """The cluster of Aurora's own examples, created by their commands."""
    account.aws(CREATE)
    for role in ("writer", "reader"):
        account.aws(INSTANCE.format(role=role))
    available(rds, "prod-app")  # AWS's own waiters poll twice a minute
    account.aws("rds wait db-instance-available --db-instance-identifier prod-app-reader")
    give_backtrack_window(cluster, rds, "prod-app", 3600)
    yield available(rds, "prod-app")
    rds.modify_db_cluster(**APP, DeletionProtection=False)
    deleted(rds, "prod-app")


@pytest.fixture(scope="module")
def dsn(secrets, app):
    """Builds the master user's connection string from nothing but the API's responses."""

    def build(of=app, **more):
        # A restored cluster has no secret of its own.
        stored = secrets.get_secret_value(SecretId=app["MasterUserSecret"]["SecretArn"])
        login = json.loads(stored["SecretString"])
        where = {"host": of["Endpoint"], "port": of["Port"], "sslmode": "require"}
        where |= {"user": login["username"], "password": login["password"]}
        return make_conninfo(**{**where, "dbname": of.get("DatabaseName", "postgres"), **more})

    return build


@pytest.fixture(scope="module")
def ask(dsn):
    """Runs a statement as the master user."""

    def run(statement, **where):
        with psycopg.connect(dsn(**where), autocommit=True) as session:
            found = session.execute(statement.encode())
            return found.fetchall() if found.description else []

    return run


def await_endpoint(dsn):
    """An instance's or a custom endpoint refuses clients until the endpoints' watch has it."""
    sql.query(lambda: psycopg.connect(dsn), "select 1")


def test_the_description_is_true(cluster, rds, app, ask):
    as_set = {
        "EngineVersion": "17.4",
        "BackupRetentionPeriod": 14,
        "DeletionProtection": True,
        "StorageEncrypted": True,
        "KmsKeyId": "alias/aurora",
        "DBSubnetGroup": "prod-private",
        "VpcSecurityGroups": [{"VpcSecurityGroupId": "sg-0abc123", "Status": "active"}],
        "ServerlessV2ScalingConfiguration": {"MinCapacity": 0.5, "MaxCapacity": 16.0},
    }
    assert {name: app[name] for name in as_set} == as_set  # or Terraform would set it again
    assert ask("select pg_is_in_recovery(), current_user") == [(False, "dbadmin")]
    until(
        lambda: ask("select pg_is_in_recovery()", host=app["ReaderEndpoint"]) == [(True,)],
        "the reader endpoint to lead to the reader",
    )
    assert ask("select pg_has_role('rds_superuser', 'member')") == [(True,)]
    ask("create extension if not exists pg_stat_statements")
    assert "prod-app" in cluster.boreal("clusters")
    with pytest.raises(ClientError, match="disable deletion protection"):
        rds.delete_db_cluster(**APP, SkipFinalSnapshot=True)
    with pytest.raises(AssertionError, match="deletion protection"):
        cluster.boreal("drop", "prod-app", "--yes")


@pytest.mark.long
def test_max_capacity_bounds_processor_time_and_memory(cluster, rds, dsn, ask):
    def scale(units, size):
        rds.modify_db_cluster(**APP, ServerlessV2ScalingConfiguration={"MaxCapacity": units})
        await_size(size)

    def await_size(size):
        def logged():
            text = cluster.boreal("logs", writer, "--cluster=prod-app", "--lines=2000")
            return re.findall(r"Size\(.*?\)", text)[-1:] == [str(size)]

        until(logged, f"the writer to have {size}")

    def shrink(spec):  # AWS's smallest size would take gigabytes to exceed
        for each in spec.instances:
            if identifier_of(each) == writer:
                each.serverless = False
                each.size.CopyFrom(InstanceSize(cpus=2, memory_mib=256))

    def make_serverless(spec):
        for each in spec.instances:
            each.serverless = True

    def is_throttled():
        with psycopg.connect(dsn(), autocommit=True) as session:
            backend = psutil.Process(session.info.backend_pid)
            session.execute("set statement_timeout = '2s'")
            began, used_s = time.monotonic(), sum(backend.cpu_times()[:2])
            with pytest.raises(psycopg.errors.QueryCanceled):
                session.execute("do $$ begin loop end loop; end $$")
            # A busy machine only lowers it. The throttle allows 0.1 s more at each capacity.
            return sum(backend.cpu_times()[:2]) - used_s < 0.25 * (time.monotonic() - began) + 0.4

    ((writer,),) = ask("show cluster_name")
    scale(1, Size(cpus=0.25, memory_mib=2048))
    until(is_throttled, "the CPU limit")  # the range comes by a heartbeat, maybe after the size
    cluster.catalog(lambda client: client.update("prod-app", shrink))
    await_size(Size(cpus=2.0, memory_mib=256))
    with pytest.raises(psycopg.errors.AdminShutdown):
        ask("do $$ declare t text = repeat(md5(''), 7000000); begin perform pg_sleep(60); end $$")
    assert ask("show cluster_name") == [(writer,)]
    cluster.catalog(lambda client: client.update("prod-app", make_serverless))
    scale(16, Size(cpus=4.0, memory_mib=32_768))


@pytest.mark.long
@pytest.mark.expects("restart")
def test_another_class_restarts_the_instance(rds, app, dsn, ask):
    reader = {"DBInstanceIdentifier": member(rds, writer=False)}
    started = ask("select pg_postmaster_start_time()", host=app["ReaderEndpoint"])
    with pytest.raises(ClientError, match="Invalid DB Instance class"):
        rds.modify_db_instance(**reader, DBInstanceClass="db.r6g.huge")
    rds.modify_db_instance(**reader, DBInstanceClass="db.t4g.medium")
    available(rds, "prod-app")
    host = rds.describe_db_instances(**reader)["DBInstances"][0]["Endpoint"]["Address"]
    await_endpoint(dsn(host=host))
    assert ask("select pg_postmaster_start_time()", host=host) > started


def test_a_custom_endpoint_leads_to_its_members(rds, app, dsn, ask):
    name = {"DBClusterEndpointIdentifier": "reports"}

    def reaches(expected, question="show cluster_name", **change):
        rds.modify_db_cluster_endpoint(**name, **change)
        until(lambda: {ask(question, host=host)[0][0] for _ in range(4)} == expected, str(expected))

    rds.create_db_cluster_endpoint(**APP, **name, EndpointType="any")
    (host,) = described(rds, "prod-app")["CustomEndpoints"]
    await_endpoint(dsn(host=host))
    reaches({member(rds, writer=True), member(rds, writer=False)})
    reaches({True}, "select pg_is_in_recovery()", EndpointType="READER")
    reaches({"prod-app-writer"}, EndpointType="ANY", StaticMembers=["prod-app-writer"])
    reaches({"prod-app-reader"}, ExcludedMembers=["prod-app-writer"])
    (shown,) = rds.describe_db_cluster_endpoints(**name)["DBClusterEndpoints"]
    assert (shown["StaticMembers"], shown["ExcludedMembers"]) == ([], ["prod-app-writer"])
    with pytest.raises(ClientError, match="no instance of DB cluster prod-app"):
        rds.modify_db_cluster_endpoint(**name, StaticMembers=["main-db-1"])
    rds.delete_db_cluster_endpoint(**name)
    with pytest.raises(psycopg.OperationalError, match="no instance"):
        until(lambda: not ask("select 1", host=host), "the endpoints to learn of the deletion")


def test_the_data_api_must_be_enabled_and_takes_strings_as_text(account, rds, app, ask):
    ask("create table orders (id int, total numeric, created_at timestamptz default now())")
    ask("insert into orders values (1, 12.50), (2, 7)")
    data = account.client("rds-data")
    statement = {
        "resourceArn": "arn:aws:rds:us-west-2:111122223333:cluster:prod-app",
        "secretArn": app["MasterUserSecret"]["SecretArn"],
        "sql": "SELECT id, total FROM orders WHERE created_at > :since ORDER BY id",
        "parameters": [{"name": "since", "value": {"stringValue": "2026-04-01"}}],
    }
    with pytest.raises(ClientError, match="HttpEndpointNotEnabled"):
        data.execute_statement(**statement)
    rds.enable_http_endpoint(ResourceArn=app["DBClusterArn"])
    with pytest.raises(ClientError, match="operator does not exist"):
        data.execute_statement(**statement)
    statement["parameters"][0]["typeHint"] = "DATE"
    assert data.execute_statement(**statement)["records"] == [
        [{"longValue": 1}, {"stringValue": "12.50"}],
        [{"longValue": 2}, {"stringValue": "7"}],
    ]


def test_a_parameter_group_changes_the_real_settings(rds, ask):
    group = {"DBClusterParameterGroupName": "tuned"}
    rds.create_db_cluster_parameter_group(
        **group, DBParameterGroupFamily="aurora-postgresql17", Description="more memory"
    )
    change = {"ParameterName": "work_mem", "ParameterValue": "12345", "ApplyMethod": "immediate"}
    rds.modify_db_cluster_parameter_group(**group, Parameters=[change])
    rds.modify_db_cluster(**APP, **group)
    until(lambda: ask("show work_mem") == [("12345kB",)], "the setting")
    refused = {"ParameterName": "fsync", "ParameterValue": "off"}
    with pytest.raises(ClientError, match="fsync cannot be changed"):
        rds.modify_db_cluster_parameter_group(**group, Parameters=[refused])


@pytest.mark.expects("restart", "failover")
@pytest.mark.long
def test_a_failover_moves_the_writer_and_a_reboot_does_not(rds, app):
    def only_writer():
        members = described(rds, "prod-app")["DBClusterMembers"]
        (found,) = [each for each in members if each["IsClusterWriter"]]
        return found["DBInstanceIdentifier"]

    reader = member(rds, writer=False)
    rds.failover_db_cluster(**APP)
    until(lambda: only_writer() == reader, "the new writer")
    assert member(rds, writer=True) == reader

    rds.reboot_db_instance(DBInstanceIdentifier=reader)
    assert only_writer() == reader
    assert member(rds, writer=True) == reader


@pytest.mark.long
def test_a_cluster_without_a_minimum_pauses(cluster, rds, app, ask):
    def scale(**bounds):
        rds.modify_db_cluster(**APP, ServerlessV2ScalingConfiguration=bounds)
        return entry().spec.pause_after_s

    def entry():
        return cluster.catalog(lambda client: client.get("prod-app"))

    assert scale(MinCapacity=0, MaxCapacity=4, SecondsUntilAutoPause=600) == 600
    assert scale(MaxCapacity=8) == 600  # what is left out stays
    writer, soon = member(rds, writer=True), ClusterSpec(pause_after_s=1)
    cluster.catalog(lambda client: client.update("prod-app", lambda spec: spec.MergeFrom(soon)))
    until(lambda: entry().state.phase == ClusterState.PAUSED, "the pause")
    assert member(rds, writer=True) == writer  # and all are `available`
    assert scale(MinCapacity=0.5, MaxCapacity=16) == 0
    assert ask("select pg_is_in_recovery()") == [(False,)]


@pytest.mark.long  # in CI: test_aws.py in backups and in mysql
@pytest.mark.expects("restart")  # of the copies, whose class allows fewer connections
def test_earlier_states_come_back_with_working_passwords(rds, secrets, app, dsn, ask):
    available(rds, "prod-app")
    ask("create table kept as select 1 as n")
    ((before,),) = ask("select now()")
    rds.create_db_cluster_snapshot(**APP, DBClusterSnapshotIdentifier="daily")
    rds.copy_db_cluster_snapshot(
        SourceDBClusterSnapshotIdentifier="daily", TargetDBClusterSnapshotIdentifier="copied"
    )
    rds.delete_db_cluster_snapshot(DBClusterSnapshotIdentifier="daily")
    until(lambda: snapshots(rds) == {"copied": "available"}, "the original to be gone")
    ask("drop table kept")

    old_login = dsn()
    with psycopg.connect(old_login) as session:
        secrets.rotate_secret(SecretId=app["MasterUserSecret"]["SecretArn"])
        assert session.execute("select 1").fetchall() == [(1,)]  # open sessions go on
    with pytest.raises(psycopg.OperationalError, match="password"):
        psycopg.connect(old_login)

    rds.restore_db_cluster_from_snapshot(
        DBClusterIdentifier="of-snapshot", SnapshotIdentifier="copied", **ENGINE
    )
    rds.restore_db_cluster_to_point_in_time(
        DBClusterIdentifier="of-then", SourceDBClusterIdentifier="prod-app", RestoreToTime=before
    )
    for name in ("of-snapshot", "of-then"):
        add_instance(rds, name)
    rds.backtrack_db_cluster(**APP, BacktrackTo=before)
    former = {"password": conninfo_to_dict(old_login)["password"]}
    for name, login in {"of-snapshot": former, "of-then": former, "prod-app": {}}.items():
        assert ask("select n from kept", of=available(rds, name), **login) == [(1,)], name
    restored = described(rds, "of-then")
    rds.modify_db_cluster(DBClusterIdentifier="of-then", MasterUserPassword="correct-horse")
    assert "MasterUserSecret" not in described(rds, "of-then")
    ask("select", host=restored["Endpoint"], port=restored["Port"], password="correct-horse")
    deleted(rds, "of-snapshot")
    deleted(rds, "of-then")
    rds.delete_db_cluster_snapshot(DBClusterSnapshotIdentifier="copied")


def test_the_master_user_of_an_express_cluster_logs_in_by_token_until_it_gets_a_password(rds):
    def user_of(password):
        where = {"host": quick["Endpoint"], "port": quick["Port"], "sslmode": "require"}
        with psycopg.connect(**where, user="postgres", password=password) as session:
            return session.execute("select system_user").fetchone()[0]

    named = {"DBClusterIdentifier": "quick"}
    rds.create_db_cluster(**named, **ENGINE, WithExpressConfiguration=True)
    quick = available(rds, "quick")
    token = rds.generate_db_auth_token(quick["Endpoint"], quick["Port"], "postgres")
    assert user_of(token) == "pam:postgres"
    rds.modify_db_cluster(
        **named,
        EnableVPCNetworking=True,
        EnableInternetAccessGateway=False,
        MasterUserAuthenticationType="password",
        MasterUserPassword="correct-horse",
    )
    assert user_of("correct-horse") == "md5:postgres"
    rds.modify_db_cluster(**named, MasterUserAuthenticationType="iam-db-auth")
    assert user_of(token) == "pam:postgres"
    with pytest.raises(psycopg.OperationalError, match="PAM authentication failed"):
        user_of("correct-horse")
    deleted(rds, "quick")


@pytest.mark.long
def test_what_the_boreal_command_creates_can_be_managed(cluster, rds):
    cluster.boreal("snapshot", "monday")
    cluster.boreal("clone", "dev")
    dev = available(rds, "dev")
    assert [each["DBInstanceIdentifier"] for each in dev["DBClusterMembers"]] == ["dev-db-1"]
    where = {"host": dev["Endpoint"], "port": dev["Port"]}
    psycopg.connect(cluster.dsn, **where).close()
    tags = [{"Key": "team", "Value": "blue"}]
    rds.add_tags_to_resource(ResourceName=dev["DBClusterArn"], Tags=tags)
    assert described(rds, "dev")["TagList"] == tags
    with pytest.raises(rds.exceptions.DBClusterAlreadyExistsFault):
        rds.restore_db_cluster_from_snapshot(
            DBClusterIdentifier="dev", SnapshotIdentifier="monday", **ENGINE
        )
    rds.stop_db_cluster(DBClusterIdentifier="dev")
    until(lambda: described(rds, "dev")["Status"] == "stopped", "the stop")
    assert rds.start_db_cluster(DBClusterIdentifier="dev")["DBCluster"]["Status"] == "starting"
    available(rds, "dev")
    deleted(rds, "dev", FinalDBSnapshotIdentifier="last")
    until(lambda: snapshots(rds) == {"last": "available", "monday": "available"}, "the snapshots")

    rds.restore_db_cluster_from_snapshot(
        DBClusterIdentifier="again", SnapshotIdentifier="monday", **ENGINE
    )
    cluster.boreal("drop", "again", "--yes")
    assert "again" not in names(rds)
    for name in ("last", "monday"):
        rds.delete_db_cluster_snapshot(DBClusterSnapshotIdentifier=name)
    until(lambda: not snapshots(rds), "the snapshots to be gone")
    assert "monday" not in cluster.boreal("clusters")


@pytest.mark.long
def test_a_missed_rotation_is_made_up_for(cluster, secrets, app, dsn, ask):
    old_login = dsn()
    name = secrets.describe_secret(SecretId=app["MasterUserSecret"]["SecretArn"])["Name"]
    cluster.boreal("kill", "aws")
    with closing(Records(cluster.directory / "aws" / "records.sqlite")) as records:
        records.put(replace(records.get(Secret, name), rotated_at=1.0, scheduled_at=1.0))
    cluster.boreal("aws-env")
    until(lambda: dsn() != old_login, "the rotation")
    ask("select")


@pytest.mark.expects("restart", "failover")
@pytest.mark.long
def test_under_load_each_state_has_exactly_its_commits(account, rds, dsn, ask):
    def rows(**where):
        return set(ask("select client, number from lab_ledger", **where))

    def restored(how):
        account.aws(
            "rds restore-db-cluster-to-point-in-time --db-cluster-identifier of-then "
            f"--source-db-cluster-identifier prod-app {how}"
        )
        add_instance(rds, "of-then")
        found = rows(of=available(rds, "of-then"))
        deleted(rds, "of-then")
        return found

    with LedgerRun(dsn(), rate=500, timeout_s=1) as client:
        client.progress(50)
        account.aws("rds failover-db-cluster --db-cluster-identifier prod-app")
        available(rds, "prod-app")
        client.progress(50)
        before_s = time.monotonic()
        ((mark,),) = ask("select clock_timestamp()")
        after_s = time.monotonic() + 0.002
        client.progress(50)
        found = restored(f"--restore-to-time {iso(mark)}")
        by_then, later = client.rows(acked_before_s=before_s), client.rows(sent_after_s=after_s)
        assert by_then <= found
        assert later
        assert not later & found
        by_now = client.rows()
        cloned = restored("--restore-type copy-on-write --use-latest-restorable-time")
        assert by_now <= cloned < rows()
        left_s = time.monotonic()
        account.aws(
            f"rds backtrack-db-cluster --db-cluster-identifier prod-app --backtrack-to {iso(mark)}"
        )
        available(rds, "prod-app")
        arrived_s = time.monotonic()
        client.progress(50)
    undone = client.rows(sent_after_s=after_s) & client.rows(acked_before_s=left_s)
    assert by_then | client.rows(sent_after_s=arrived_s) <= rows()
    assert undone
    assert not undone & rows()


@pytest.mark.long
def test_the_password_works_after_a_backtrack_and_a_restart(cluster, rds, secrets, app, ask):
    ((before,),) = ask("select now()")
    secrets.rotate_secret(SecretId=app["MasterUserSecret"]["SecretArn"])
    cluster.boreal("backtrack", "--cluster", "prod-app", "--to", before.isoformat())
    ask("select")
    cluster.boreal("down")
    cluster.boreal("up")
    again = available(rds, "prod-app")
    ask("select", of=again)
    rds.restore_db_cluster_to_point_in_time(
        DBClusterIdentifier="oldest",
        SourceDBClusterIdentifier="prod-app",
        RestoreToTime=again["EarliestRestorableTime"],
    )
    add_instance(rds, "oldest")
    oldest = available(rds, "oldest")
    rds.modify_db_cluster(DBClusterIdentifier="oldest", MasterUserPassword="correct-horse")
    ask("select", of=oldest, password="correct-horse")
    deleted(rds, "oldest")


def test_the_other_services_refuse_what_aws_refuses(secrets):
    with pytest.raises(ClientError, match=r"ValidationException.*--no-like-aurora"):
        secrets.create_secret(Name="shop:login", SecretString="x")
