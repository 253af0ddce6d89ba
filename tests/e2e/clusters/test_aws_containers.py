"""Goal: the service works with only what it is given in a container, and keeps the master password.

Method: a real fleet, and the service started with the environment of the compose file.
"""

from __future__ import annotations

import json
import os
import subprocess
import sys
from contextlib import closing

import psycopg
import pytest
from botocore.exceptions import ClientError, EndpointConnectionError
from psycopg import sql

from aws_api.records import Records
from aws_api.secrets import store
from boreal.names import MASTER_USER
from tests.e2e.local import local_cluster
from tests.e2e.rds import available, described
from tests.support.aws_account import Account
from tests.support.command import BOREAL
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, until


@pytest.fixture(scope="module")
def cluster():
    """Not the shared one, whose own AWS API would find the archive's copy taken by this one."""
    with local_cluster("--postgres=bundled") as running:
        yield running


@pytest.fixture(scope="module")
def directory(tmp_path_factory):
    return tmp_path_factory.mktemp("aws")


@pytest.fixture(scope="module")
def account(cluster, directory):
    config = cluster.config
    port, metrics_port = free_ports(2)
    subprocess.run(
        [
            *(BOREAL, "aws-keys", directory, f"--url=https://localhost:{port}"),
            f"--authority={config.fleet.tls_dir / 'ca.crt'}",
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
        "TLS_DIR": config.fleet.command_tls_dir,
        "WRITER": "writer.example:5432",
        "READERS": "readers.example",
        "ENDPOINT": f"localhost:{config.postgres_port}",
        "PASSWORD_FILE": config.password_file,
        "ENGINE_DIR": config.fleet.engine_dir,
    }
    variables = {f"BOREAL_{name}": str(value) for name, value in settings.items()}
    service = subprocess.Popen(
        [sys.executable, "-P", "-m", "aws_api"], env={**os.environ, **variables}
    )
    try:
        account = Account((directory / "aws.env").read_text())

        rds = account.client("rds")

        def answers():
            assert service.poll() is None
            try:
                return described(rds, "main")
            except EndpointConnectionError:
                return None

        until(answers, "the service")
        yield account
    finally:
        service.terminate()
        assert service.wait(TIMEOUT_S) == 0


@pytest.fixture(scope="module")
def main(account):
    return available(account.client("rds"), "main")


def test_clients_get_the_given_addresses_and_the_data_api_its_own(account, main):
    addresses = (main["Endpoint"], main["ReaderEndpoint"], main["Port"])
    assert addresses == ("writer.example", "readers.example", 5432)
    assert account.client("rds").describe_events(Duration=1440)["Events"]
    answer = account.client("rds-data").execute_statement(
        resourceArn=main["DBClusterArn"],
        secretArn=main["MasterUserSecret"]["SecretArn"],
        sql="select current_user::text, pg_is_in_recovery()",
    )
    assert answer["records"] == [[{"stringValue": MASTER_USER}, {"booleanValue": False}]]


def test_rotation_changes_the_real_password_even_if_interrupted(cluster, directory, account, main):
    secrets, arn = account.client("secretsmanager"), main["MasterUserSecret"]["SecretArn"]

    def password():
        return json.loads(secrets.get_secret_value(SecretId=arn)["SecretString"])["password"]

    def alter_role(new):
        with psycopg.connect(cluster.dsn, password=password(), autocommit=True) as session:
            role = sql.Identifier(MASTER_USER)
            session.execute(sql.SQL("alter role {} password {}").format(role, new))

    assert not secrets.describe_secret(SecretId=arn)["RotationEnabled"]
    try:
        secrets.rotate_secret(SecretId=arn)
        with pytest.raises(psycopg.OperationalError, match="password"):
            psycopg.connect(cluster.dsn)
        with pytest.raises(ClientError, match="rotate-secret"):
            account.client("rds").modify_db_cluster(
                DBClusterIdentifier="main",
                ManageMasterUserPassword=False,
                MasterUserPassword="correct-horse",
            )
        # As after a crash: PostgreSQL has the next password, and the secret has it as pending.
        value = json.dumps({"username": MASTER_USER, "password": "the-next-one"})
        with closing(Records(directory / "aws" / "records.sqlite")) as records:
            secret = store.find(records, arn)
            records.put(store.with_value(secret, value, 1.0, stages=(store.PENDING,)))
        alter_role("the-next-one")
        secrets.rotate_secret(SecretId=arn)
        assert password() == "the-next-one"
    finally:
        alter_role(cluster.config.fleet.master_password)
