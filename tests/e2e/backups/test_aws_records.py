"""Goal: an application's secret and role work after the loss of the AWS API's directory, and after
the loss of everything but the archive and its key.
"""

import json
import shutil
import zlib

import pytest

from boreal.operations.lifecycle import kill_all
from tests.e2e.backups.helpers import archive_directory, await_restorable
from tests.e2e.local import LocalCluster, fleet_directory, local_cluster
from tests.e2e.rds import described
from tests.e2e.roles import ask_control
from tests.support.aws_account import Account
from tests.support.incidents import expect
from tests.support.waiting import until

PASSWORD = "the-applications-password"


def policy(**statement):
    return json.dumps({"Version": "2012-10-17", "Statement": [{"Effect": "Allow", **statement}]})


def deploy(fleet):
    """Returns a function that runs the application on a fleet's cluster."""
    client = Account(fleet.boreal("aws-env")).client
    fleet.query(f"create role app login password '{PASSWORD}'")
    login = json.dumps({"username": "app", "password": PASSWORD})
    secret = client("secretsmanager").create_secret(Name="app", SecretString=login)["ARN"]
    iam = client("iam")
    user = iam.create_user(UserName="host")["User"]["Arn"]
    key = iam.create_access_key(UserName="host")["AccessKey"]
    trust = policy(Principal={"AWS": user}, Action="sts:AssumeRole")
    role = iam.create_role(RoleName="app", AssumeRolePolicyDocument=trust)["Role"]["Arn"]
    rights = policy(Action=["rds-data:*", "secretsmanager:GetSecretValue"], Resource="*")
    iam.put_role_policy(RoleName="app", PolicyName="data", PolicyDocument=rights)
    group = {"DBClusterParameterGroupName": "made-last"}
    client("rds").create_db_cluster_parameter_group(
        DBParameterGroupFamily="aurora-postgresql17", Description="tuned", **group
    )

    def is_archived():
        copy = ask_control(fleet, lambda control: control.backups.aws_records()).own
        return copy.revision and b"made-last" in zlib.decompress(copy.records)

    def run(fleet, cluster):
        client = Account(fleet.boreal("aws-env")).client
        client("rds").describe_db_cluster_parameter_groups(**group)
        session = client("sts", key).assume_role(RoleArn=role, RoleSessionName="app")["Credentials"]
        arn = described(client("rds"), cluster)["DBClusterArn"]
        return client("rds-data", session).execute_statement(
            resourceArn=arn, secretArn=secret, sql="select current_user::text"
        )["records"][0][0]["stringValue"]

    until(is_archived, "the records to be archived")
    return run


@pytest.mark.long
def test_an_application_works_again_after_each_loss(tmp_path):
    with archive_directory() as archive:
        with local_cluster(f"--archive={archive}", "--archive-timeout=1s") as fleet:
            run = deploy(fleet)
            shutil.rmtree(fleet.directory / "aws")
            assert "recovered the secrets" in fleet.boreal("recover")
            assert run(fleet, "main") == "app"
            await_restorable(fleet)
            key = shutil.copy(fleet.directory / "master-key", tmp_path)
            expect("restart")
            kill_all(fleet.directory)
        with fleet_directory() as directory:
            new = LocalCluster(directory)
            new.boreal("restore", "shop", f"--archive={archive}", f"--port={new.port}")
            assert "--master-key" in new.boreal("recover", f"--archive={archive}", check=False)
            new.boreal("recover", f"--archive={archive}", f"--master-key={key}")
            assert run(new, "shop") == "app"
