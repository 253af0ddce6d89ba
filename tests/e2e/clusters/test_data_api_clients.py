"""Goal: drizzle-orm and kysely-data-api run migrations and parameterised queries on the Data API.

Method: the libraries, installed from npm, run the programs in data_api_clients/ against a real
cluster, with and without --like-aurora. The programs assert what they read.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.local import LocalCluster, local_cluster
from tests.support.aws_account import Account
from tests.support.npm import installed, run

pytestmark = pytest.mark.long

ARN = "arn:aws:rds:us-west-2:111122223333:cluster:main"


@pytest.fixture(scope="module")
def programs(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return installed(Path(__file__).with_name("data_api_clients"), tmp_path_factory.mktemp("npm"))


@pytest.fixture(scope="module", params=["--no-like-aurora", "--like-aurora"])
def cluster(request) -> Iterator[LocalCluster]:
    with local_cluster(request.param) as running:
        yield running


@pytest.fixture(scope="module")
def secret(cluster: LocalCluster) -> Iterator[str]:
    account = Account(cluster.boreal("aws-env"))
    account.client("rds").enable_http_endpoint(ResourceArn=ARN)
    secrets = account.client("secretsmanager")
    value = json.dumps({"username": "boreal", "password": cluster.config.fleet.master_password})
    yield secrets.create_secret(Name="clients", SecretString=value)["ARN"]
    secrets.delete_secret(SecretId="clients", ForceDeleteWithoutRecovery=True)


@pytest.mark.parametrize("library", ["drizzle", "kysely"])
def test_migrations_and_queries(
    cluster: LocalCluster, programs: Path, secret: str, library: str
) -> None:
    variables = Account(cluster.boreal("aws-env")).variables
    mode = "strict" if cluster.entry().state.like_aurora else "lenient"
    cluster.query(f"create database {library}")
    try:
        run(["node", f"{library}.mjs", ARN, secret, library, mode], programs, variables)
    finally:
        cluster.query(f"drop database {library} with (force)")
