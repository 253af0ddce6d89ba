"""Goal: Aurora MySQL's first exercise, and the calls around it, work with AWS's tools.

Method: the `aws` command and boto3 manage a cluster of the shared fleet. The stock `mysql` client
connects with nothing but what the API returns.
"""

from __future__ import annotations

import json
import subprocess
from datetime import UTC, datetime
from pathlib import Path

import pytest

from boreal.local.cluster import directory_of
from tests.e2e.mysql.cluster import MysqlCluster
from tests.e2e.rds import add_instance, available, deleted, described, iso, snapshots
from tests.e2e.roles import settled
from tests.support import npm
from tests.support.aws_account import Account
from tests.support.command import BOREAL
from tests.support.log_files import downloaded
from tests.support.waiting import TIMEOUT_S, until

VERSION = "8.0.mysql_aurora.3.08.2"
SHOP = {"DBClusterIdentifier": "shop"}
GROUP = {"DBClusterParameterGroupName": "shop"}
MYSQL = {"Engine": "aurora-mysql"}


@pytest.fixture(scope="module")
def account(cluster):
    return Account(cluster.boreal("aws-env"))


@pytest.fixture(scope="module")
def rds(account):
    return account.client("rds")


def set_parameters(rds, **values):
    given = [{"ParameterName": name, "ParameterValue": value} for name, value in values.items()]
    rds.modify_db_cluster_parameter_group(**GROUP, Parameters=given)


@pytest.fixture(scope="module")
def shop(account, rds):
    """A cluster with two instances. Its parameters would trip careless account management."""
    family = {"DBParameterGroupFamily": "aurora-mysql8.0"}
    rds.create_db_cluster_parameter_group(**GROUP, **family, Description="for the shop")
    set_parameters(rds, sql_mode="ANSI_QUOTES,NO_BACKSLASH_ESCAPES", password_history="5")
    account.aws(
        "rds create-db-cluster --db-cluster-identifier shop --engine aurora-mysql "
        f"--engine-version {VERSION} --master-username admin --manage-master-user-password "
        "--database-name orders --backtrack-window 3600 --enable-iam-database-authentication "
        "--db-cluster-parameter-group-name shop --storage-encrypted"
    )
    for name in ("shop-a", "shop-b"):
        account.aws(
            f"rds create-db-instance --db-instance-identifier {name} --db-cluster-identifier shop "
            "--db-instance-class db.t4g.medium --engine aurora-mysql"
        )
    yield available(rds, "shop")
    deleted(rds, "shop")
    rds.delete_db_cluster_parameter_group(**GROUP)


@pytest.fixture(scope="module")
def password(account, shop):
    """The present value of a cluster's secret."""
    secrets = account.client("secretsmanager")

    def read(of=shop):
        stored = secrets.get_secret_value(SecretId=of["MasterUserSecret"]["SecretArn"])
        return json.loads(stored["SecretString"])["password"]

    return read


@pytest.fixture(scope="module")
def mysql(cluster, shop, password):
    """Runs statements with the stock client, and returns the words that it prints."""
    client = cluster.engine.tool("mysql")

    def run(sql, *options, of=shop, at="Endpoint", login=None):
        user, secret = login or (of["MasterUsername"], password(of))
        where = (f"--host={of[at]}", f"--port={of['Port']}", f"--user={user}", "--protocol=tcp")
        done = subprocess.run(
            [client, "--no-defaults", *where, "--skip-column-names", *options, of["DatabaseName"]],
            input=sql,
            env={"MYSQL_PWD": secret},
            capture_output=True,
            text=True,
            timeout=TIMEOUT_S,
            check=False,
        )
        assert done.returncode == 0, done.stderr
        return done.stdout.split()

    return run


@pytest.fixture(scope="module")
def local(cluster, shop):
    """The same cluster as `shop`, for the `boreal` command."""
    return MysqlCluster(directory_of(cluster.directory, "shop"))


def writer_of(rds):
    members = described(rds, "shop")["DBClusterMembers"]
    return next((each["DBInstanceIdentifier"] for each in members if each["IsClusterWriter"]), None)


def now():
    return datetime.now(UTC)


def test_the_description_is_true(rds, shop, mysql):
    assert (shop["Engine"], shop["EngineVersion"]) == ("aurora-mysql", VERSION)
    version, *session = mysql("select version(), current_user(), current_role(), database()")
    assert version == "8.0.39"
    assert session == ["admin@%", '"rds_superuser_role"@"%"', "orders"]
    assert mysql("select plugin from mysql.user where user = 'admin'") == ["mysql_native_password"]
    until(lambda: mysql("select @@innodb_read_only", at="ReaderEndpoint") == ["1"], "the reader")
    assert described(rds, "main")["Engine"] == "aurora-mysql"
    assert "ready for connections" in downloaded(rds, "shop-a", "error/mysql-error-running.log")


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_node_clients_and_the_api_follow_a_failover(local, rds, shop, mysql, password, tmp_path):
    mysql("create table sales (id int auto_increment primary key)")
    (reader,) = {"shop-a", "shop-b"} - {writer_of(rds)}
    login = {"host": shop["Endpoint"], "port": shop["Port"], "database": "orders"}
    variables = {
        "LOGIN": json.dumps({**login, "user": "admin", "password": password()}),
        "KILL": json.dumps([BOREAL, "kill", f"--data-dir={local.directory}"]),
    }
    programs = npm.installed(Path(__file__).with_name("clients"), tmp_path)
    found = json.loads(npm.run(["node", "failover.mjs"], programs, variables).splitlines()[-1])
    assert found == dict.fromkeys(("mysql2", "failover", "failover2"), reader)
    until(lambda: writer_of(rds) == reader, "the API to show the failover")
    settled(local)
    available(rds, "shop")


def test_a_backtrack_undoes_a_drop_and_not_a_rotation(account, rds, shop, mysql, password):
    mysql("create table items (id int primary key); insert into items values (1), (2), (3)")
    old, before = password(), iso(now())
    mysql("select sleep(0.01); drop table items")
    account.client("secretsmanager").rotate_secret(SecretId=shop["MasterUserSecret"]["SecretArn"])
    assert password() != old
    mysql("create table later (id int primary key)")
    account.aws(f"rds backtrack-db-cluster --db-cluster-identifier shop --backtrack-to {before}")
    available(rds, "shop")
    shown = rds.describe_db_cluster_backtracks(**SHOP)
    assert [each["Status"] for each in shown["DBClusterBacktracks"]] == ["completed"]
    for at in ("Endpoint", "ReaderEndpoint"):
        assert mysql("select id from items order by id", at=at) == ["1", "2", "3"]
    assert "later" not in mysql("show tables")
    with pytest.raises(AssertionError, match="Access denied"):
        mysql("select 1", login=("admin", old))


def test_encrypted_storage_shows_no_name_and_no_row(cluster, local, mysql):
    statements = ("create table {0} (word char(20) primary key)", "insert into {0} values ('{0}')")
    mysql(";".join(statements).format("nuthatch"))
    local.take_bundle()
    cluster.run(*(each.format("starling") for each in statements))
    assert cluster.stored_files_with("starling")
    assert cluster.stored_files_with("nuthatch") == []


def test_a_token_logs_in_as_its_user_only(account, shop, mysql):
    for user in ("jane", "john"):
        mysql(
            f"create user {user} identified with AWSAuthenticationPlugin as 'RDS';"
            f"grant select on orders.* to {user}"
        )
    token = account.text(
        f"rds generate-db-auth-token --hostname {shop['Endpoint']} --port {shop['Port']} "
        "--username jane"
    )
    options = ("--enable-cleartext-plugin", "--ssl-mode=REQUIRED")
    assert mysql("select current_user()", *options, login=("jane", token)) == ["jane@%"]
    with pytest.raises(AssertionError, match="Access denied"):
        mysql("select 1", *options, login=("john", token))


def test_a_parameter_reaches_every_instance(rds, mysql):
    set_parameters(rds, wait_timeout="777")
    for at in ("Endpoint", "ReaderEndpoint"):
        until(lambda at=at: mysql("select @@global.wait_timeout", at=at) == ["777"], "the value")


@pytest.mark.expects("restart", "failover")
@pytest.mark.long
def test_failover_reboot_stop_and_start_keep_the_data(rds, mysql):
    mysql("create table kept (id int primary key); insert into kept values (1)")
    former = writer_of(rds)
    rds.failover_db_cluster(**SHOP)
    available(rds, "shop")
    assert writer_of(rds) != former
    mysql("insert into kept values (2)")
    rds.reboot_db_instance(DBInstanceIdentifier=former)
    available(rds, "shop")
    rds.stop_db_cluster(**SHOP)
    until(lambda: described(rds, "shop")["Status"] == "stopped", "the stop")
    rds.start_db_cluster(**SHOP)
    available(rds, "shop")
    assert mysql("select count(*) from kept", at="ReaderEndpoint") == ["2"]


@pytest.mark.long
def test_a_restored_snapshot_has_the_data_and_takes_any_password(rds, mysql, password):
    mysql("create table saved (id int primary key); insert into saved values (7)")
    monday = {"DBClusterSnapshotIdentifier": "monday"}
    rds.create_db_cluster_snapshot(**SHOP, **monday)
    until(lambda: snapshots(rds)["monday"] == "available", "the snapshot")
    mysql("drop table saved")
    back = {"DBClusterIdentifier": "back"}
    rds.restore_db_cluster_from_snapshot(**back, **MYSQL, **GROUP, SnapshotIdentifier="monday")
    add_instance(rds, "back", **MYSQL)
    restored = available(rds, "back")
    assert mysql("select id from saved", of=restored, login=("admin", password())) == ["7"]
    for awkward in ("it's\\';--%s`x", "ends-with-a-\\"):
        rds.modify_db_cluster(**back, MasterUserPassword=awkward, ApplyImmediately=True)
        assert mysql("select id from saved", of=restored, login=("admin", awkward)) == ["7"]
    deleted(rds, "back")
    rds.delete_db_cluster_snapshot(**monday)
