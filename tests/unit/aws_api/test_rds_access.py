"""Goal: managed secrets, a master user with IAM logins and express configuration are as on AWS.

Method: the handlers on an in-memory catalog. tests/e2e/clusters/test_aws.py logs in for real.
"""

from __future__ import annotations

import pytest

from aws_api.records import Secret
from aws_api.secrets import store
from tests.support.aws_api.fake_control import ENGINE, opt_out

APP = {"DBClusterIdentifier": "app"}
EXPRESS = {**APP, **ENGINE, "WithExpressConfiguration": True}
PASSWORD = {"MasterUserPassword": "correct-horse"}
MANAGED = {"ManageMasterUserPassword": True}
BY_IAM = {"MasterUserAuthenticationType": "iam-db-auth"}
IAM = {"EnableIAMDatabaseAuthentication": True}
IN_VPC = {"EnableVPCNetworking": True, "EnableInternetAccessGateway": False}
NO_VPC = {"EnableVPCNetworking": False, "EnableInternetAccessGateway": True}
KEYS = "arn:aws:kms:us-west-2:111122223333:"


def create_with_password(rds):
    return rds.create("app", ManageMasterUserPassword=False, **PASSWORD)


def modify(rds, **changes):
    return rds("ModifyDBCluster", **APP, ApplyImmediately=True, **changes)["DBCluster"]


def private(rds):
    return rds.context.private(rds.cluster("app")["DbClusterResourceId"])


def test_a_secret_is_active_only_after_its_call_and_once_the_database_has_its_password(rds):
    def status(shown=None):
        return (shown or rds.cluster("app"))["MasterUserSecret"]["SecretStatus"]

    assert (status(rds.create("app")), status()) == ("creating", "active")
    assert (status(modify(rds, RotateMasterUserPassword=True)), status()) == ("rotating", "active")
    rds.context.change_private(private(rds).name, needs_setup=False)
    rds.catalog.entries["app"].spec.instances.add(name="db-1")
    rds.catalog.entries["app"].state.volume_id = ""  # so that no login is tried
    assert status() == "rotating"
    rds.context.change_private(private(rds).name, password="")
    assert status() == "active"
    (secret,) = rds.records.every(Secret)
    rds.records.put(store.with_value(secret, "next", rds.now, stages=(store.PENDING,)))
    assert status() == "rotating"
    rds.records.put(secret)
    assert status() == "active"


@pytest.mark.parametrize(
    ("given", "shown"),
    [("", "key/"), ("alias/a", "alias/a"), ("12ab", "key/12ab"), (f"{KEYS}key/3", "key/3")],
)
def test_a_secret_reports_its_key_and_keeps_it(rds, given, shown):
    key = rds.create("app", MasterUserSecretKmsKeyId=given)["MasterUserSecret"]["KmsKeyId"]
    assert key.startswith(KEYS + shown)
    modify(rds, **MANAGED, MasterUserSecretKmsKeyId=key)
    assert modify(rds, RotateMasterUserPassword=True)["MasterUserSecret"]["KmsKeyId"] == key
    other = rds.refusal("ModifyDBCluster", **APP, **MANAGED, MasterUserSecretKmsKeyId="alias/b")
    assert "cannot be changed" in other.message


@pytest.mark.parametrize(
    "changes",
    [{"MasterUserSecretKmsKeyId": "alias/a"}, {"ManageMasterUserPassword": False, **PASSWORD}],
)
def test_options_of_a_secret_need_one(rds, changes):
    create_with_password(rds)
    assert rds.refusal("ModifyDBCluster", **APP, **changes).code == "InvalidParameterCombination"
    opt_out(rds)
    assert "MasterUserSecret" not in modify(rds, **changes)


def test_the_master_user_changes_to_iam_and_back(rds):
    rds.create("app")
    assert "turn ManageMasterUserPassword off" in (
        rds.refusal("ModifyDBCluster", **APP, **BY_IAM, **IAM).message
    )
    assert "MasterUserSecret" not in modify(rds, **BY_IAM, **IAM, ManageMasterUserPassword=False)
    assert (private(rds).authentication, private(rds).password) == ("iam-db-auth", "")
    assert not rds.records.every(Secret)
    modify(rds, MasterUserAuthenticationType="password", **MANAGED)
    assert "MasterUserSecret" in modify(rds, MasterUserAuthenticationType="password")
    assert private(rds).authentication == "password"
    assert private(rds).password
    main = rds.refusal("ModifyDBCluster", DBClusterIdentifier="main", **BY_IAM, **IAM)
    assert "always has a password" in main.message


@pytest.mark.parametrize(
    ("more", "why"),
    [
        ({}, "needs EnableIAMDatabaseAuthentication"),
        (IAM | PASSWORD, "combined with MasterUserPassword"),
        (IAM | MANAGED, "combined with ManageMasterUserPassword"),
        (IAM | {"Engine": "aurora-mysql"}, "only for PostgreSQL"),
    ],
)
def test_a_master_user_with_iam_logins_has_no_password(rds, more, why):
    new = {**APP, **ENGINE, **BY_IAM, "MasterUsername": "anna"}
    assert why in rds.refusal("CreateDBCluster", **new | more).message
    assert "MasterUserSecret" not in rds("CreateDBCluster", **new, **IAM)["DBCluster"]


@pytest.fixture
def express(rds):
    """Creates `app` with express configuration. It has no volume, so no login is tried."""
    add = rds.catalog.add

    def without_volume(spec):
        add(spec)
        rds.catalog.entries[spec.name].state.volume_id = ""
        return rds.catalog.entries[spec.name]

    rds.catalog.add = without_volume
    return lambda **more: rds("CreateDBCluster", **EXPRESS | more)["DBCluster"]


def test_express_configuration_creates_a_serverless_writer_without_a_vpc(rds, express):
    shown = express()
    expected = {
        "MasterUsername": "postgres",
        "IAMDatabaseAuthenticationEnabled": True,
        "VPCNetworkingEnabled": False,
        "InternetAccessGatewayEnabled": True,
        "DBSubnetGroup": None,
    }
    assert shown.items() >= expected.items()
    assert shown["ServerlessV2ScalingConfiguration"]["MinCapacity"] == 0
    assert rds.instances()["app-instance-1"]["DBInstanceClass"] == "db.serverless"
    for changes in (PASSWORD, MANAGED, {"EnableIAMDatabaseAuthentication": False}):
        assert "without VPC" in rds.refusal("ModifyDBCluster", **APP, **changes).message
    deployment = {"BlueGreenDeploymentName": "next", "Source": shown["DBClusterArn"]}
    assert "needs VPC" in rds.refusal("CreateBlueGreenDeployment", **deployment).message
    assert modify(rds, **IN_VPC, **PASSWORD)["DBSubnetGroup"] == "default"
    assert "iam-db-auth" in rds.refusal("ModifyDBCluster", **APP, **NO_VPC).message
    assert not modify(rds, **NO_VPC, **BY_IAM)["VPCNetworkingEnabled"]
    assert express(DBClusterIdentifier="a" * 63, **IN_VPC, DBSubnetGroupName="private")


@pytest.mark.parametrize(
    "more",
    [
        *(PASSWORD, MANAGED, {"Engine": "aurora-mysql"}, {"EngineVersion": "16.8"}),
        *({"Port": 5433}, {"DBSubnetGroupName": "private"}, {"EnableVPCNetworking": True}),
        {"GlobalClusterIdentifier": "world"},
    ],
)
def test_express_configuration_refuses_what_it_chooses_itself(rds, more):
    assert rds.refusal("CreateDBCluster", **EXPRESS | more).code == "InvalidParameterCombination"
    assert rds.catalog.entries.keys() == {"main"}
