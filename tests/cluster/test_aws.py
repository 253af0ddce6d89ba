"""Goal: what people type at Aurora does the same here, and what an answer says is true.

Method: AWS's own command line and SDK against a real cluster; PostgreSQL is asked whether it is so.
"""

from __future__ import annotations

import json
import re
import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

import psutil
import psycopg
import pytest
from botocore.exceptions import ClientError
from psycopg.conninfo import make_conninfo

from aws_api.local import Local
from bench.ledger import SCHEMA, Ack, LedgerClient
from boreal.instance_size import Size
from boreal.local.processes import LocalProcesses
from tests.cluster.local import LocalCluster, until
from tests.support.aws_account import Account
from tests.support.waiting import TIMEOUT_S

CREATE = (
    "rds create-db-cluster --db-cluster-identifier prod-app --engine aurora-postgresql "
    "--engine-version 16.3 --serverless-v2-scaling-configuration MinCapacity=0.5,MaxCapacity=16 "
    "--master-username dbadmin --manage-master-user-password --vpc-security-group-ids sg-0abc123 "
    "--db-subnet-group-name prod-private --storage-encrypted --kms-key-id alias/aurora "
    "--backup-retention-period 14 --deletion-protection"
)
INSTANCE = (
    "rds create-db-instance --db-instance-identifier prod-app-{role} --db-cluster-identifier "
    "prod-app --db-instance-class db.serverless --engine aurora-postgresql"
)
ARN = "arn:aws:rds:us-west-2:111122223333:cluster:prod-app"


@pytest.fixture(scope="module")
def account(cluster: LocalCluster) -> Account:
    return Account(cluster.boreal("aws-env"))


@pytest.fixture(scope="module")
def rds(account: Account) -> Any:
    return account.client("rds")


def described(rds: Any, name: str) -> Any:
    (found,) = rds.describe_db_clusters(DBClusterIdentifier=name)["DBClusters"]
    return found


def available(rds: Any, name: str) -> Any:
    """The cluster and its instances once nothing is under way there."""

    def settled() -> Any:
        found = described(rds, name)
        instances = rds.describe_db_instances(
            Filters=[{"Name": "db-cluster-id", "Values": [name]}]
        )["DBInstances"]
        states = {found["Status"], *(each["DBInstanceStatus"] for each in instances)}
        assert "failed" not in states
        return found if states == {"available"} else None

    return until(settled, TIMEOUT_S, f"{name} to be available")


def deleted(rds: Any, name: str) -> None:
    """Delete it with its instances, and wait until it is gone."""
    for each in described(rds, name)["DBClusterMembers"]:
        rds.delete_db_instance(DBInstanceIdentifier=each["DBInstanceIdentifier"])
    rds.delete_db_cluster(DBClusterIdentifier=name, SkipFinalSnapshot=True)
    until(lambda: name not in names(rds), TIMEOUT_S, f"{name} to be gone")


def names(rds: Any) -> list[str]:
    return [each["DBClusterIdentifier"] for each in rds.describe_db_clusters()["DBClusters"]]


@pytest.fixture(scope="module")
def app(account: Account, rds: Any) -> Iterator[Any]:
    """The cluster of Aurora's own examples, made by their commands."""
    account.aws(CREATE)
    for role in ("writer", "reader"):
        account.aws(INSTANCE.format(role=role))
    available(rds, "prod-app")  # AWS's own waiters look twice a minute
    account.aws("rds wait db-instance-available --db-instance-identifier prod-app-reader")
    yield available(rds, "prod-app")
    rds.modify_db_cluster(DBClusterIdentifier="prod-app", DeletionProtection=False)
    available(rds, "prod-app")
    deleted(rds, "prod-app")


@pytest.fixture(scope="module")
def password(account: Account, app: Any) -> str:
    """The master user's, from where AWS keeps it."""
    secret = account.client("secretsmanager").get_secret_value(
        SecretId=app["MasterUserSecret"]["SecretArn"]
    )
    content = json.loads(secret["SecretString"])
    assert content["username"] == "dbadmin"
    return str(content["password"])


@pytest.fixture(scope="module")
def ask(app: Any, password: str) -> Callable[..., list[tuple[Any, ...]]]:
    """Run a statement as the master user."""

    def run(statement: str, host: str = app["Endpoint"], port: int = app["Port"]) -> Any:
        with psycopg.connect(
            host=host,
            port=port,
            user="dbadmin",
            password=password,
            dbname="postgres",
            sslmode="require",
            autocommit=True,
        ) as session:
            found = session.execute(statement.encode())
            return found.fetchall() if found.description else []

    return run


def test_its_claims_are_true(app: Any, ask: Callable[..., list[tuple[Any, ...]]]) -> None:
    as_set = {
        "EngineVersion": "16.3",
        "BackupRetentionPeriod": 14,
        "DeletionProtection": True,
        "DBSubnetGroup": "prod-private",
        "VpcSecurityGroups": [{"VpcSecurityGroupId": "sg-0abc123", "Status": "active"}],
        "ServerlessV2ScalingConfiguration": {"MinCapacity": 0.5, "MaxCapacity": 16.0},
    }
    assert {name: app[name] for name in as_set} == as_set  # or Terraform would set it anew
    assert ask("select pg_is_in_recovery(), current_user") == [(False, "dbadmin")]
    assert ask("select pg_is_in_recovery()", app["ReaderEndpoint"]) == [(True,)]
    assert ask("select pg_has_role('rds_superuser', 'member')") == [(True,)]
    ask("create extension if not exists pg_stat_statements")


def test_a_cluster_without_a_minimum_pauses_until_somebody_connects(
    cluster: LocalCluster, rds: Any, app: Any, ask: Callable[..., list[tuple[Any, ...]]]
) -> None:
    home = Local(cluster.directory)
    processes = LocalProcesses(home.place("prod-app").data_dir)

    def scale(**bounds: float) -> int:
        """How long it is to be unused."""
        rds.modify_db_cluster(
            DBClusterIdentifier="prod-app", ServerlessV2ScalingConfiguration=bounds
        )
        available(rds, "prod-app")
        return home.place("prod-app").pause_after_s

    assert scale(MinCapacity=0, MaxCapacity=4, SecondsUntilAutoPause=600) == 600
    assert scale(MaxCapacity=8) == 600  # what is left out stays
    home.rest_after("prod-app", 1)  # AWS's least is five minutes
    rests = lambda: not any(processes.status(name).alive for name in ("db-1", "db-2"))  # noqa: E731
    until(rests, TIMEOUT_S, "the instances to pause")
    members = described(rds, "prod-app")["DBClusterMembers"]
    assert [each["IsClusterWriter"] for each in members].count(True) == 1
    assert described(rds, "prod-app")["Status"] == "available"
    assert ask("select pg_is_in_recovery()") == [(False,)]
    assert scale(MinCapacity=0.5, MaxCapacity=16) == 0
    with pytest.raises(ClientError, match="run always"):
        rds.modify_db_cluster(
            DBClusterIdentifier="main",
            ServerlessV2ScalingConfiguration={"MinCapacity": 0, "MaxCapacity": 4},
        )


def test_the_greatest_capacity_bounds_processor_time_and_memory(
    cluster: LocalCluster, rds: Any, app: Any, ask: Callable[..., Any], password: str
) -> None:
    def scale(units: int, size: Size) -> None:
        rds.modify_db_cluster(
            DBClusterIdentifier="prod-app", ServerlessV2ScalingConfiguration={"MaxCapacity": units}
        )
        await_size(size)

    def await_size(size: Size) -> None:
        def minded() -> bool:
            return re.findall(r"Size\(.*\)", log.read_text())[-1:] == [str(size)]

        until(minded, TIMEOUT_S, f"the writer to have {size}")

    home = Local(cluster.directory)
    ((writer,),) = ask("show cluster_name")
    log = home.log_of("prod-app", writer)
    scale(1, Size(cpus=0.25, memory_mib=2048))
    where = {"host": app["Endpoint"], "port": app["Port"], "user": "dbadmin", "dbname": "postgres"}
    with psycopg.connect(**where, password=password, autocommit=True) as session:
        backend = psutil.Process(session.info.backend_pid)
        session.execute("set statement_timeout = '2s'")
        began, used_s = time.monotonic(), sum(backend.cpu_times()[:2])
        with pytest.raises(psycopg.errors.QueryCanceled):
            session.execute("do $$ begin loop end loop; end $$")
        # A busy machine only makes it less.
        assert sum(backend.cpu_times()[:2]) - used_s < 0.35 * (time.monotonic() - began)
    small = Size(cpus=2.0, memory_mib=256)  # AWS's least would take gigabytes to exceed
    home.resize("prod-app", writer, small)
    await_size(small)
    with pytest.raises(psycopg.errors.AdminShutdown):
        ask("do $$ declare t text = repeat(md5(''), 7000000); begin perform pg_sleep(60); end $$")
    assert ask("show cluster_name") == [(writer,)]
    scale(16, Size(cpus=4.0, memory_mib=32_768))


def test_another_class_is_another_size(rds: Any, app: Any, ask: Callable[..., Any]) -> None:
    members = available(rds, "prod-app")["DBClusterMembers"]
    (reader,) = [each["DBInstanceIdentifier"] for each in members if not each["IsClusterWriter"]]
    with pytest.raises(ClientError, match="Invalid DB Instance class"):
        rds.modify_db_instance(DBInstanceIdentifier=reader, DBInstanceClass="db.r6g.huge")
    rds.modify_db_instance(DBInstanceIdentifier=reader, DBInstanceClass="db.t4g.medium")
    available(rds, "prod-app")
    within = "select pg_size_bytes(current_setting('shared_buffers')) <= pg_size_bytes('1GB')"
    assert ask(within, app["ReaderEndpoint"]) == [(True,)]


def test_a_custom_endpoint_leads_to_its_members(
    account: Account, rds: Any, app: Any, ask: Callable[..., Any]
) -> None:
    name = {"DBClusterEndpointIdentifier": "reports"}

    def reached(question: str = "show cluster_name", **change: Any) -> set[Any]:
        rds.modify_db_cluster_endpoint(**name, **change)
        return {ask(question, address)[0][0] for _ in range(4)}

    account.aws(
        "rds create-db-cluster-endpoint --db-cluster-identifier prod-app "
        "--db-cluster-endpoint-identifier reports --endpoint-type any"
    )
    (address,) = described(rds, "prod-app")["CustomEndpoints"]
    until(lambda: reached() == {"db-1", "db-2"}, TIMEOUT_S, "both instances in turn")
    assert reached("select pg_is_in_recovery()", EndpointType="READER") == {True}
    assert reached(EndpointType="ANY", StaticMembers=["prod-app-writer"]) == {"db-1"}
    assert reached(ExcludedMembers=["prod-app-writer"]) == {"db-2"}
    (shown,) = rds.describe_db_cluster_endpoints(**name)["DBClusterEndpoints"]
    assert (shown["StaticMembers"], shown["ExcludedMembers"]) == ([], ["prod-app-writer"])
    with pytest.raises(ClientError, match="no instance of DB cluster prod-app"):
        reached(
            StaticMembers=[described(rds, "main")["DBClusterMembers"][0]["DBInstanceIdentifier"]]
        )
    rds.delete_db_cluster_endpoint(**name)
    with pytest.raises(psycopg.OperationalError, match="no instance of this endpoint"):
        ask("select", address)


def test_the_data_api_as_people_write_it(
    account: Account, app: Any, ask: Callable[..., list[tuple[Any, ...]]]
) -> None:
    ask("create table orders (id int, total numeric, created_at timestamptz default now())")
    ask("insert into orders values (1, 12.50), (2, 7)")
    answer = account.client("rds-data").execute_statement(
        resourceArn=ARN,
        secretArn=app["MasterUserSecret"]["SecretArn"],
        database="postgres",
        sql="SELECT id, total FROM orders WHERE created_at > :since ORDER BY id",
        parameters=[{"name": "since", "value": {"stringValue": "2026-04-01"}}],
    )
    assert answer["records"] == [
        [{"longValue": 1}, {"stringValue": "12.50"}],
        [{"longValue": 2}, {"stringValue": "7"}],
    ]


def test_what_would_be_untrue_is_refused(
    account: Account, rds: Any, app: Any, cluster: LocalCluster
) -> None:
    for flag in ("--enable-performance-insights", "--domain d-1", "--iops 1000"):
        with pytest.raises(AssertionError, match="InvalidParameterCombination"):
            account.aws(CREATE.replace("prod-app", "other") + f" {flag}")
    with pytest.raises(ClientError, match="disable deletion protection"):
        rds.delete_db_cluster(DBClusterIdentifier="prod-app", SkipFinalSnapshot=True)
    assert names(rds) == ["main", "prod-app"]


def test_a_failover_fails_over(account: Account, rds: Any, app: Any) -> None:
    def writer() -> str:
        members = available(rds, "prod-app")["DBClusterMembers"]
        (found,) = [each for each in members if each["IsClusterWriter"]]
        return str(found["DBInstanceIdentifier"])

    before = writer()
    account.aws("rds failover-db-cluster --db-cluster-identifier prod-app")
    assert writer() != before


def test_earlier_states_come_back(
    account: Account, rds: Any, app: Any, ask: Callable[..., list[tuple[Any, ...]]]
) -> None:
    rds.modify_db_cluster(DBClusterIdentifier="prod-app", BacktrackWindow=3600)
    available(rds, "prod-app")
    ask("create table kept as select 1 as n")
    ((before,),) = ask("select now()")
    account.aws(
        "rds create-db-cluster-snapshot --db-cluster-identifier prod-app "
        "--db-cluster-snapshot-identifier daily"
    )
    account.aws("rds wait db-cluster-snapshot-available --db-cluster-snapshot-identifier daily")
    rds.copy_db_cluster_snapshot(
        SourceDBClusterSnapshotIdentifier="daily", TargetDBClusterSnapshotIdentifier="copied"
    )
    until(lambda: _snapshots(rds).get("copied") == "available", TIMEOUT_S, "the copy")
    rds.delete_db_cluster_snapshot(DBClusterSnapshotIdentifier="daily")
    until(lambda: "daily" not in _snapshots(rds), TIMEOUT_S, "its original to be gone")
    ask("drop table kept")
    account.aws(
        "rds restore-db-cluster-from-snapshot --db-cluster-identifier of-snapshot "
        "--snapshot-identifier copied --engine aurora-postgresql"
    )
    account.aws(
        "rds restore-db-cluster-to-point-in-time --db-cluster-identifier of-now "
        "--source-db-cluster-identifier prod-app --restore-type copy-on-write "
        "--use-latest-restorable-time"
    )
    account.aws(
        "rds restore-db-cluster-to-point-in-time --db-cluster-identifier of-then "
        f"--source-db-cluster-identifier prod-app --restore-to-time {_iso(before)}"
    )
    there = {"of-snapshot": [(True,)], "of-now": [(False,)], "of-then": [(True,)]}
    for name, has_it in there.items():
        rds.create_db_instance(
            DBInstanceIdentifier=f"{name}-1",
            DBClusterIdentifier=name,
            DBInstanceClass="db.r6g.large",
            Engine="aurora-postgresql",
        )
        restored = available(rds, name)
        found = ask("select to_regclass('kept') is not null", port=restored["Port"])
        assert found == has_it, name
        deleted(rds, name)
    account.aws(
        f"rds backtrack-db-cluster --db-cluster-identifier prod-app --backtrack-to {_iso(before)}"
    )
    available(rds, "prod-app")
    assert ask("select n from kept") == [(1,)]
    rds.delete_db_cluster_snapshot(DBClusterSnapshotIdentifier="copied")


def _snapshots(rds: Any) -> dict[str, str]:
    found = rds.describe_db_cluster_snapshots()["DBClusterSnapshots"]
    return {each["DBClusterSnapshotIdentifier"]: each["Status"] for each in found}


def _iso(moment: datetime) -> str:
    """The next millisecond, as the command line takes it."""
    later = (moment + timedelta(milliseconds=1)).astimezone(UTC)
    return later.isoformat(timespec="milliseconds").replace("+00:00", "Z")


@dataclass(frozen=True, slots=True, kw_only=True)
class Mark:
    """A moment between commits of a client that goes on."""

    at: datetime
    before_s: float
    after_s: float

    def parts(self, acks: Sequence[Ack]) -> tuple[set[int], set[int]]:
        """What was certainly committed by then, and what certainly was not asked for yet."""
        return (
            {ack.number for ack in acks if ack.acked_s < self.before_s},
            {ack.number for ack in acks if ack.sent_s > self.after_s},
        )


@pytest.mark.long
def test_under_load_each_state_has_exactly_its_commits(
    account: Account,
    rds: Any,
    app: Any,
    ask: Callable[..., list[tuple[Any, ...]]],
    password: str,
) -> None:
    def numbers(**where: Any) -> set[int]:
        return {int(number) for (number,) in ask("select number from ledger", **where)}

    def restored(how: str) -> set[int]:
        account.aws(
            "rds restore-db-cluster-to-point-in-time --db-cluster-identifier of-then "
            f"--source-db-cluster-identifier prod-app {how}"
        )
        rds.create_db_instance(
            DBInstanceIdentifier="of-then-1",
            DBClusterIdentifier="of-then",
            DBInstanceClass="db.r6g.large",
            Engine="aurora-postgresql",
        )
        found = numbers(port=available(rds, "of-then")["Port"])
        deleted(rds, "of-then")
        return found

    def progress(client: LedgerClient) -> None:
        count = len(client.acks)
        until(lambda: len(client.acks) > count + 50, TIMEOUT_S, "commits")

    ask(SCHEMA)
    rds.modify_db_cluster(DBClusterIdentifier="prod-app", BacktrackWindow=3600)
    available(rds, "prod-app")
    where = {"host": app["Endpoint"], "port": app["Port"], "user": "dbadmin"}
    dsn = make_conninfo(**where, password=password, dbname="postgres")
    with LedgerClient(dsn, 1, pause_s=0.002) as client:
        progress(client)
        account.aws("rds failover-db-cluster --db-cluster-identifier prod-app")
        available(rds, "prod-app")
        progress(client)
        before_s = time.monotonic()
        ((at,),) = ask("select clock_timestamp()")
        mark = Mark(at=at, before_s=before_s, after_s=time.monotonic() + 0.002)
        progress(client)
        found = restored(f"--restore-to-time {_iso(mark.at)}")
        by_then, later = mark.parts(client.acks)
        assert by_then <= found
        assert later
        assert not later & found
        by_now = {ack.number for ack in client.acks}
        cloned = restored("--restore-type copy-on-write --use-latest-restorable-time")
        assert by_now <= cloned < numbers()
        assert {ack.number for ack in client.acks} <= numbers()
        left_s = time.monotonic()
        account.aws(
            f"rds backtrack-db-cluster --db-cluster-identifier prod-app --backtrack-to "
            f"{_iso(mark.at)}"
        )
        available(rds, "prod-app")
        arrived_s = time.monotonic()
        progress(client)
    by_then, later = mark.parts(client.acks)
    undone = later & {ack.number for ack in client.acks if ack.acked_s < left_s}
    since = {ack.number for ack in client.acks if ack.sent_s > arrived_s}
    assert by_then | since <= numbers()
    assert undone
    assert not undone & numbers()


def test_rotation_changes_the_real_password(
    account: Account, app: Any, ask: Callable[..., list[tuple[Any, ...]]], password: str
) -> None:
    vault = account.client("secretsmanager")
    arn = app["MasterUserSecret"]["SecretArn"]
    where = {"host": app["Endpoint"], "port": app["Port"], "user": "dbadmin", "dbname": "postgres"}
    with psycopg.connect(**where, password=password) as session:
        vault.rotate_secret(SecretId=arn)
        assert session.execute("select 1").fetchall() == [(1,)]  # open sessions go on
    with pytest.raises(psycopg.OperationalError, match="password"):
        psycopg.connect(**where, password=password)
    new = json.loads(vault.get_secret_value(SecretId=arn)["SecretString"])["password"]
    psycopg.connect(**where, password=new).close()
    previous = vault.get_secret_value(SecretId=arn, VersionStage="AWSPREVIOUS")
    assert json.loads(previous["SecretString"])["password"] == password


def test_a_parameter_group_sets_what_postgresql_has(account: Account, rds: Any, app: Any) -> None:
    rds.create_db_cluster_parameter_group(
        DBClusterParameterGroupName="tuned",
        DBParameterGroupFamily="aurora-postgresql16",
        Description="more memory",
    )
    change = {"ParameterName": "work_mem", "ParameterValue": "12345", "ApplyMethod": "immediate"}
    rds.modify_db_cluster_parameter_group(DBClusterParameterGroupName="tuned", Parameters=[change])
    rds.modify_db_cluster(DBClusterIdentifier="prod-app", DBClusterParameterGroupName="tuned")
    data = account.client("rds-data")

    def shown() -> bool:
        found = data.execute_statement(
            resourceArn=ARN,
            secretArn=app["MasterUserSecret"]["SecretArn"],
            sql="select setting from pg_settings where name = 'work_mem'",
        )
        return bool(found["records"] == [[{"stringValue": "12345"}]])

    until(shown, TIMEOUT_S, "the setting to be in force")
    refused = {"ParameterName": "fsync", "ParameterValue": "off", "ApplyMethod": "immediate"}
    with pytest.raises(ClientError, match="fsync cannot be changed"):
        rds.modify_db_cluster_parameter_group(
            DBClusterParameterGroupName="tuned", Parameters=[refused]
        )


def test_terraform_finds_what_it_set(rds: Any) -> None:
    """What its provider sends for aws_rds_cluster and two aws_rds_cluster_instance, and compares
    afterwards: a difference is a plan that never comes to rest.
    """
    kept = {
        "BackupRetentionPeriod": 7,
        "CopyTagsToSnapshot": True,
        "DatabaseName": "orders",
        "DeletionProtection": False,
        "EngineMode": "provisioned",
        "EngineVersion": "16.6",
        "MasterUsername": "anna",
        "PreferredBackupWindow": "01:00-02:00",
        "PreferredMaintenanceWindow": "mon:03:00-mon:04:00",
        "AutoMinorVersionUpgrade": False,
        "EngineLifecycleSupport": "open-source-rds-extended-support-disabled",
    }
    tags = [{"Key": "team", "Value": "blue"}, {"Key": "stage", "Value": "test"}]
    name = "stack"
    rds.create_db_cluster(
        **kept,
        DBClusterIdentifier=name,
        Engine="aurora-postgresql",
        MasterUserPassword="correct-horse",
        Tags=tags,
    )
    of_instances = {
        "AutoMinorVersionUpgrade": False,
        "CopyTagsToSnapshot": False,
        "DBClusterIdentifier": name,
        "DBInstanceClass": "db.r6g.large",
        "Engine": "aurora-postgresql",
        "PromotionTier": 0,
        "PubliclyAccessible": False,
    }
    for n in (1, 2):
        rds.create_db_instance(DBInstanceIdentifier=f"{name}-{n}", **of_instances, Tags=tags[:1])
    found = available(rds, name)
    assert {key: found[key] for key in kept} == kept
    assert found["TagList"] == tags
    for n in (1, 2):
        (each,) = rds.describe_db_instances(DBInstanceIdentifier=f"{name}-{n}")["DBInstances"]
        assert {key: each[key] for key in of_instances} == of_instances
        assert each["TagList"] == tags[:1]
    rds.modify_db_cluster(DBClusterIdentifier=name, BackupRetentionPeriod=14, ApplyImmediately=True)
    arn = found["DBClusterArn"]
    rds.remove_tags_from_resource(ResourceName=arn, TagKeys=["stage"])
    rds.add_tags_to_resource(ResourceName=arn, Tags=[{"Key": "team", "Value": "green"}])
    found = available(rds, name)
    assert {key: found[key] for key in kept} == {**kept, "BackupRetentionPeriod": 14}
    assert found["TagList"] == [{"Key": "team", "Value": "green"}]
    deleted(rds, name)
    with pytest.raises(rds.exceptions.DBClusterNotFoundFault):
        described(rds, name)


def test_it_comes_back_with_the_cluster(cluster: LocalCluster, account: Account, rds: Any) -> None:
    cluster.boreal("kill", "aws")
    until(lambda: _answers(rds), TIMEOUT_S, "the service to answer again")
    assert "prod-app" in names(rds)


def _answers(rds: Any) -> bool:
    try:
        return bool(names(rds))
    except Exception:  # noqa: BLE001 - whatever the SDK makes of a server that is away
        return False
