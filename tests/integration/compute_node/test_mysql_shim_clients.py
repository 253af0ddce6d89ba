"""What MySQL's shim lets clients see: the lease, draining, handover, and waiting for the VDL.

Method: one stock mysqld under the shim, on a volume in this process. A statement that must be held
runs in a thread.
"""

import math
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, closing, contextmanager

import psutil
import pymysql
import pytest

from control_plane.endpoints.handover import Offer, Outcome
from tests.support.compute_node.mysql_volume import MemoryVolume, mysql_on
from tests.support.waiting import TIMEOUT_S, until

HELD_S = 0.2
"""How long a statement is watched for not returning. A slow machine cannot fail this."""


@contextmanager
def new_server():
    with mysql_on(MemoryVolume()) as running:
        running.allow_clients()
        running.run("CREATE DATABASE d", "CREATE TABLE d.t (n int PRIMARY KEY)")
        yield running


@pytest.fixture(scope="module")
def server():
    with new_server() as running:
        yield running


@pytest.fixture
def threads():
    with ThreadPoolExecutor() as pool:
        yield pool


def query(connection, *statements):
    with connection.cursor() as cursor:
        for statement in statements:
            cursor.execute(statement)
        return list(cursor.fetchall())


def assert_held(future):
    with pytest.raises(TimeoutError):
        future.result(HELD_S)


@contextmanager
def expired(lease):
    lease.hold_back()
    try:
        yield
    finally:
        lease.renew([1e9] * 6)


def test_commits_wait_for_each_other_only_while_many_sessions_commit(server):
    delay = "SELECT @@binlog_group_commit_sync_delay"
    server.run("CREATE TABLE d.grouped (b longblob)")

    def commit_and_read_delay(connection):
        insert = "INSERT INTO d.grouped VALUES ('')"
        return max(query(connection, insert, delay)[0][0] for _ in range(20))

    with ExitStack() as stack, ThreadPoolExecutor(24) as clients:
        many = [stack.enter_context(server.connect()) for _ in range(24)]
        until(lambda: max(clients.map(commit_and_read_delay, many)), "a delay")
        for connection in many[:4] * 8:  # the others are no longer recent after this
            query(connection, "INSERT INTO d.grouped VALUES ('')")
        assert max(clients.map(commit_and_read_delay, many[:4])) == 0
    large = "INSERT INTO d.grouped VALUES (repeat('x', 200000))"
    assert server.run(large, large, delay) == [(0,)]


@pytest.mark.parametrize("tls", [False, True])
def test_an_expired_lease_holds_clients_but_not_the_agent(server, threads, tls):
    with server.connect_by_tcp(tls=tls) as client:
        assert bool(query(client, "SHOW STATUS LIKE 'Ssl_cipher'")[0][1]) == tls
        with expired(server.agent.lease):
            answer = threads.submit(query, client, "SELECT 1")
            assert_held(answer)
            assert server.run("SELECT 2") == [(2,)]
        assert answer.result(TIMEOUT_S) == [(1,)]


@pytest.mark.parametrize("tls", [False, True])
def test_draining_lets_a_transaction_end_and_holds_the_next(server, threads, tls):
    with server.connect_by_tcp(tls=tls) as client:
        query(client, "DELETE FROM d.t", "BEGIN", "INSERT INTO d.t VALUES (1)")
        server.agent.lease.drain()
        try:
            query(client, "INSERT INTO d.t VALUES (2)", "COMMIT")
            answer = threads.submit(query, client, "INSERT INTO d.t VALUES (3)")
            assert_held(answer)
            server.run(f"KILL {client.thread_id()}")
            with pytest.raises(pymysql.OperationalError):
                answer.result(TIMEOUT_S)
            session = (
                f"SELECT 1 FROM information_schema.processlist WHERE id = {client.thread_id()}"
            )
            until(lambda: not server.run(session), "the end of the session")
        finally:
            server.agent.lease.end_draining()
    assert server.run("SELECT n FROM d.t") == [(1,), (2,)]


@pytest.mark.parametrize(
    ("before", "statements"),
    [
        (["DELETE FROM d.t"], "INSERT INTO d.t VALUES (4)"),
        (
            ["XA START 'x'", "INSERT INTO d.t VALUES (5)", "XA END 'x'"],
            "XA PREPARE 'x'; XA COMMIT 'x'",
        ),
        ([], "CREATE TABLE d.u (n int)"),
        (["SET sql_log_bin = 0"], "INSERT INTO d.t VALUES (6)"),
        ([], "CREATE UNDO TABLESPACE u ADD DATAFILE 'u.ibu'"),
    ],
)
def test_a_change_is_acknowledged_only_when_durable(server, threads, before, statements):
    with server.connect_by_tcp(tls=True) as client:
        query(client, "USE d", *before)
        for statement in statements.split("; "):
            with server.agent.withholding_vdl():
                answer = threads.submit(query, client, statement)
                assert_held(answer)
            answer.result(TIMEOUT_S)


def test_the_rpo_holds_a_commit_before_it_is_visible_and_no_read(server, threads):
    seen = "SELECT n FROM d.t WHERE n = 77"
    with server.connect_by_tcp(tls=False) as client, server.connect_by_tcp(tls=False) as other:
        server.agent.lease.limit_commits(-math.inf)
        try:
            answer = threads.submit(query, client, "INSERT INTO d.t VALUES (77)")
            assert_held(answer)
            assert query(other, seen) == []
        finally:
            server.agent.lease.limit_commits(math.inf)
        answer.result(TIMEOUT_S)
        assert query(other, seen) == [(77,)]


def test_a_commit_is_invisible_until_durable(server, threads):
    with server.agent.withholding_vdl():
        written = server.agent.counts().file_bytes
        answer = threads.submit(server.run, "INSERT INTO d.t VALUES (7)")
        until(lambda: server.agent.counts().file_bytes > written, "the write to the binlog")
        assert_held(answer)
        assert server.run("SELECT n FROM d.t WHERE n = 7") == []
    answer.result(TIMEOUT_S)
    assert server.run("SELECT n FROM d.t WHERE n = 7") == [(7,)]


@contextmanager
def suspended(server):
    process = psutil.Process(server.pid)
    process.suspend()
    try:
        until(lambda: process.status() == psutil.STATUS_STOPPED, "mysqld to stop")
        yield
    finally:
        process.resume()


@contextmanager
def offered(server):
    """A TCP client from 127.0.0.9, and the offer of its other end."""
    with socket.create_server(("127.0.0.1", 0)) as endpoint:
        client = socket.create_connection(endpoint.getsockname(), source_address=("127.0.0.9", 0))
        with client, endpoint.accept()[0] as end, Offer(end, str(server.agent.handover)) as offer:
            end.setblocking(False)
            with suspended(server):  # the shim allows only 0.1 s from accept() to the message
                assert offer.make() is None
            assert until(offer.answer, "the answer") is Outcome.TAKEN
            yield client, offer


@pytest.mark.parametrize("tls", [False, True])
def test_a_handed_over_client_is_a_tcp_client_with_its_own_address(server, tls):
    with offered(server) as (client, offer):
        with closing(server.connect_by_tcp(tls=tls, defer_connect=True)) as session:
            session.connect(client)
            assert query(session, "SELECT USER(), CURRENT_USER()") == [("app@127.0.0.9", "app@%")]
            assert query(session, "SELECT LENGTH(REPEAT('x', 9000000))") == [(9000000,)]
            assert offer.answer() is None
        assert until(offer.answer, "the carrier's end") is Outcome.REFUSED


def test_a_handed_over_client_is_not_localhost(server):
    # MySQL refuses an unknown account through a plugin that it picks at random.
    refusal = r"denied|mysql_native_password' is not loaded"
    with offered(server) as (client, _), pytest.raises(pymysql.OperationalError, match=refusal):
        pymysql.connect(user="root", defer_connect=True).connect(client)


def test_a_handover_without_a_client_disturbs_nobody(server):
    with socket.socket(socket.AF_UNIX) as carrier:
        carrier.connect(str(server.agent.handover))
        carrier.sendall(b"\0")
        assert carrier.recv(1) == b""
    with server.connect_by_tcp() as client:
        assert query(client, "SELECT 1") == [(1,)]


@pytest.mark.parametrize(
    "statement",
    [
        "CREATE TABLE d.z (n int) ROW_FORMAT=COMPRESSED",
        "CREATE TABLE d.z (n int) KEY_BLOCK_SIZE=16",
        "ALTER TABLE d.t ROW_FORMAT=COMPRESSED",
        "ALTER TABLE d.t KEY_BLOCK_SIZE=4, ALGORITHM=COPY",
        "CREATE TABLESPACE z ADD DATAFILE 'z.ibd' FILE_BLOCK_SIZE=8192",
    ],
)
def test_compressed_tables_are_refused(server, statement):
    with pytest.raises(pymysql.NotSupportedError, match="compressed"):
        server.run(statement)
    assert server.run("CHECK TABLE d.t")[0][3] == "OK"
    assert not list(server.data.glob("**/z.ibd"))


def test_a_fenced_writer_acknowledges_nothing_and_exits(threads):
    with new_server() as server:
        with server.agent.withholding_vdl():
            answer = threads.submit(server.run, "INSERT INTO d.t VALUES (8)")
            assert_held(answer)
            server.agent.fence()
            with pytest.raises(pymysql.OperationalError):
                answer.result(TIMEOUT_S)
        assert server.exit_code() == 70
        assert "this writer is fenced" in server.log.read_text()
