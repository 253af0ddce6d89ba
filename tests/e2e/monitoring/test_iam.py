"""Goal: policies decide who logs in as which database user, on both engines, and a change of them
holds for the next login.

Method: users and roles made with boto3, tokens that botocore signs with their keys, and the
engines' drivers. The reason for a refusal is read from the instance's log.
"""

from __future__ import annotations

from dataclasses import replace

import pytest
from botocore.exceptions import ClientError

from tests.e2e.monitoring.database import MYSQL_IS_LONG
from tests.e2e.monitoring.logins import (
    CONNECT,
    JOHN,
    User,
    assert_refused,
    await_logins,
    dbuser,
    logs_in,
    with_iam_users,
)
from tests.support.aws_api.policies import allow, deny, document, trust
from tests.support.waiting import until


@pytest.fixture
def user(account):
    return User(account)


@pytest.fixture
def ready(database, account):
    await_logins(with_iam_users(database), account)
    return database


def test_a_login_needs_connect_on_that_database_user(ready, user):
    assert_refused(ready, f"no identity-based policy allows the {CONNECT}", user.key)
    user.may(allow(CONNECT, dbuser(ready)))
    assert logs_in(ready, user.key)
    assert_refused(ready, f"{CONNECT} on resource: {dbuser(ready, JOHN)}", user.key, JOHN)
    assert_refused(ready, "not signed with the secret", {**user.key, "SecretAccessKey": "guess"})
    assert_refused(ready, "it is for other.example", user.key, signed_for="other.example")

    user.may(allow(CONNECT, dbuser(ready, "*")), deny(CONNECT, dbuser(ready)))
    assert logs_in(ready, user.key, JOHN)
    assert_refused(ready, "explicit deny", user.key)

    key = {"UserName": user.name, "AccessKeyId": user.key["AccessKeyId"]}
    user.iam.update_access_key(**key, Status="Inactive")
    assert_refused(ready, "there is no access key", user.key, JOHN)


def test_an_assumed_role_logs_in_until_it_loses_the_policy(ready, user, account):
    role = {"RoleName": user.name}
    made_role = user.iam.create_role(**role, AssumeRolePolicyDocument=document(trust(user.arn)))
    policy = document(allow(CONNECT, dbuser(ready, "*")))
    user.iam.put_role_policy(**role, PolicyName="p", PolicyDocument=policy)
    session = account.client("sts", user.key).assume_role(
        RoleArn=made_role["Role"]["Arn"],
        RoleSessionName="app",
        Policy=document(allow(CONNECT, dbuser(ready))),
    )["Credentials"]

    assert logs_in(ready, session)
    assert_refused(ready, "no session policy allows", session, JOHN)
    assert_refused(ready, "there is no access key", {**session, "SessionToken": None})
    user.iam.delete_role_policy(**role, PolicyName="p")
    assert_refused(ready, f"assumed-role/{user.name}/app is not authorized", session)


def test_no_token_logs_in_while_the_cluster_has_iam_authentication_off(ready, user, account):
    user.may(allow(CONNECT))
    ready.modify(EnableIAMDatabaseAuthentication=False)
    until(lambda: not logs_in(ready, user.key), "the option to hold")
    assert_refused(ready, "--enable-iam-database-authentication", user.key)
    until(lambda: not logs_in(ready, account.root_key), "the instance to know it")
    assert_refused(ready, "--enable-iam-database-authentication", account.root_key)
    ready.modify(EnableIAMDatabaseAuthentication=True)
    assert logs_in(ready, account.root_key)


def test_the_data_api_needs_its_action_and_the_secret(postgres, user, account):
    postgres.cluster.query("create role iam_data login password 'secret'")
    stored = '{"username": "iam_data", "password": "secret"}'
    secret = account.client("secretsmanager").create_secret(Name=user.name, SecretString=stored)
    cluster, data = postgres.describe()["DBClusterArn"], account.client("rds-data", user.key)
    call = {"resourceArn": cluster, "secretArn": secret["ARN"], "sql": "select current_user::text"}

    user.may(allow("rds-data:ExecuteStatement", cluster))
    with pytest.raises(ClientError, match=r"AccessDeniedException.*secretsmanager:GetSecretValue"):
        data.execute_statement(**call)
    user.may(allow("rds-data:*", cluster), allow("secretsmanager:GetSecretValue", secret["ARN"]))
    assert data.execute_statement(**call)["records"] == [[{"stringValue": "iam_data"}]]


@pytest.mark.parametrize("database", MYSQL_IS_LONG, indirect=True)
def test_only_root_logs_in_until_a_frozen_service_is_replaced(ready, user, account, fleet):
    user.may(allow(CONNECT, dbuser(ready)))
    known = replace(ready, rds=_Described(ready))
    fleet.boreal("pause", "aws")
    try:
        assert logs_in(known, account.root_key)
        assert_refused(known, "the AWS service does not answer", user.key)
    finally:
        fleet.boreal("kill", "aws")
        fleet.boreal("aws-env")
    until(lambda: logs_in(ready, user.key), "the new service to dial the instance")


class _Described:
    """Stands for the RDS client while the service is down."""

    def __init__(self, database):
        self._clusters = [database.describe()]

    def describe_db_clusters(self, **_):
        return {"DBClusters": self._clusters}
