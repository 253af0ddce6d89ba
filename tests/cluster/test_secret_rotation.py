"""Goal: a rotation that became due while the service was stopped changes the real password.

Method: a real cluster and service; the secret's record is backdated while the service is dead.
"""

from __future__ import annotations

import json
from contextlib import closing
from dataclasses import replace

import psycopg
import pytest

from aws_api.records import Records, Secret
from tests.cluster.local import LocalCluster, until
from tests.cluster.test_aws import available, deleted
from tests.support.aws_account import Account
from tests.support.waiting import TIMEOUT_S


@pytest.mark.long
def test_a_missed_rotation_happens_after_a_restart(cluster: LocalCluster) -> None:
    account = Account(cluster.boreal("aws-env"))
    rds, secrets = account.client("rds"), account.client("secretsmanager")
    app = {"DBClusterIdentifier": "rotating", "Engine": "aurora-postgresql"}
    rds.create_db_cluster(**app, MasterUsername="dbadmin", ManageMasterUserPassword=True)
    rds.create_db_instance(**app, DBInstanceIdentifier="one", DBInstanceClass="db.t4g.medium")
    found = available(rds, "rotating")
    arn = found["MasterUserSecret"]["SecretArn"]

    def password() -> str:
        return str(json.loads(secrets.get_secret_value(SecretId=arn)["SecretString"])["password"])

    first = password()
    rules = {"ScheduleExpression": "rate(4 hours)"}
    name = secrets.rotate_secret(SecretId=arn, RotationRules=rules, RotateImmediately=False)["Name"]
    assert password() == first

    cluster.boreal("kill", "aws")
    with closing(Records(cluster.directory / "aws" / "records.sqlite")) as records:
        secret = records.get(Secret, name)
        assert secret
        records.put(replace(secret, rotated_at=1.0, scheduled_at=1.0))
    secrets = Account(cluster.boreal("aws-env")).client("secretsmanager")
    until(lambda: password() != first or None, TIMEOUT_S, "the rotation")
    where = {"host": found["Endpoint"], "port": found["Port"], "dbname": "postgres"}
    psycopg.connect(**where, user="dbadmin", password=password()).close()
    deleted(rds, "rotating")
