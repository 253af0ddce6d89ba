"""Goal: policies decide who logs in as which database user, on both engines, and a change of them
holds for the next login.

Method: users and roles made with boto3, tokens that botocore signs with their keys, and the
engines' drivers. The reason for a refusal is read from the instance's log.
"""

from __future__ import annotations

import uuid
from dataclasses import replace

import psycopg
import pymysql
import pytest
from botocore.exceptions import ClientError

from aws_api.names import ACCOUNT
from boreal.local.cluster import directory_of
from tests.support.aws_api.policies import allow, deny, document, trust
from tests.support.waiting import until
from tests.unit.shared.test_iam_token import made

pytestmark = pytest.mark.monitoring

CONNECT = "rds-db:connect"
ROLES = ("iam_jane", "iam_john")
JANE, JOHN = ROLES


class User:
    """A new IAM user with a key."""

    def __init__(self, account):
        self.iam, self.name = account.client("iam"), f"user-{uuid.uuid4().hex[:8]}"
        self.arn = self.iam.create_user(UserName=self.name)["User"]["Arn"]
        self.key = self.iam.create_access_key(UserName=self.name)["AccessKey"]

    def may(self, *statements):
        policy = document(*statements)
        self.iam.put_user_policy(UserName=self.name, PolicyName="p", PolicyDocument=policy)


@pytest.fixture
def user(account):
    return User(account)


@pytest.fixture
def ready(database):
    """It has the two database users, and IAM authentication."""
    if database.engine == "mysql":
        how = "identified with AWSAuthenticationPlugin as 'RDS'"
        database.cluster.run(*(f"create user if not exists {each} {how}" for each in ROLES))
    elif not database.cluster.query(f"select 1 from pg_roles where rolname = '{JANE}'"):
        for each in ROLES:
            database.cluster.query(f"create role {each} login; grant rds_iam to {each}")
    database.modify(EnableIAMDatabaseAuthentication=True)
    return database


def dbuser(database, role=JANE):
    resource_id = database.describe()["DbClusterResourceId"]
    return f"arn:aws:rds-db:us-west-2:{ACCOUNT}:dbuser:{resource_id}/{role}"


def logs_in(database, key, role=JANE, *, at="Endpoint", signed_for=None):
    described = database.describe()
    host, port = described[at], described["Port"]
    token = made(
        *(signed_for or host, port, role),
        key=key["AccessKeyId"],
        secret=key["SecretAccessKey"],
        session_token=key.get("SessionToken"),
    )
    options = {"sslmode": "require"}
    if database.engine == "mysql":
        authority = database.cluster.config.tls_dir / "ca.crt"
        options = {"database": None, "ssl_ca": authority, "ssl_verify_identity": False}
    try:
        database.cluster.connect(host=host, port=port, user=role, password=token, **options).close()
    except (psycopg.OperationalError, pymysql.OperationalError) as error:
        if "PAM authentication failed" in str(error) or "Access denied" in str(error):
            return False
        raise
    return True


def assert_refused(database, why, *login, **options):
    def count():
        logs = database.cluster.directory.glob("logs/db-*.log")
        return sum(each.read_text().count(why) for each in logs)

    before = count()
    assert not logs_in(database, *login, **options)
    until(lambda: count() > before, f"{why!r} in the log", timeout_s=20)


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


def test_only_root_logs_in_while_the_cluster_has_iam_authentication_off(ready, user, account):
    user.may(allow(CONNECT))
    ready.modify(EnableIAMDatabaseAuthentication=False)
    until(lambda: not logs_in(ready, user.key), "the option to hold")
    assert_refused(ready, "--enable-iam-database-authentication", user.key)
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


def test_readers_ask_too(ready, user):
    user.may(allow(CONNECT, dbuser(ready)))
    with ready.reader():
        assert logs_in(ready, user.key, at="ReaderEndpoint")
        assert_refused(ready, "is not authorized", user.key, JOHN, at="ReaderEndpoint")


@pytest.mark.long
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
    assert logs_in(ready, user.key)


class _Described:
    """Stands for the RDS client while the service is down."""

    def __init__(self, database):
        self._clusters = [database.describe()]

    def describe_db_clusters(self, **_):
        return {"DBClusters": self._clusters}


@pytest.mark.long
def test_a_clone_is_another_resource_and_a_login_resumes_it(ready, user, fleet):
    user.may(allow(CONNECT, dbuser(ready)))
    fleet.boreal("clone", "iam-clone", f"--from={ready.name}", "--pause-after=2s")
    try:
        cluster = type(ready.cluster)(directory_of(fleet.directory, "iam-clone"))
        clone = replace(ready, name="iam-clone", cluster=cluster)
        clone.modify(EnableIAMDatabaseAuthentication=True)
        assert_refused(clone, f"on resource: {dbuser(clone)}", user.key)
        user.may(allow(CONNECT, dbuser(clone)))
        for _ in range(3):
            until(lambda: cluster.entry().state.phase == cluster.entry().state.PAUSED, "a pause")
            assert logs_in(clone, user.key)
    finally:
        fleet.boreal("drop", "iam-clone", "--yes")
