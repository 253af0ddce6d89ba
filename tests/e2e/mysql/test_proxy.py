"""Goal: RDS Proxy shares connections between MySQL's clients, and keeps their sessions apart.

Method: real drivers through a proxy with one free connection, and directly.
"""

from __future__ import annotations

import json
import random
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress
from pathlib import Path

import mysql.connector
import pymysql
import pytest
from pymysql.constants import CLIENT

from tests.e2e.mysql import cluster as direct
from tests.e2e.mysql.cluster import rows
from tests.support import npm
from tests.support.aws_account import Account
from tests.support.proxies import running_proxy
from tests.support.proxy_lab import run_lab_through
from tests.support.waiting import TIMEOUT_S, until

READERS = 1
USERS = ("alice", "bob")
SLEEPING = "select count(*) from information_schema.processlist where state = 'User sleep'"


@pytest.fixture(scope="module")
def account(cluster):
    return Account(cluster.boreal("aws-env"))


@pytest.fixture(scope="module")
def shared_proxy(cluster, account):
    cluster.run("create table items (n int auto_increment primary key, label longtext)")
    for user in USERS:
        cluster.run(
            f"create user {user} identified by 'pw-{user}'", f"grant all on boreal.* to {user}"
        )
    logins = {"boreal": cluster.config.fleet.master_password, **{x: f"pw-{x}" for x in USERS}}
    # A client without TLS gets a connection without it.
    with (
        cluster.with_settings(require_secure_transport="0"),
        running_proxy(account, "MYSQL", logins) as proxy,
    ):
        yield proxy
    cluster.run("drop user alice, bob")


@pytest.fixture
def proxy(cluster, shared_proxy):
    shared_proxy.reset()
    cluster.run("truncate items")
    return shared_proxy


@pytest.fixture
def one_connection(cluster, proxy):
    """Pinned clients hold all others."""
    with ExitStack() as stack:
        for _ in range(cluster.query("select @@max_connections")[0][0] // 100 - 1):
            rows(stack.enter_context(connect(proxy, ssl_disabled=True)), "set @pinned = 1")
        yield


def dsn(host, port=3306, user="alice"):
    return f"mysql://{user}:pw-{user}@{host}:{port}/boreal"


def connect(proxy, user="alice", **options):
    return direct.connect(dsn(proxy.host, user=user), **options)


def one(connection, sql, arguments=None):
    return rows(connection, sql, arguments)[0][0]


def test_clients_share_a_connection_and_keep_their_settings(proxy, one_connection):
    asked = "select connection_id(), @@time_zone, @@autocommit, @@character_set_client, 'é'"
    with connect(proxy) as plain, connect(proxy, autocommit=False) as other:
        rows(other, "set time_zone = '+09:00'")
        other.set_character_set("latin1")
        for _ in range(3):
            (mine,), (theirs,) = rows(plain, asked), rows(other, asked)
            assert mine[0] == theirs[0]
            assert (mine[2:], theirs[1:]) == ((1, "utf8mb4", "é"), ("+09:00", 0, "latin1", "é"))
            assert mine[1] != "+09:00"
        other.select_db("information_schema")
        assert [one(x, "select database()") for x in (plain, other)] == [
            "boreal",
            "information_schema",
        ]
        with connect(proxy, "bob") as bob:
            assert [one(x, "select current_user()") for x in (bob, plain)] == ["bob@%", "alice@%"]


def test_a_client_reads_the_results_of_its_own_last_statement(proxy, one_connection):
    with connect(proxy) as first, connect(proxy) as second:
        for client in (first, second):
            rows(client, "insert into items () values ()")
        assert [one(x, "select last_insert_id()") for x in (first, second)] == [1, 2]
        rows(first, "select cast('1x' as signed)")
        assert [each[1] for each in rows(first, "show warnings")] == [1292]
        assert rows(second, "show warnings") == []
        with pytest.raises(pymysql.Error, match="has served another client"):
            rows(first, "select row_count()")
        rows(first, "delete from items")
        assert one(first, "select row_count()") == 2


def test_procedures_and_batches_give_their_own_results(cluster, proxy, one_connection):
    cluster.run(
        "create procedure inserts() begin insert into items () values (); do 0; end",
        "create procedure no_autocommit() set autocommit = 0",
        "create procedure walks() begin declare c cursor for select 1; open c; select '', 2; end",
    )
    with connect(proxy) as other, connect(proxy, client_flag=CLIENT.MULTI_STATEMENTS) as client:
        assert rows(client, "call walks()") == [("", 2)]
        rows(other, "insert into items () values ()")
        rows(client, "insert into items (n) values (40)")
        assert one(client, "select last_insert_id()") == 0
        rows(client, "call inserts()")
        assert one(client, "select last_insert_id()") == 41
        rows(other, "do 1")
        assert one(client, "select last_insert_id()") == 41
        with connect(proxy) as changing:
            rows(changing, "call no_autocommit()")
        assert one(other, "select @@autocommit") == 1
        with client.cursor() as cursor:
            cursor.execute("delete from items; select row_count()")
            assert (cursor.nextset(), cursor.fetchall()) == (True, ((3,),))


def test_a_transaction_keeps_its_connection_also_after_an_error(proxy, one_connection):
    proxy.set_pool(ConnectionBorrowTimeout=0)
    flags = {"client_flag": CLIENT.MULTI_STATEMENTS}
    with connect(proxy, **flags) as other:
        with connect(proxy, **flags) as client:
            with pytest.raises(pymysql.IntegrityError), client.cursor() as cursor:
                cursor.execute("begin; insert into items (n) values (1), (1)")
            rows(client, "insert into items (n) values (2)")
            for size in (1, 40_000):
                with pytest.raises(pymysql.OperationalError, match="Timed-out waiting to acquire"):
                    rows(other, "select %s", ["x" * size])
            proxy.set_pool(ConnectionBorrowTimeout=120)
        assert one(other, "select count(*) from items") == 0


def test_a_pinned_clients_state_ends_with_it(proxy, one_connection):
    with connect(proxy) as pinned:
        rows(pinned, "create temporary table scratch select get_lock('held', 0)")
        assert one(pinned, "select count(*) from scratch") == 1
    with connect(proxy) as client:
        assert one(client, "select get_lock('held', 100)") == 1
    proxy.await_log("The client created a temporary table")


def _results(host, port, file):
    with direct.connect(dsn(host, port), local_infile=True, max_allowed_packet=1 << 26) as client:
        rows(client, "load data local infile %s into table items (label)", [str(file)])
        found = [rows(client, "select label from items order by n")]
        rows(client, "create procedure twice() begin select 1; select 2, 3; end")
        found += [rows(client, "call twice()"), rows(client, "drop procedure twice")]
        found.append(rows(client, "select repeat('x', 0xFFFFFF - 4), md5(%s)", ["y" * (17 << 20)]))
        rows(client, "truncate items")
    login = {"user": "alice", "password": "pw-alice", "database": "boreal"}
    with mysql.connector.connect(host=host, port=port, **login) as client:
        client.reset_session()
        with client.cursor(prepared=True) as cursor:
            for n in range(3):
                cursor.execute("select ? + 1, ?", (n, "ü"))
                found.append(cursor.fetchall())
    return found


def test_drivers_get_the_same_results_as_directly(cluster, proxy, tmp_path):
    file = tmp_path / "rows"
    file.write_text("".join(f"label {n}\n" for n in range(20_000)))
    is_equal = _results(proxy.host, 3306, file) == _results("127.0.0.1", cluster.port, file)
    assert is_equal


@pytest.mark.long
def test_mysql2_gets_the_same_results_as_directly(cluster, proxy, tmp_path):
    proxy.set_pool(MaxConnectionsPercent=50)
    directory = npm.installed(Path(__file__).with_name("clients"), tmp_path)
    proxied, plain = (
        json.loads(npm.run(["node", "proxy.mjs"], directory, {"DSN": each}))
        for each in (dsn(proxy.host), dsn("127.0.0.1", cluster.port))
    )
    assert proxied == plain
    assert proxied[-1] == [{"interrupted": 1}]


def test_kill_query_reaches_the_statement_of_the_same_user(cluster, proxy, one_connection):
    with connect(proxy, "bob") as bob, connect(proxy) as busy, connect(proxy) as killer:
        with ThreadPoolExecutor() as threads:
            running = threads.submit(one, busy, "select sleep(1000)")
            until(lambda: cluster.query(SLEEPING) == [(1,)], "the statement")
            with pytest.raises(pymysql.Error, match="Unknown thread id"):
                rows(bob, f"kill query {busy.thread_id()}")
            rows(killer, f"kill query {busy.thread_id()}")
            assert running.result() == 1
        assert one(busy, "select 2") == 2


def test_logins_by_each_plugin_and_by_token(cluster, account, proxy):
    verified = {"ssl_ca": str(cluster.config.fleet.tls_dir / "ca.crt"), "ssl_verify_identity": True}
    cluster.run("alter user alice identified by 'pw-alice'")  # the server's cache forgets it
    with connect(proxy, ssl_disabled=True, database="information_schema") as client:
        assert rows(client, "show status like 'Ssl_cipher'") == [("Ssl_cipher", "")]
    master, alice, bob = proxy.auth
    native = {**bob, "ClientPasswordAuthType": "MYSQL_NATIVE_PASSWORD"}
    proxy.modify(Auth=[master, {**alice, "IAMAuth": "REQUIRED"}, native], RequireTLS=True)
    proxy.set_pool(InitQuery="set time_zone = '+02:00'; set sql_safe_updates = 1")
    token = account.client("rds").generate_db_auth_token(proxy.host, 3306, "alice")
    for user, password in (("alice", token), ("bob", "pw-bob")):
        with connect(proxy, user, password=password, **verified) as client:
            assert rows(client, "select @@time_zone, @@sql_safe_updates") == [("+02:00", 1)]
    for user, options, message in (
        ("alice", {}, "IAM authentication failed"),
        ("bob", {"password": "other"}, "is wrong"),
        ("bob", {"ssl_disabled": True}, "requires TLS"),
        ("bob", {"database": "mysql"}, "Access denied"),
    ):
        with pytest.raises(pymysql.OperationalError, match=message):
            connect(proxy, user, **options)


def test_bad_input_ends_only_its_client(cluster, proxy):
    proxy.set_pool(MaxConnectionsPercent=50)
    rng = random.Random(1)
    login = b"\x3c\0\0\1\x08\x82\x28\0" + bytes(28) + b"alice\0\2xyboreal\0other\0" + bytes(6)
    commands = b"\x09\0\0\0\3select 1\1\0\0\0\x0e\7\0\0\0\2boreal\x09\0\0\0\x16select ?"
    with connect(proxy) as bystander:
        for turn in range(200):
            data = bytearray(commands if turn % 2 else login)
            for _ in range(rng.randrange(1, 4)):
                data[rng.randrange(len(data))] = rng.choice([0, 255, rng.randrange(32)])
            with ExitStack() as stack, suppress(ConnectionError):
                if turn % 2:
                    sock = stack.enter_context(connect(proxy, ssl_disabled=True))._sock
                else:
                    sock = stack.enter_context(
                        socket.create_connection((proxy.host, 3306), TIMEOUT_S)
                    )
                sock.sendall(data)
                sock.shutdown(socket.SHUT_WR)
                while sock.recv(65536):
                    continue
            assert one(bystander, "select %s", [turn]) == turn
    assert '"exception"' not in cluster.boreal("logs", "aws", "--lines=100000")


def test_idle_clients_outlast_a_failover(cluster, proxy):
    proxy.set_pool(MaxConnectionsPercent=50)
    readers, who = proxy.add_reader_endpoint(), "select @@aurora_server_id"
    with connect(proxy) as idle, connect(proxy) as busy, connect(proxy, host=readers) as reading:
        rows(idle, "set time_zone = '+09:00'")
        writer, reader = one(idle, who), one(reading, who)
        busy.begin()
        rows(busy, "insert into items () values ()")

        cluster.boreal("failover")

        assert rows(idle, f"{who}, @@time_zone, count(*) from items") == [(reader, "+09:00", 0)]
        until(lambda: one(reading, who) == writer, "the former writer to serve reads")
        with pytest.raises(pymysql.Error):
            busy.commit()


@pytest.mark.long
@pytest.mark.expects("restart", "failover")
def test_the_labs_checks_pass_through_it(cluster, proxy, tmp_path):
    proxy.set_pool(MaxConnectionsPercent=5)
    run_lab_through(cluster, proxy.host, 3306, 4, tmp_path)
