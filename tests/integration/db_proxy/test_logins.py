"""Goal: a login through the proxy has the result that it would have at the database now.

Method: the proxy's process in front of one server, with a pool that already has a connection.
"""

from __future__ import annotations

import re
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from functools import partial
from types import SimpleNamespace

import psycopg
import pymysql
import pytest

from aws_api.proxy.children import ChildProxies
from boreal.local.ports import accepts, free_ports
from boreal.names import HOST
from boreal.rpc import delimited
from boreal.rpc.generated.proxy_pb2 import ProxyConfig, ToProxy
from boreal.security import certificates
from tests.support.prepared_mysql import run
from tests.support.prepared_postgres import prepared_postgres
from tests.support.waiting import TIMEOUT_S, until

PASSWORD = "example-only"
POSTGRES_BANS = {
    "drop role {}": "password authentication failed",
    "alter role {} nologin": "not permitted to log in",
    "alter role {} password 'other'": "password authentication failed",
    "alter role {} valid until '2020-01-01'": "password authentication failed",
    "revoke clients from {}": "permission denied for database",
}
MYSQL_BANS = {
    "drop user {}": "Access denied",
    "alter user {} account lock": "Account is locked",
    "alter user {} identified by 'other'": "Access denied",
    "alter user {} password expire": "password has expired",
    "revoke all on boreal.* from {}": "to database 'boreal'",
}
BANNED = [f"banned{n}" for n in range(5)]
USERS = ["app", "limited", "legacy", *BANNED]


@contextmanager
def proxy_for(engine, port, tls):
    certificates.issue(tls, ["proxy"])
    ports, target = free_ports(2), {"address": f"{HOST}:{port}", "instances": 1}
    config = ProxyConfig(
        engine=engine,
        listeners=[
            {"id": str(n), "host": HOST, "port": ports[n], "read_only": bool(n)} for n in (0, 1)
        ],
        writer=target,
        readers=target,
        logins=[{"user": each, "password": PASSWORD} for each in USERS],
        tls_directory=str(tls / "proxy"),
        idle_client_timeout_s=600,
        borrow_timeout_s=600,
        max_connections_percent=100,
        max_idle_percent=100,
        paused=True,
    )
    children = ChildProxies()
    with children.connect("proxy") as link:

        def configure():
            link.sendall(delimited.encode(ToProxy(config=config)))

        try:
            configure()
            until(lambda: all(map(accepts, ports)), "the proxy")
            yield SimpleNamespace(ports=ports, config=config, configure=configure, tls=tls)
        finally:
            children.stop("proxy")


def await_refusals(log_in, change, bans):
    def refusal(user):
        try:
            log_in(user).close()
        except (psycopg.Error, pymysql.Error) as error:
            return str(error)

    for user, ban in zip(BANNED, bans, strict=True):
        assert refusal(user) is None
        change(ban.format(user))
    with ThreadPoolExecutor(len(BANNED)) as threads:
        found = threads.map(lambda user: until(partial(refusal, user), "a refusal"), BANNED)
        for expected, message in zip(bans.values(), found, strict=True):
            assert re.search(expected, message)


# --- PostgreSQL ----------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def postgres(tmp_path_factory):
    (port,) = free_ports(1)
    settings = {"listen_addresses": HOST, "port": str(port), "cluster_name": "db-2"}
    with (
        prepared_postgres(settings) as server,
        proxy_for("postgres", port, tmp_path_factory.mktemp("tls")) as proxy,
    ):
        server.let_in("host all all all scram-sha-256")
        server.run(
            "create role clients; create table t (n serial); grant all on t, t_n_seq to clients",
            "revoke connect on database postgres from public",
            "grant connect on database postgres to clients",
            *(f"create user {each} password '{PASSWORD}' in role clients" for each in USERS),
        )
        proxy.server = server
        yield proxy


@pytest.fixture
def own_defaults(postgres):
    """Resets the defaults that a test gives to the role, the database and the server."""
    yield
    targets = ("role app", "database postgres", "system")
    postgres.server.run(*(f"alter {each} reset all" for each in targets), "select pg_reload_conf()")


def to_postgres(proxy, user="app", **options):
    url = f"postgresql://{user}:{PASSWORD}@{HOST}:{proxy.ports[0]}/postgres?sslmode=disable"
    return psycopg.connect(url, autocommit=True, connect_timeout=int(TIMEOUT_S), **options)


def test_a_user_that_postgresql_refuses_stops_logging_in(postgres):
    await_refusals(partial(to_postgres, postgres), postgres.server.run, POSTGRES_BANS)


@pytest.mark.usefixtures("own_defaults")
def test_new_clients_get_postgresqls_present_defaults(postgres):
    def seen():
        with to_postgres(postgres) as client:
            greeted = client.info.parameter_status("TimeZone")
            asked = "select current_setting('TimeZone'), current_setting('my.tenant', true)"
            return greeted, *client.execute(asked).fetchone()

    seen()
    for change, zone, tenant in (
        ("alter system set timezone = 'Asia/Tokyo'", "Asia/Tokyo", None),
        ("alter database postgres set timezone = 'Asia/Dubai'", "Asia/Dubai", None),
        ("alter role app set my.tenant = 7", "Asia/Dubai", "7"),
    ):
        postgres.server.run(change, "select pg_reload_conf()")
        until(lambda wanted=(zone, zone, tenant): seen() == wanted, change)


@pytest.mark.parametrize(
    "change",
    [
        "alter role app set search_path = other",
        "alter role app set my.region = 1",
        "alter database postgres set timezone = 'Asia/Seoul'",
    ],
)
@pytest.mark.usefixtures("own_defaults")
def test_a_client_is_disconnected_rather_than_given_new_defaults(postgres, change):
    def after(sql):
        ended = "select pg_terminate_backend(pid, 60000) from pg_stat_activity"
        postgres.server.run(sql, ended + " where usename = 'app'")
        to_postgres(postgres).close()

    with to_postgres(postgres, options=f"-c my.case={len(change)}") as client:
        after("alter database template1 set jit = off; alter role limited set jit = off")
        assert client.execute("select 1").fetchone() == (1,)
        after(change)
        with pytest.raises(psycopg.OperationalError, match=r"role or database.*Connect again"):
            client.execute("select 1")
        assert client.closed


def test_a_client_is_disconnected_rather_than_given_a_new_init_query(postgres):
    def keeps_working():
        assert client.execute("show work_mem").fetchone() != ("55MB",)

    with to_postgres(postgres) as client:
        postgres.config.init_query = "set work_mem = '55MB'"
        postgres.configure()
        with pytest.raises(psycopg.OperationalError, match="InitQuery"):
            until(keeps_working, "the client's end")


def test_a_user_logs_in_although_the_pool_has_its_last_connection(postgres):
    def backend():
        with to_postgres(postgres, "limited") as client:
            return client.execute("select pg_backend_pid()").fetchone()

    postgres.server.run("alter role limited connection limit 1")
    first = backend()
    until(lambda: backend() != first, "the connection to make way for a new login")


def test_force_ssl_refuses_a_client_without_tls(postgres):
    with postgres.server.connect() as admin:
        admin.execute("alter system set rds.force_ssl = on").execute("select pg_reload_conf()")
        try:
            with pytest.raises(psycopg.OperationalError, match="no encryption"):
                until(lambda: to_postgres(postgres).close(), "a refusal")
        finally:
            admin.execute("alter system reset rds.force_ssl").execute("select pg_reload_conf()")


def test_direct_tls_gets_a_renewed_certificate(postgres):
    context = ssl.create_default_context(cafile=postgres.tls / "ca.crt")
    context.set_alpn_protocols(["postgresql"])

    def serial():
        plain = socket.create_connection((HOST, postgres.ports[0]), TIMEOUT_S)
        with context.wrap_socket(plain, server_hostname=HOST) as client:
            return client.getpeercert()["serialNumber"]

    former = serial()
    (postgres.tls / "proxy" / "server.crt").unlink()
    certificates.issue(postgres.tls, ["proxy"])
    postgres.configure()  # saves the wait for its next look at the files
    until(lambda: serial() != former, "the new certificate")


def test_a_read_only_endpoint_takes_no_write_after_a_promotion(postgres):
    server = postgres.server
    server.stop()
    (server.data / "standby.signal").touch()
    server.engine.account.own(server.data / "standby.signal")
    server.start()
    with to_postgres(postgres, port=postgres.ports[1], options="-c boreal.reader_only=0") as client:
        client.execute("set work_mem = '5MB'")
        server.run("select pg_promote()")
        for write in (
            "insert into t values (1)",
            "set transaction read write; select nextval('t_n_seq')",
            "set transaction read write; truncate t",
        ):
            with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
                client.execute(write)
        assert client.execute("select count(*) from t").fetchone() == (0,)

        postgres.config.readers.writer = "db-2"
        postgres.configure()
        with pytest.raises(psycopg.OperationalError):
            until(lambda: not client.execute("select 1"), "the pinned client's end")


# --- MySQL ---------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def mysql(mysqld, tmp_path_factory):
    with (
        mysqld.admin() as admin,
        proxy_for("mysql", mysqld.config.postgres_port, tmp_path_factory.mktemp("tls")) as proxy,
    ):
        proxy.run = partial(run, admin)
        for user in USERS:
            proxy.run(f"create user {user} identified by '{PASSWORD}'")
            proxy.run(f"grant all on boreal.* to {user}")
        yield proxy


def to_mysql(proxy, user="app", **options):
    login = {"user": user, "password": PASSWORD, "database": "boreal"}
    return pymysql.connect(host=HOST, port=proxy.ports[0], autocommit=None, **login, **options)


def test_a_user_that_mysql_refuses_stops_logging_in(mysql):
    await_refusals(partial(to_mysql, mysql), mysql.run, MYSQL_BANS)


def test_the_proxy_answers_a_request_for_sha256_password(mysql):
    """MySQL also sends it for some unknown users."""
    mysql.run(f"alter user legacy identified with sha256_password by '{PASSWORD}'")
    for options in ({"ssl": {"check_hostname": False}}, {"ssl_disabled": True}):
        with to_mysql(mysql, "legacy", **options) as client:
            assert run(client, "select current_user()")[0][0] == "legacy@%"


def test_only_new_clients_get_mysqls_present_defaults(mysql):
    def seen(what):
        with to_mysql(mysql) as client:
            return run(client, f"select {what}")[0][0]

    first, logins = seen("connection_id()"), partial(mysql.run, "show status like 'Connections'")
    before = logins()
    mysql.run("create table boreal.unrelated (n int primary key)")
    until(lambda: seen("1") and logins() != before, "the next check of the login")
    assert seen("connection_id()") == first

    both = "concat(@@time_zone, ' ', @@autocommit)"
    with to_mysql(mysql) as earlier:
        former = run(earlier, f"select {both}")
        mysql.run("set global time_zone = '+09:00', global autocommit = 0")
        until(lambda: seen(both) == "+09:00 0", "the new defaults")
        assert run(earlier, f"select {both}") == former
        assert seen(both) == "+09:00 0"
        assert seen("connection_id()") == seen("connection_id()")
    mysql.run("set global autocommit = 1")


def test_a_connection_is_open_before_a_clients_first_statement(mysql):
    """MariaDB's JDBC driver waits only half a second for that statement."""
    with to_mysql(mysql, "limited") as busy:
        run(busy, "begin")
        client = to_mysql(mysql, "limited", defer_connect=True)
        client.set_character_set = lambda *_: None  # it would be the first statement
        client.connect()
        with client:
            listed = mysql.run("select id from information_schema.processlist")
            assert run(client, "select connection_id()")[0] in listed
