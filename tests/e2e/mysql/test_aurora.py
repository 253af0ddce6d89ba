"""Goal: settings and IAM logins work through the endpoints, and AWS's driver follows a failover.

Method: one cluster with a reader; `boreal settings`, the stock client, and AWS's Python wrapper
around MySQL Connector/Python, which knows the writer endpoint and has no option set.
"""

from __future__ import annotations

import json
from contextlib import contextmanager
from functools import wraps
from urllib.parse import urlsplit

import pymysql
import pytest
from aws_advanced_python_wrapper import AwsWrapperConnection, release_resources
from aws_advanced_python_wrapper.errors import FailoverSuccessError
from mysql.connector import Connect

from boreal.names import HOST
from tests.e2e.mysql.cluster import rows
from tests.e2e.roles import settled
from tests.e2e.wrapper import followed_by_name
from tests.support.iam_authentication import enable_iam_authentication
from tests.support.waiting import until
from tests.unit.shared.test_iam_token import KEY, SECRET, made

READERS = 1


@contextmanager
def driver(cluster, **options):
    opened = []

    @wraps(Connect)
    def connect(*arguments, **named):
        connection = Connect(*arguments, **named)
        opened.append(connection)
        return connection

    settled(cluster)
    url = urlsplit(cluster.dsn)
    login = {"host": url.hostname, "port": url.port, "user": url.username, "password": url.password}
    try:
        with AwsWrapperConnection.connect(
            connect, database="boreal", autocommit=True, **login, **options
        ) as session:
            yield session
    finally:
        release_resources()
        for connection in opened:  # it forgets the one to a reader
            connection.close()


def who(session):
    return rows(session, "select @@aurora_server_id")[0][0]


def await_idle_monitor(cluster):
    idle = "select min(time) > 1 from information_schema.processlist where user = 'boreal'"
    until(lambda: cluster.query(f"{idle} and id <> connection_id()") == [(1,)], "the monitor")


def test_every_instance_knows_the_writer(cluster):
    settled(cluster)
    writer = cluster.writer_name()
    question = (
        "select server_id, session_id = 'MASTER_SESSION_ID', @@innodb_read_only "
        "from information_schema.replica_host_status order by 1"
    )
    for name in cluster.instances:
        expected = [(each, each == writer, name != writer) for each in sorted(cluster.instances)]
        dsn = cluster.dsn_of(name)
        until(lambda dsn=dsn, expected=expected: cluster.query(question, dsn) == expected, name)


@pytest.mark.parametrize(
    "planned", [pytest.param(True, marks=pytest.mark.long), False], ids=["planned", "killed"]
)
@pytest.mark.long
def test_the_driver_follows_a_failover(cluster, planned):
    """The session is idle until the promotion has ended.

    Otherwise the wrapper (3.1.0) may connect its monitor to the reader just before the promotion
    restarts that server. It never replaces that connection, and so never finds the new writer.
    So the monitor must be idle too: it queries the writer as it starts, and then every 30 s.
    """
    with driver(cluster) as session:
        former = who(session)
        await_idle_monitor(cluster)
        cluster.boreal("failover") if planned else cluster.boreal("kill", former)
        until(lambda: cluster.writer_name() != former, "the promotion")
        with pytest.raises(FailoverSuccessError):
            rows(session, "select 1")
        session.cursor().execute(f"insert into ledger values ('driver', {planned})")
        assert who(session) == cluster.writer_name() != former


def test_under_exec_the_driver_connects_by_name_and_follows_a_failover(cluster):
    cluster.run("create user by_name identified with AWSAuthenticationPlugin as 'RDS'")
    with followed_by_name(cluster, "by_name"):
        await_idle_monitor(cluster)
        cluster.boreal("failover")


def test_the_driver_sends_what_only_reads_to_a_reader(cluster):
    with driver(cluster, plugins="read_write_splitting,failover_v2") as session:
        writer = who(session)
        session.read_only = True
        assert who(session) in cluster.reader_names()
        session.read_only = False
        assert who(session) == writer


@pytest.mark.long
def test_dynamic_settings_apply_at_once_and_static_ones_at_a_start(cluster):
    def states():
        return {each["name"]: each for each in json.loads(cluster.boreal("settings", "--json"))}

    settled(cluster)
    assert "Unknown or incorrect time zone" in cluster.boreal(
        "settings", "time_zone=Mars/Olympus", check=False
    )
    cluster.boreal("settings", "time_zone=Asia/Tokyo", "ngram_token_size=3", "event_scheduler=ON")
    question = "select @@time_zone, @@ngram_token_size, @@event_scheduler"
    (reader,) = cluster.reader_names()
    assert cluster.query(question) == [("Asia/Tokyo", 2, "ON")]
    assert cluster.query(question, cluster.dsn_of(reader)) == [("Asia/Tokyo", 2, "OFF")]
    assert sorted(states()["ngram_token_size"]["awaiting_restart"]) == sorted(cluster.instances)
    cluster.boreal("failover")
    assert cluster.query(question) == [("Asia/Tokyo", 3, "ON")]
    settled(cluster)
    cluster.boreal("settings", *(f"--reset={name}" for name in states()))
    assert cluster.query(question) == [("SYSTEM", 3, "ON")]


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_an_iam_token_logs_in_at_the_endpoint(cluster, shared_cluster):
    keys = cluster.directory / "access-keys.json"
    keys.write_text(json.dumps({KEY: SECRET}))
    try:
        for name in cluster.instances:
            cluster.restart_with(name, f"--access-keys={keys}", f"--known-as={HOST}:{cluster.port}")
        settled(cluster)
        enable_iam_authentication(cluster.config)
        cluster.run("create user jane identified with AWSAuthenticationPlugin as 'RDS'")
        login = {
            "user": "jane",
            "database": None,
            "ssl_ca": cluster.config.fleet.tls_dir / "ca.crt",
        }
        with cluster.connect(password=made(HOST, cluster.port, "jane"), **login) as session:
            assert rows(session, "select current_user()") == [("jane@%",)]
        with pytest.raises(pymysql.OperationalError, match="Access denied"):
            cluster.connect(password=made("elsewhere.example", cluster.port, "jane"), **login)
    finally:
        shared_cluster.discard()  # it has options that others do not expect
