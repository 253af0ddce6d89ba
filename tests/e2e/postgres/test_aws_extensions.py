"""Goal: SQL reaches S3 and Lambda with the caller's privileges and the cluster's role, and no more.

Method: a real moto on loopback, as the fleet's emulator.
"""

from __future__ import annotations

import gzip
import io
import json
import signal
import urllib.request
import zipfile
from contextlib import ExitStack

import boto3
import psycopg
import pytest
from botocore.exceptions import ClientError
from psycopg import errors

from boreal.local.ports import free_ports
from tests.support.aws_account import Account
from tests.support.moto import moto
from tests.support.proxies import service_role
from tests.support.waiting import until

READERS = 1
IMPORT = (
    "select aws_s3.table_import_from_s3(%s, %s, %s, aws_commons.create_s3_uri('data', %s, null))"
)
EXPORT = "select * from aws_s3.query_export_to_s3(%s, 'data', %s, options := %s)"
ACTIONS = ["s3:GetObject", "s3:PutObject", "lambda:InvokeFunction"]
ALLOWED = [
    "arn:aws:s3:::data/open/*",
    "arn:aws:s3:::data/*a.csv",
    "arn:aws:lambda:*:*:function:echo",
]


class Others:
    """moto, and the account of the fleet that uses it."""

    def __init__(self, cluster, port, process):
        self.url, self.process = f"http://127.0.0.1:{port}", process
        exports = cluster.boreal("aws-env")
        self.account = Account(exports)
        cluster.boreal("aws-env", f"--others={self.url}")
        self.s3 = self.client("s3")

    def client(self, service, region="us-east-1"):
        keys = {"aws_access_key_id": "test", "aws_secret_access_key": "test"}
        return boto3.client(service, endpoint_url=self.url, region_name=region, **keys)

    def put(self, key, body, **more):
        self.s3.put_object(Bucket="data", Key=key, Body=body, **more)

    def get(self, key):
        return self.s3.get_object(Bucket="data", Key=key)["Body"].read()


@pytest.fixture(scope="module")
def others(cluster):
    (port,) = free_ports(1)
    with ExitStack() as stack:
        others = Others(cluster, port, stack.enter_context(moto(port)))
        stack.callback(cluster.boreal, "aws-env", "--others=")
        others.s3.create_bucket(Bucket="data")
        role = stack.enter_context(service_role(others.account, "sql", ACTIONS, ALLOWED))
        rds, named = others.account.client("rds"), {"DBClusterIdentifier": "main", "RoleArn": role}
        for feature in ("s3Import", "s3Export", "Lambda"):
            rds.add_role_to_db_cluster(**named, FeatureName=feature)
        stack.callback(rds.remove_role_from_db_cluster, **named)
        cluster.query(
            "drop extension if exists aws_commons cascade; create extension aws_s3 cascade;"
            " create extension aws_lambda"
        )
        stack.callback(cluster.query, "drop extension aws_commons cascade")
        others.role = role
        yield others


@pytest.fixture
def session(cluster, others):
    with cluster.connect() as session:
        session.execute("create table loaded (n int, label text)")
        yield session
        session.execute("reset all; reset role; drop table loaded")


def one(session, sql, *values):
    return session.execute(sql, values or None).fetchone()


def test_an_export_is_imported_again(cluster, others, session):
    query = "select n, 'ü \"' || repeat(md5(n::text), 9) from generate_series(1, 60000) n"
    key = "open//a b+ü%41?.csv"
    rows, files, size = one(session, EXPORT, f"{query};", key, "format csv, header")
    assert (rows, files, size) == (60_000, 1, len(others.get(key)))
    assert size > 16 << 20  # several parts
    assert one(session, IMPORT, "loaded", "", "(format csv, header)", key) == (
        f'60000 rows imported into relation "loaded" from file {key} of {size} bytes',
    )
    assert one(session, f"select count(*) from (table loaded except {query}) x") == (0,)
    one(session, EXPORT, "select 7, E'a\\nb'", "open/binary", "format binary")
    assert one(session, IMPORT, "loaded", "", "(format binary)", "open/binary")[0].startswith(
        "1 rows"
    )
    with cluster.connect(cluster.reader_dsn) as reader:
        until(lambda: one(reader, "select to_regclass('loaded') is not null")[0], "the reader")
        assert one(reader, EXPORT, "select 1, 2", "open/small", None) == (1, 1, 4)
        with pytest.raises(errors.ReadOnlySqlTransaction):
            one(reader, IMPORT, "loaded", "", "", "open/small")


def test_a_key_is_taken_literally(others, session):
    keys = ("a.csv", "./a.csv", "x/../a.csv", "open/./b", "open/b/", "open/b/.", "open/\t\\ #&%2e")
    for number, key in enumerate(keys):
        one(session, EXPORT, f"select {number}, 'x'", key, None)
    for number, key in enumerate(keys):
        assert others.get(key) == b"%d\tx\n" % number
        one(session, IMPORT, "loaded", "", "", key)
    assert one(session, "select array_agg(n) from loaded") == ([*range(len(keys))],)


def test_gzip_columns_and_keys_of_a_user(others, session):
    others.put("closed/z", gzip.compress(b"x|1\n"), ContentEncoding="gzip")
    load = (
        "select aws_s3.table_import_from_s3('loaded', 'label, n', $$delimiter '|'$$,"
        " %s, %s, %s, %s, %s)"
    )
    place, key = ("data", "/closed/z", "us-west-2"), others.account.root_key
    one(session, load, *place, key["AccessKeyId"], key["SecretAccessKey"])
    assert one(session, "table loaded") == (1, "x")
    lines = gzip.compress(b"".join(b"%d\tlabel\n" % n for n in range(100_000)))
    others.put("open/two", lines + lines, ContentEncoding="gzip")
    assert one(session, IMPORT, "loaded", "", "", "open/two")[0].startswith("200000 rows")
    others.put("open/cut", lines[:-4], ContentEncoding="gzip")
    with pytest.raises(psycopg.Error, match="truncated"):
        one(session, IMPORT, "loaded", "", "", "open/cut")
    with pytest.raises(errors.InsufficientPrivilege, match="not those of a user"):
        one(session, load, *place, key["AccessKeyId"], "other")


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (("loaded", "", "", "closed/z"), "not authorized to perform: s3:GetObject"),
        (("loaded", "", "", "open/../closed/z"), "not authorized.*data/closed/z"),
        (("loaded", "", "", "open//../closed/z"), "not authorized.*data/closed/z"),
        (("loaded", "", "", "open/../../data/open/bad"), "not a file path"),
        (("loaded", "", "", "open/.."), "not a file path"),
        (("loaded", "", "", "//"), "not a file path"),
        (("loaded", "", "", "open//bad"), "NoSuchKey"),
        (("loaded", "", "", "open/none"), "NoSuchKey"),
        (("loaded", "", "", "open/bad"), "invalid input syntax"),
        (("loaded", "", "; drop table loaded", "open/bad"), "one plain COPY"),
        (("loaded from program 'true' --", "", "", "open/bad"), "one plain COPY"),
        (("pg_authid", "", "", "open/bad"), "permission denied for table"),
    ],
)
def test_a_refused_import_stores_nothing(others, session, arguments, error):
    others.put("open/bad", b"1\ta\n" * 100_000 + b"x\tb\n" * 100_000)
    with pytest.raises(psycopg.Error, match=error):
        one(session, IMPORT, *arguments)
    assert one(session, "select count(*) from loaded") == (0,)


def test_a_failed_export_leaves_no_object(others, session):
    failing = "select repeat('x', 1000), 1 / (20000 - n) from generate_series(1, 20000) n"
    for query, key, error in (
        (failing, "open/failed", "division by zero"),
        ("select * from pg_authid", "open/failed", "permission denied"),
        ("select 1) to program 'true' /*", "open/failed", "unterminated"),
        ("select 1", "closed/failed", "not authorized"),
    ):
        with pytest.raises(psycopg.Error, match=error):
            one(session, EXPORT, query, key, None)
    until(lambda: "Uploads" not in others.s3.list_multipart_uploads(Bucket="data"), "the abort")
    with pytest.raises(ClientError, match="NoSuchKey"):
        others.get("open/failed")


def test_other_users_need_grants_and_row_security_holds(others, session):
    others.put("open/row", b"1\ta\n")

    def as_loader(*arguments):
        with session.transaction(force_rollback=True):
            session.execute("set local role loader")
            return one(session, *arguments)

    load = (IMPORT, "loaded", "", "", "open/row")
    with session.transaction(force_rollback=True):
        session.execute("create role loader; grant loader to current_user")
        for error, grant in (
            ("schema aws_s3", "grant usage on schema aws_s3 to loader"),
            ("function table_import", "grant execute on all functions in schema aws_s3 to loader"),
            ("table loaded", "grant insert on loaded to loader"),
        ):
            with pytest.raises(errors.InsufficientPrivilege, match=error):
                as_loader(*load)
            session.execute(grant)
        assert as_loader(*load)[0].startswith("1 rows")
        session.execute("alter table loaded enable row level security")
        with pytest.raises(errors.FeatureNotSupported, match="row-level security"):
            as_loader(*load)
        session.execute("drop extension aws_lambda; grant create on database postgres to loader")
        with pytest.raises(errors.InsufficientPrivilege, match="permission denied to create"):
            as_loader("create extension aws_lambda")


def test_a_function_is_invoked_and_a_wait_can_be_cancelled(others, session):
    settings = json.dumps({"lambda": {"use_docker": False}}).encode()
    urllib.request.urlopen(f"{others.url}/moto-api/config", settings).close()
    code, iam = io.BytesIO(), others.account.client("iam")
    zipfile.ZipFile(code, "w").close()
    iam.get_role(RoleName="sql")
    others.client("lambda", others.account.variables["AWS_REGION"]).create_function(
        FunctionName="echo",
        Role=others.role,
        Runtime="python3.12",
        Handler="f.f",
        Code={"ZipFile": code.getvalue()},
    )
    invoke = 'select status_code, payload from aws_lambda.invoke(%s, \'{"a": "ü"}\'::jsonb)'
    assert one(session, invoke, "echo") == (200, {"a": "ü"})
    by_arn = (
        "select status_code from aws_lambda.invoke("
        "aws_commons.create_lambda_function_arn('echo'), '1'::json, 'Event')"
    )
    assert one(session, by_arn) == (202,)
    for name, error in (("other", "not authorized"), ("//host/x", "not the name")):
        with pytest.raises(psycopg.Error, match=error):
            one(session, invoke, name)
    both = "select aws_lambda.invoke(%s::text, '1'::json, region => %s, qualifier => %s)"
    arn = f"arn:aws:lambda:eu-west-1:{others.role.split(':')[4]}:function:echo:live"
    for region, qualifier, error in (
        ("us-east-2", None, "region 'us-east-2' contradicts"),
        (None, "test", "qualifier 'test' contradicts"),
        ("eu-west-1", "live", "not authorized.*echo:live"),
    ):
        with pytest.raises(psycopg.Error, match=error):
            one(session, both, arn, region, qualifier)

    others.process.send_signal(signal.SIGSTOP)
    try:
        session.execute("set statement_timeout = 200")
        with pytest.raises(errors.QueryCanceled):
            one(session, invoke, "echo")
    finally:
        others.process.send_signal(signal.SIGCONT)


def test_roles_are_listed_and_can_be_removed(others, session):
    rds, named = others.account.client("rds"), {"DBClusterIdentifier": "main"}
    role = {**named, "RoleArn": others.role, "FeatureName": "s3Export"}
    with pytest.raises(ClientError, match="DBClusterRoleAlreadyExists"):
        rds.add_role_to_db_cluster(**role)
    rds.remove_role_from_db_cluster(**role)
    (described,) = rds.describe_db_clusters(**named)["DBClusters"]
    assert [each["FeatureName"] for each in described["AssociatedRoles"]] == ["s3Import", "Lambda"]
    with pytest.raises(errors.InsufficientPrivilege, match="add-role-to-db-cluster"):
        one(session, EXPORT, "select 1", "open/x", None)
    rds.add_role_to_db_cluster(**role)
