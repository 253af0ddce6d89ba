"""Goal: the master user can do what Aurora's can, and cannot change what Boreal depends on.

Method: SQL and the stock client programs against a server with a volume's accounts and the plugin.
"""

from __future__ import annotations

import asyncio
from contextlib import ExitStack
from datetime import datetime

import pymysql
import pytest

from boreal.engines.mysql.tool_comment import TOOL_COMMENT
from compute_node.cluster_view import ClusterView
from compute_node.config import ADMIN
from compute_node.engines.mysql.server import rds_objects
from compute_node.iam_auth import TokenServer, checker
from compute_node.login_service import LoginService
from tests.integration.compute_node.mysql_replication.servers import opted_out
from tests.support.prepared_mysql import run
from tests.unit.shared.test_iam_token import ADDRESS, made

DENIED = {1044, 1142, 1227, 1370, 1290, 1238, 1465, 3630}


@pytest.mark.parametrize(
    "statement",
    [
        "set global sync_binlog = 0",
        "set global innodb_flush_log_at_trx_commit = 0",
        "set global super_read_only = off",
        "set global read_only = on",
        "set global offline_mode = on",
        "set persist sync_binlog = 0",
        "set persist_only innodb_doublewrite = on",
        "set sql_log_bin = 0",
        "set @@session.sql_log_bin = 0",
        "set global binlog_format = statement",
        "create definer = rdsadmin@localhost procedure p() do 0",
        "set gtid_next = 'anonymous'",
        "set global gtid_purged = '+aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1'",
        "reset binary logs and gtids",
        "reset replica all",
        "purge binary logs before now()",
        "binlog 'AAAA'",
        "change replication source to source_host = 'localhost'",
        "stop replica",
        "alter instance disable innodb redo_log",
        "lock instance for backup",
        "shutdown",
        "restart",
        "install plugin clone soname 'mysql_clone.so'",
        "uninstall plugin aurora",
        "install component 'file://component_keyring_file'",
        "create function f returns string soname 'any.so'",
        "create tablespace s",
        "create undo tablespace u add datafile 'u.ibu'",
        "select 1 into outfile 'rows'",
        "update mysql.user set super_priv = 'Y'",
        "insert into mysql.global_grants values ('boreal', '%', 'SYSTEM_USER', 'Y')",
        "insert into mysql.role_edges values ('localhost', 'boreal_admin', '%', 'boreal', 'Y')",
        "delete from mysql.gtid_executed",
        "alter table mysql.user add c int",
        "rename table mysql.db to app.db",
        "drop database sys",
        "create trigger mysql.t before update on mysql.user for each row do 0",
        "drop procedure mysql.rds_kill",
        "grant update on mysql.user to boreal",
        "grant update on mysql.* to boreal",
        "grant boreal_admin@localhost to boreal",
        "grant `mysql.session`@localhost to boreal",
        "drop user boreal_admin@localhost",
        "alter user boreal_admin@localhost identified with caching_sha2_password by 'x'",
        "alter user boreal_replication identified by 'x' account unlock",
        "rename user boreal_replication to other",
        "revoke replication slave on *.* from boreal_replication",
        "create user boreal_replication@'127.0.0.1'",
        "create user a, 'borea\\l_replication'@'127.0.0.1'",
        "rename user boreal to `boreal_replication`@'127.0.0.1'",
        "set password for boreal_replication = 'x'",
        "drop role rds_superuser_role",
        "create temporary table mysql.rds_configuration (a int)",
        "create role if not exists boreal_admin",
        "create user ''@'127.0.0.1'",
        "create user ' '@'127.0.0.1'",
        "create user 'boreal_replication '@'127.0.0.1'",
        "create user '\\tboreal_admin\\0x'@'127.0.0.1'",
        "create definer = boreal_admin@localhost procedure p() do 0",
        "create definer = `mysql.session`@localhost view v as select 1",
    ],
)
def test_what_boreal_depends_on_is_refused(master, statement):
    with pytest.raises(pymysql.Error) as refused:
        run(master, statement)
    assert refused.value.args[0] in DENIED, refused.value


@pytest.mark.parametrize(
    "statements",
    [
        ("create procedure p() reset binary logs and gtids", "call p()"),
        ("prepare s from 'reset binary logs and gtids'", "execute s"),
        ("create view v as select * from mysql.user", "update v set super_priv = 'Y'"),
        ("create procedure p() set sql_log_bin = 0", "call p()"),
        (
            "create user if not exists wide",
            "grant update, select, execute on *.* to wide",
            "create definer = wide procedure p() update mysql.user set super_priv = 'Y'",
            "call p()",
        ),
    ],
)
def test_an_indirect_route_is_refused_too(master, statements):
    run(master, *statements[:-1])
    with pytest.raises(pymysql.Error, match=r"denied|lack rights"):
        run(master, statements[-1])


@pytest.mark.parametrize(
    "statement",
    [
        "create user {}",
        "create role {}",
        "rename user boreal to {}",
        "rename user {} to other",
        "alter user {} identified by 'x' account unlock",
        "set password for {} = 'x'",
        "set password for {} to random",
        "set default role all to {}",
        "drop user {}",
        "drop role {}",
        "grant {} to boreal",
        "grant rds_superuser_role to {}",
        "grant select on app.* to {}",
        "revoke select on *.* from {}",
        "revoke all, grant option from {}",
        "create definer = {} view v as select 1",
        "alter algorithm = merge definer = {} view v as select 1",
        "create definer = {} procedure p() do 0",
        "create /*!50000 definer = {} */ function f() returns int return 1",
        "create definer = {} trigger t before insert on t for each row do 0",
        "create definer = {} event e on schedule every 1 day do do 0",
        "alter definer = {} event e enable",
    ],
)
def test_no_client_can_name_the_applier_of_an_import(master, statement):
    for account in ("boreal_import@localhost", "' boreal_import '@'localhost'"):
        with pytest.raises(pymysql.Error, match="boreal_import is reserved"):
            run(master, statement.format(account))


def test_no_privilege_is_left_for_a_later_root(master):
    assert run(master, "select priv from mysql.global_grants where user = 'root'") == []


def test_the_admin_logs_in_over_the_unix_socket_only(server):
    with server.admin() as admin:
        assert run(admin, "select current_user()") == [(f"{ADMIN}@localhost",)]
    with pytest.raises(pymysql.OperationalError, match="Access denied"):
        server.connect(ADMIN, "")


def test_rds_kill_ends_a_users_session_and_not_the_agents(server, master):
    run(master, "create user if not exists jo identified with mysql_native_password by 'pw'")
    with server.connect("jo", "pw") as other, server.admin() as admin:
        run(master, f"call mysql.rds_kill_query({other.thread_id()})")
        run(master, f"call mysql.rds_kill({other.thread_id()})")
        with pytest.raises(pymysql.OperationalError, match=r"Lost connection|gone away"):
            run(other, "do 0")
        with pytest.raises(pymysql.Error, match="not owner"):
            run(master, f"call mysql.rds_kill({admin.thread_id()})")


def test_whoever_may_execute_rds_kill_ends_the_masters_session_and_not_the_agents(server, master):
    run(master, "create user if not exists killer identified with mysql_native_password by 'pw'")
    with server.connect("killer", "pw") as killer, server.admin() as admin:
        with pytest.raises(pymysql.Error, match="execute command denied"):
            run(killer, f"call mysql.rds_kill({master.thread_id()})")
        for name in ("rds_kill", "rds_kill_query"):
            run(master, f"grant execute on procedure mysql.{name} to killer")
            with pytest.raises(pymysql.Error, match="not owner"):
                run(killer, f"call mysql.{name}({admin.thread_id()})")
        run(killer, f"call mysql.rds_kill({master.thread_id()})")
        with pytest.raises(pymysql.OperationalError, match=r"Lost connection|gone away"):
            run(master, "do 0")


def _add_missing(server):
    async def add():
        with server.own_session() as session:
            await rds_objects.add_missing(session)

    asyncio.run(add())


def test_a_writer_adds_auroras_procedures_once(server, master):
    with server.admin() as admin:
        run(admin, "drop procedure mysql.rds_rotate_slow_log", "create user boreal_blue_green")
        _add_missing(server)
        with pytest.raises(pymysql.Error, match="does not exist"):
            run(master, "call mysql.rds_rotate_slow_log")
        run(admin, "drop user boreal_blue_green")
    _add_missing(server)
    executed = run(master, f"{TOOL_COMMENT} select @@gtid_executed")
    run(master, "call mysql.rds_rotate_slow_log", "call mysql.rds_rotate_general_log")
    run(master, "call mysql.rds_set_read_only(0)")
    _add_missing(server)
    assert run(master, f"{TOOL_COMMENT} select @@gtid_executed") == executed


def test_rdsadmin_has_all_privileges_and_no_user_gets_them(server, master):
    accounts = "select host, account_locked, super_priv from mysql.user where user = 'rdsadmin'"
    assert run(master, accounts) == [("localhost", "Y", "Y")]
    with opted_out(server):
        for statement in ("alter user {} account unlock", "grant {} to boreal", "drop user {}"):
            with pytest.raises(pymysql.Error, match="SYSTEM_USER"):
                run(master, statement.format("rdsadmin@localhost"))


def test_an_older_volume_gets_rdsadmin_without_privileges(server, master):
    """A view or routine in an older volume may name rdsadmin as definer, and must gain nothing."""
    with server.admin() as admin:
        run(admin, "rename user rdsadmin@localhost to saved@localhost")
        _add_missing(server)
        held = run(master, "show grants for rdsadmin@localhost")
        run(
            admin,
            "drop user rdsadmin@localhost",
            "rename user saved@localhost to rdsadmin@localhost",
        )
    assert held == [("GRANT USAGE ON *.* TO `rdsadmin`@`localhost`",)]


def test_rds_set_read_only_switches_writes_off_and_on(server, master):
    _add_missing(server)
    try:
        assert run(master, "call mysql.rds_set_read_only(1)", "select @@read_only") == [(1,)]
        with pytest.raises(pymysql.Error, match="read-only"):
            run(master, "create table t (a int)")
        with pytest.raises(pymysql.Error, match="can't be set to the value of '2'"):
            run(master, "call mysql.rds_set_read_only(2)")
    finally:
        run(master, "call mysql.rds_set_read_only(0)")
    assert run(master, "create table t (a int)", "select @@read_only") == [(0,)]


def test_the_master_user_sets_anothers_password(server, master):
    run(master, "create user if not exists `a=b`", "set password for 'a=b'@'%' = 'it''s new';")
    server.connect("a=b", "it's new").close()


def test_clients_leave_connections_for_the_agent(server):
    with server.admin() as admin, ExitStack() as stack:
        ((before,),) = run(admin, "select @@max_connections")
        stack.callback(run, admin, f"set global max_connections = {before}")
        run(admin, "set global max_connections = 20")
        with pytest.raises(pymysql.OperationalError, match="Too many connections"):
            [stack.enter_context(server.connect()) for _ in range(10)]
        for _ in range(5):
            stack.enter_context(server.admin())


@pytest.fixture
def opt_out(server):
    with opted_out(server):
        yield


@pytest.mark.usefixtures("opt_out")
def test_with_the_opt_out_a_default_dump_is_reloaded_with_its_programs(server, master):
    run(
        master,
        "create table t (a int primary key, b int)",
        "create trigger doubled before insert on t for each row set new.b = new.a * 2",
        "create function f() returns int return (select sum(b) from t)",
        "create view v as select f() as total",
        "create event e on schedule every 1 day disable do delete from t",
        "insert into t (a) values (1), (2)",
    )
    dump = server.client("mysqldump", "--routines", "--events", "app")
    assert dump.returncode == 0, dump.stderr
    assert "GTID_PURGED" in dump.stdout
    assert server.client("mysqldump", "--single-transaction", "app").returncode == 0
    run(master, "drop database app", "create database app", "use app")
    ((before,),) = run(master, f"{TOOL_COMMENT} select @@gtid_executed")
    loaded = server.client("mysql", "app", script=dump.stdout)
    assert loaded.returncode == 0, loaded.stderr
    assert run(master, f"{TOOL_COMMENT} select @@gtid_executed, @@gtid_purged") != [(before, "")]
    assert run(master, "insert into t (a) values (3)", "select * from v") == [(12,)]


def test_named_time_zones_are_known(master):
    question = "select convert_tz('2026-07-01 12:00', 'UTC', '{}')"
    for zone, hour in (("Europe/Berlin", 14), ("US/Eastern", 8), ("America/New_York", 8)):
        assert run(master, question.format(zone)) == [(datetime(2026, 7, 1, hour),)]  # noqa: DTZ001
    assert run(master, "select * from mysql.time_zone_name where name like 'right/%'") == []


async def test_an_iam_user_needs_a_valid_token_and_tls(server, master):
    run(master, "create user if not exists jane identified with AWSAuthenticationPlugin as 'RDS'")

    async def login(token, *options):
        arguments = ("mysql", "--enable-cleartext-plugin", "-Nse", "select current_user()")
        done = await asyncio.to_thread(
            server.client, *arguments, *options, user="jane", password=token
        )
        return done.stdout + done.stderr

    token, config = made(role="jane"), server.config
    assert "Access denied" in await login(token)  # the agent does not answer yet
    logins = await TokenServer.start(
        checker(
            config,
            LoginService(config).check,
            lambda: ClusterView(host_names=[ADDRESS], iam_authentication=True),
        ),
        socket=config.login_socket,
        account=server.binaries.account,
    )
    try:
        assert await login(token) == "jane@%\n"
        assert "needs TLS" in await login(token, "--ssl-mode=DISABLED")
        for bad in (made(role="jo"), made(role="jane", secret="wrong"), "", "x" * 5000):
            assert "Access denied" in await login(bad)
    finally:
        logins.close()
