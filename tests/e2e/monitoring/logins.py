"""IAM users who log in to a database with tokens."""

from __future__ import annotations

import uuid

import psycopg
import pymysql

from aws_api.names import ACCOUNT
from tests.support.aws_api.policies import allow, document
from tests.support.waiting import until
from tests.unit.shared.test_iam_token import made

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


def with_iam_users(database):
    """Give `database` the two users and IAM authentication, and return it."""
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
        authority = database.cluster.config.fleet.tls_dir / "ca.crt"
        options = {"database": None, "ssl_ca": authority, "ssl_verify_identity": False}
    try:
        database.cluster.connect(host=host, port=port, user=role, password=token, **options).close()
    except (psycopg.OperationalError, pymysql.OperationalError) as error:
        if "PAM authentication failed" in str(error) or "Access denied" in str(error):
            return False
        raise
    return True


def await_logins(database, account):
    """The AWS service learns of the option and of instances by a watch, and then dials them."""
    user = User(account)
    user.may(allow(CONNECT))
    until(lambda: logs_in(database, user.key), "the AWS service to allow logins")


def assert_refused(database, why, *login, **options):
    def count():
        logs = database.cluster.directory.glob("logs/db-*.log")
        return sum(each.read_text().count(why) for each in logs)

    before = count()
    assert not logs_in(database, *login, **options)
    until(lambda: count() > before, f"{why!r} in the log")
