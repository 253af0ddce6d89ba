"""Goal: each member's global endpoint leads to the writer, with verified TLS and cancel requests,
before and after a switchover.

Method: real clients on two linked fleets. The switchovers of test_instances.py and
test_mysql_secondary.py run within `global_sessions_move`. test_replication_port.py tests the
tunnel's buffers and races without a database.
"""

from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

import psycopg
import pymysql
import pytest

from boreal.engines import MYSQL
from tests.e2e.mysql.cluster import rows
from tests.support.waiting import until


def connect(cluster, authorities):
    if cluster.config.engine == MYSQL:
        verified = {"ssl_ca": authorities, "ssl_verify_cert": True, "ssl_verify_identity": True}
        return cluster.connect(cluster.global_dsn, **verified)
    verified = {"sslmode": "verify-full", "sslrootcert": authorities}
    return psycopg.connect(cluster.global_dsn, autocommit=True, **verified)


@contextmanager
def global_sessions_move(former, target, authorities):
    """Check that the block ends the sessions at both global endpoints; new ones reach `target`."""
    insert = "insert into items values (1)"
    former.query("create table items (n int)")
    with connect(former, authorities) as local, connect(target, authorities) as tunnelled:
        for session in (local, tunnelled):
            session.cursor().execute(insert)
        yield
        for session in (local, tunnelled):
            with pytest.raises((psycopg.OperationalError, pymysql.OperationalError)):
                session.cursor().execute(insert)
    for member in (former, target):
        with connect(member, authorities) as session:
            session.cursor().execute(insert)
    assert target.query("select count(*) from items") == [(4,)]
    target.query("drop table items")


def test_tls_ends_at_the_primarys_database(east, west):
    with connect(west, east.directory / "tls/ca.crt") as session:
        assert rows(session, "select pg_is_in_recovery()") == [(False,)]
    with pytest.raises(psycopg.OperationalError, match="certificate verify failed"):
        connect(west, west.directory / "tls/ca.crt")


def test_a_query_can_be_cancelled(east, west, authorities):
    statement = "select pg_sleep(600) as through_the_tunnel"
    running = f"select count(*) from pg_stat_activity where query = '{statement}'"
    with connect(west, authorities) as session, ThreadPoolExecutor(1) as pool:
        sleeping = pool.submit(session.execute, statement)
        until(lambda: east.query(running) == [(1,)], "the query to run")
        session.cancel()
        with pytest.raises(psycopg.errors.QueryCanceled):
            sleeping.result()


def test_a_secondarys_writer_endpoint_says_where_to_write(west):
    with pytest.raises(psycopg.OperationalError, match=r"read-only secondary.*us-east-2"):
        psycopg.connect(west.dsn)
