"""Goal: AWS's tools do with a cluster in containers what they do with a local one, except for what
takes containers: that is refused, and the refusal says who can do it.

Method: a real cluster, of which the service is told only what it would be told in a container; and
AWS's own command line and SDK.
"""

from __future__ import annotations

import asyncio
import json
import os
import subprocess
import sys
from collections.abc import Callable, Iterator
from dataclasses import replace
from datetime import datetime
from pathlib import Path
from typing import Any

import psycopg
import pytest
from botocore import xform_name
from botocore.exceptions import ClientError, EndpointConnectionError
from botocore.session import Session
from psycopg import sql

from aws_api.outside import Doors, Outside
from aws_api.rds.adoption import adopt
from aws_api.records import Secret
from aws_api.secrets import store
from aws_api.secrets.service import SecretsManager
from boreal.loopback import Hosts
from boreal.names import HOST, MASTER_USER
from boreal.rpc.identity import Identity
from tests.aws_api.desks import desk
from tests.cluster.local import BOREAL, LocalCluster, until
from tests.support.aws_account import Account
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S

READERS = 1
ARN = "arn:aws:rds:us-west-2:111122223333:cluster:main"


@pytest.fixture(scope="module")
def account(cluster: LocalCluster, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Account]:
    """The service as it is started in a container."""
    directory = tmp_path_factory.mktemp("aws")
    config = cluster.config
    port, metrics_port = free_ports(2)
    subprocess.run(
        [
            *(BOREAL, "aws-keys", directory, f"--url=https://localhost:{port}"),
            f"--authority={config.tls_dir / 'ca.crt'}",
        ],
        check=True,
        timeout=TIMEOUT_S,
    )
    settings = {
        "DATA_DIR": directory,
        "PORT": port,
        "METRICS_PORT": metrics_port,
        "ACCESS_KEYS": directory / "access-keys.json",
        "CONTROL": config.control_address,
        "TLS_DIR": config.command_tls_dir,
        "WRITER": f"{HOST}:{config.postgres_port}",
        "READERS": Hosts().reader,
        "ENDPOINT": f"localhost:{config.postgres_port}",
        "PASSWORD_FILE": config.password_file,
        "ENGINE_DIR": config.engine_dir,
    }
    told = {f"BOREAL_{name}": str(value) for name, value in settings.items()}
    service = subprocess.Popen([sys.executable, "-P", "-m", "aws_api"], env={**os.environ, **told})
    try:
        account = Account((directory / "aws.env").read_text())

        def knows() -> bool:
            assert service.poll() is None
            return bool(_members(account.client("rds")))

        until(knows, TIMEOUT_S, "the service to know the cluster")
        yield account
    finally:
        service.terminate()
        assert service.wait(TIMEOUT_S) == 0


@pytest.fixture(scope="module")
def rds(account: Account) -> Any:
    return account.client("rds")


def _members(rds: Any) -> dict[str, bool]:
    """Whether each instance is the writer; none while nobody answers."""
    try:
        (found,) = rds.describe_db_clusters()["DBClusters"]
    except EndpointConnectionError:
        return {}
    return {
        each["DBInstanceIdentifier"]: each["IsClusterWriter"] for each in found["DBClusterMembers"]
    }


def _available(rds: Any) -> Any:
    def settled() -> Any:
        (found,) = rds.describe_db_clusters(DBClusterIdentifier="main")["DBClusters"]
        states = {each["DBInstanceStatus"] for each in rds.describe_db_instances()["DBInstances"]}
        return found if {found["Status"], *states} == {"available"} else None

    return until(settled, TIMEOUT_S, "main to be available")


def test_it_tells_what_is_there(account: Account, rds: Any, cluster: LocalCluster) -> None:
    found = _available(rds)
    assert _members(rds) == {
        f"main-{name}": name == cluster.writer_name() for name in cluster.instances
    }
    endpoints = (found["Endpoint"], found["ReaderEndpoint"], found["Port"])
    assert endpoints == (HOST, Hosts().reader, cluster.config.postgres_port)
    assert "Endpoint" not in rds.describe_db_instances()["DBInstances"][0]
    assert account.aws("rds describe-events --duration 1440")["Events"]


def test_the_data_api_has_the_real_password(account: Account, rds: Any) -> None:
    answer = account.client("rds-data").execute_statement(
        resourceArn=ARN,
        secretArn=_available(rds)["MasterUserSecret"]["SecretArn"],
        sql="select current_user::text, pg_is_in_recovery()",
    )
    assert answer["records"] == [[{"stringValue": MASTER_USER}, {"booleanValue": False}]]


def test_the_writers_role_moves(account: Account, rds: Any) -> None:
    before = _members(rds)
    _available(rds)
    account.aws("rds failover-db-cluster --db-cluster-identifier main")
    _available(rds)
    assert _members(rds) == {name: not writes for name, writes in before.items()}


def test_states_are_kept_and_come_back(rds: Any, cluster: LocalCluster) -> None:
    rds.modify_db_cluster(DBClusterIdentifier="main", BacktrackWindow=3600)
    _available(rds)
    cluster.query("create table undone as select 1 as n")
    ((there,),) = cluster.query("select clock_timestamp()")
    assert isinstance(there, datetime)
    rds.create_db_cluster_snapshot(DBClusterIdentifier="main", DBClusterSnapshotIdentifier="kept")

    def snapshots() -> dict[str, str]:
        found = rds.describe_db_cluster_snapshots()["DBClusterSnapshots"]
        return {each["DBClusterSnapshotIdentifier"]: each["Status"] for each in found}

    until(lambda: snapshots() == {"kept": "available"}, TIMEOUT_S, "the snapshot")
    assert "snapshot-kept" in cluster.boreal("clusters")
    cluster.query("drop table undone")
    rds.backtrack_db_cluster(DBClusterIdentifier="main", BacktrackTo=there)
    _available(rds)
    assert cluster.query("select n from undone") == [(1,)]
    rds.delete_db_cluster_snapshot(DBClusterSnapshotIdentifier="kept")
    until(lambda: not snapshots(), TIMEOUT_S, "the snapshot to be gone")
    assert "snapshot-kept" not in cluster.boreal("clusters")


def test_a_parameter_group_sets_what_postgresql_has(rds: Any, cluster: LocalCluster) -> None:
    group = {"DBClusterParameterGroupName": "tuned"}
    rds.create_db_cluster_parameter_group(
        **group, DBParameterGroupFamily="aurora-postgresql16", Description="more memory"
    )
    change = {"ParameterName": "work_mem", "ParameterValue": "12345", "ApplyMethod": "immediate"}
    rds.modify_db_cluster_parameter_group(**group, Parameters=[change])
    rds.modify_db_cluster(DBClusterIdentifier="main", **group)

    def shown() -> bool:
        return cluster.query("select setting from pg_settings where name = 'work_mem'") == [
            ("12345",)
        ]

    until(shown, TIMEOUT_S, "the setting to be in force")
    rds.reset_db_cluster_parameter_group(**group, ResetAllParameters=True)
    until(lambda: not shown(), TIMEOUT_S, "it to be as before")


@pytest.fixture
def rotated(cluster: LocalCluster) -> Iterator[Callable[[str], None]]:
    """Takes the new password, and gives the cluster its own one back in the end."""
    known: list[str] = []
    yield known.append
    role, own = sql.Identifier(MASTER_USER), sql.Literal(cluster.config.master_password)
    with psycopg.connect(cluster.dsn, password=known[-1], autocommit=True) as session:
        session.execute(sql.SQL("alter role {} password {}").format(role, own))


def test_rotation_changes_the_real_password(
    account: Account, rds: Any, cluster: LocalCluster, rotated: Callable[[str], None]
) -> None:
    vault, secret = account.client("secretsmanager"), _available(rds)["MasterUserSecret"]
    for _ in range(2):
        vault.rotate_secret(SecretId=secret["SecretArn"])
        found = vault.get_secret_value(SecretId=secret["SecretArn"])
        rotated(json.loads(found["SecretString"])["password"])
    with pytest.raises(psycopg.OperationalError, match="password"):
        psycopg.connect(cluster.dsn)
    with pytest.raises(ClientError, match="rotate-secret"):
        rds.modify_db_cluster(
            DBClusterIdentifier="main",
            ManageMasterUserPassword=False,
            MasterUserPassword="correct-horse",
        )
    again = vault.get_secret_value(SecretId=secret["SecretArn"])
    assert again["SecretString"] == found["SecretString"]


def test_an_interrupted_rotation_is_completed(
    cluster: LocalCluster, tmp_path: Path, rotated: Callable[[str], None]
) -> None:
    """PostgreSQL has the new password, and the secret still has the old one."""
    config = cluster.config
    doors = Doors(
        control=config.control_address,
        writer=HOST,
        readers=Hosts().reader,
        port=config.postgres_port,
        endpoint=(HOST, config.postgres_port),
    )
    identity = Identity.load(config.command_tls_dir)
    fleet = Outside(doors, identity, config.master_password, config.engine_dir)
    made = replace(desk(tmp_path, lambda: 1.0), fleet=fleet)
    adopt(made)
    (secret,) = made.records.every(Secret)
    value = json.dumps({"username": MASTER_USER, "password": "the-next-one"})
    made.records.put(store.with_value(secret, value, 1.0, token="next", stages=(store.PENDING,)))
    with cluster.connect() as session:
        session.execute(f"alter role {MASTER_USER} password 'the-next-one'".encode())
    rotated("the-next-one")
    service = SecretsManager(made)
    answer = asyncio.run(service("RotateSecret", {"SecretId": secret.name}, None))
    assert answer["VersionId"] == "next"
    assert store.credentials(made.records, secret.name)["password"] == "the-next-one"
    made.records.close()


@pytest.mark.parametrize("operation", sorted(Outside.refusals))
def test_what_takes_containers_is_refused_with_a_remedy(rds: Any, operation: str) -> None:
    model = Session().get_service_model("rds").operation_model(operation)
    known = {
        "DBClusterIdentifier": "main",
        "DBInstanceIdentifier": "main-db-1",
        "Engine": "aurora-postgresql",
    }
    required = {name: known.get(name, "other") for name in model.input_shape.required_members}
    call = getattr(rds, xform_name(operation))
    with pytest.raises(ClientError, match="runs in containers") as refused:
        call(**required)
    code = Outside.refusals[operation].code
    assert code in {shape.name for shape in model.error_shapes}
    assert isinstance(refused.value, getattr(rds.exceptions, code))
