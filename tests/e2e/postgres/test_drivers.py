"""Goal: AWS's own driver takes a cluster for Aurora PostgreSQL, and finds every instance by itself.

Method: one cluster with two readers; the driver knows the writer endpoint, and no option is set.
The driver for Java is in no registry that CI reaches: its test wants JDBC_CLASSPATH, with
PostgreSQL's driver in it.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import wraps
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

import psycopg
import pytest
from aws_advanced_python_wrapper import AwsWrapperConnection, release_resources
from aws_advanced_python_wrapper.errors import FailoverSuccessError

from tests.e2e.local import LocalCluster
from tests.e2e.roles import settled
from tests.e2e.wrapper import followed_by_name
from tests.support.services import only_if
from tests.support.waiting import until

READERS = 2


@contextmanager
def driver(cluster: LocalCluster, **options: str) -> Iterator[Any]:
    """A session by the driver; without the option `plugins`, with those it has by itself."""
    opened = []

    @wraps(psycopg.Connection.connect)
    def connect(*arguments: Any, **named: Any) -> psycopg.Connection[Any]:
        connection = psycopg.Connection.connect(*arguments, **named)
        opened.append(connection)
        return connection

    settled(cluster)
    try:
        with AwsWrapperConnection.connect(connect, cluster.dsn, autocommit=True, **options) as it:
            yield it
    finally:
        release_resources()  # its threads, and what it knows
        for connection in opened:  # it forgets the one to a reader
            connection.close()


def who(session: Any) -> str:
    """The instance that a session is with."""
    return str(session.execute("select aurora_db_instance_identifier()").fetchone()[0])


@pytest.mark.long
@pytest.mark.parametrize(
    "plugins",
    [
        pytest.param({}, id="default"),
        pytest.param({"plugins": "failover"}, id="failover"),
    ],
)
def test_the_killed_writers_successor_is_found(
    cluster: LocalCluster, plugins: dict[str, str]
) -> None:
    with driver(cluster, **plugins) as session:
        former = who(session)
        cluster.boreal("kill", former)
        with pytest.raises(FailoverSuccessError):
            session.execute("select 1")
        session.execute("create temp table writable ()")
        assert who(session) == cluster.writer_name() != former


def test_a_planned_failover_is_followed_and_every_server_checked(cluster: LocalCluster) -> None:
    authority = str(cluster.config.fleet.tls_dir / "ca.crt")
    with driver(cluster, sslmode="verify-full", sslrootcert=authority) as session:
        former = who(session)
        cluster.boreal("failover")
        with pytest.raises(FailoverSuccessError):
            session.execute("select 1")
        assert who(session) == cluster.writer_name() != former


def test_under_exec_it_connects_by_name_and_follows_a_failover(cluster: LocalCluster) -> None:
    """Its monitor must be idle: it never replaces a connection that the promotion has ended."""
    idle = """select min(now() - state_change) > '1s' from pg_stat_activity
        where usename = 'boreal' and pid <> pg_backend_pid()"""
    cluster.query("create role by_name login; grant rds_iam to by_name")
    with followed_by_name(cluster, "by_name"):
        until(lambda: cluster.query(idle) == [(True,)], "the monitor")
        cluster.boreal("failover")


def test_what_only_reads_goes_to_a_reader(cluster: LocalCluster) -> None:
    with driver(cluster, plugins="read_write_splitting,failover_v2") as session:
        writer = who(session)
        session.read_only = True
        assert who(session) in cluster.reader_names()
        session.read_only = False
        assert who(session) == writer


@pytest.mark.long
@only_if("JDBC_CLASSPATH" in os.environ, "needs AWS's driver for Java")
def test_the_driver_for_java_follows_a_killed_writer(cluster: LocalCluster) -> None:
    settled(cluster)
    to = psycopg.conninfo.conninfo_to_dict(cluster.dsn)
    options = urlencode({"user": to["user"], "password": to["password"]})
    url = f"jdbc:aws-wrapper:postgresql://{to['host']}:{to['port']}/{to['dbname']}?{options}"
    program = Path(__file__).with_name("FollowsFailover.java")
    command = ["java", "--class-path", os.environ["JDBC_CLASSPATH"], str(program), url]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as session:
        assert session.stdin is not None
        assert session.stdout is not None
        try:
            former = session.stdout.readline().strip()
            assert former == cluster.writer_name()
            cluster.boreal("kill", former)
            print(file=session.stdin, flush=True)
            assert session.stdout.readline().strip() == cluster.writer_name() != former
            assert session.wait() == 0
        finally:
            session.kill()
