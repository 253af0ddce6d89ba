"""Goal: users have the binlog that their settings would give them on Aurora.

Method: SQL, the dump commands and mysqldump against one server, restarted for each group of tests.
"""

from __future__ import annotations

import asyncio
import struct
from contextlib import contextmanager
from dataclasses import replace

import pymysql
import pytest
from pymysql.constants import COMMAND

from boreal.engines.mysql.binlog import base_name
from boreal.engines.mysql.tool_comment import TOOL_COMMENT
from boreal.model import like_aurora
from compute_node.engines.mysql.server.user_settings import UserSettings
from tests.support.prepared_mysql import run

_TRUST = "log_bin_trust_function_creators"
_TRIGGER = "create trigger one before insert on t for each row set new.a = 1"
_NON_BLOCKING = 1
_COM_RESET_CONNECTION = 31


@contextmanager
def _started(server, *, writer=True, **chosen):
    before = server.config
    server.config = replace(before, aurora_version="3.08.2")
    settings = UserSettings(server.config)
    settings.take(chosen)
    try:
        server.start(settings, writer=writer)
        yield settings
    finally:
        server.config = before


@pytest.fixture(scope="module", autouse=True)
def restored(server):
    yield
    server.start()


def _error(session, statement):
    """The number of the statement's error, or None."""
    try:
        run(session, statement)
    except pymysql.Error as error:
        return error.args[0]
    return None


def _dump(server, *, by_gtids=False):
    """Ask for the binlog as a replica does. Raises pymysql.Error unless an event follows."""
    with server.connect() as session:
        run(session, "set @source_binlog_checksum = 'CRC32'")
        if by_gtids:  # no file name, and an empty set
            request = struct.pack("<HIIQIQ", _NON_BLOCKING, 9, 0, 4, 8, 0)
            session._execute_command(COMMAND.COM_BINLOG_DUMP_GTID, request)
        else:
            request = struct.pack("<IHI", 4, _NON_BLOCKING, 9)
            session._execute_command(COMMAND.COM_BINLOG_DUMP, request)
        session._read_packet()


def _variables(session, *names):
    shown = dict(run(session, "show variables"))
    assert all(
        dict(run(session, f"show global variables like '{x}'"))[x] == shown[x] for x in names
    )
    return [shown.get(name) for name in names]


def test_with_the_opt_out_all_is_accepted_and_logged(server):
    with _started(server, **{like_aurora.SETTING: "0"}), server.connect() as master:
        assert run(master, "select @@log_bin, @@gtid_mode") == [(0, "OFF_PERMISSIVE")]
        assert run(master, "show binary logs")
        run(master, "flush tables with read lock", "unlock tables", "SET @@SESSION.SQL_LOG_BIN= 0")
        _dump(server)
    log = (server.config.data_dir / "mysqld.log").read_text()
    for rule in ("binary_logs", "binlog_dump", "global_read_lock", "dump_settings"):
        assert log.count(f"Aurora would refuse this ({rule})") == 1


@pytest.fixture(scope="class")
def defaults(server):
    with _started(server):
        yield


@pytest.fixture(scope="class")
def settings(server):
    with _started(server, binlog_format="row", performance_schema="1") as settings:
        yield settings


@pytest.mark.usefixtures("defaults")
class TestWithoutBinlogFormat:
    def test_the_variables_say_that_it_is_off(self, master):
        names = ("log_bin", "log_bin_basename", "gtid_mode", "enforce_gtid_consistency", _TRUST)
        assert _variables(master, *names) == ["OFF", "", "OFF_PERMISSIVE", "OFF", "OFF"]
        question = "select @@log_bin, @@binlog_format, @@gtid_executed, @@global.gtid_purged"
        assert run(master, question) == [(0, "ROW", "", "")]
        table = "select variable_value from performance_schema.global_variables"
        assert run(master, f"{table} where variable_name = 'gtid_executed'") == [("",)]

    def test_the_performance_schema_is_off_for_clients_only(self, server, master):
        threads = "select @@performance_schema, count(*) > 0 from performance_schema.threads"
        for query in (threads, f"{threads} where thread_id = 1"):
            assert run(master, query) == [(0, 0)]
            assert run(master, f"{TOOL_COMMENT} {query}") == [(1, 1)]
        with server.admin() as admin:
            setup = "table performance_schema.setup_consumers"
            before = run(admin, setup)
            run(master, "update performance_schema.setup_consumers set enabled = 'YES'")
            assert run(admin, setup) == before
        assert _variables(master, "performance_schema") == ["OFF"]
        assert run(master, "table performance_schema.global_status")

    def test_no_statement_or_client_finds_it(self, server, master):
        assert _error(master, "show binary logs") == 1381
        for statement in ("show master status", "show binlog events"):
            assert run(master, statement) == []
        assert run(master, "prepare s from 'show master status'", "execute s") == []
        assert run(master, "select 1") == [(1,)]
        for by_gtids in (False, True):
            with pytest.raises(pymysql.Error, match=r"1236.*Binary log is not open.*binlog_format"):
                _dump(server, by_gtids=by_gtids)

    def test_the_agent_and_boreals_tools_see_the_real_one(self, server, master):
        question = "select @@log_bin, @@gtid_mode, @@gtid_executed <> ''"
        with server.admin() as admin:
            for session, prefix in ((admin, ""), (master, TOOL_COMMENT)):
                assert run(session, f"{prefix} {question}") == [(1, "ON", 1)]
                assert run(session, f"{prefix} show binary log status")
                assert run(session, f"{prefix} show binary logs")
        assert run(master, question) == [(0, "OFF_PERMISSIVE", 0)]

    def test_mysqldump_needs_set_gtid_purged_off(self, server, master):
        """It takes OFF_PERMISSIVE for a server with GTIDs (MySQL bug 109685)."""
        run(master, "create table t (a int)", _TRIGGER, "create function f() returns int return 1")
        assert "(1045)" in server.client("mysqldump", "--single-transaction", "app").stderr
        default = server.client("mysqldump", "app").stdout
        assert "GTID_PURGED=/*!80000 '+'*/ '';" in default
        assert "ERROR 1227" in server.client("mysql", "app", script=default).stderr

        options = ("--single-transaction", "--routines", "--set-gtid-purged=OFF")
        dump = server.client("mysqldump", *options, "app")
        assert dump.returncode == 0, dump.stderr
        loaded = server.client("mysql", "app", script=dump.stdout)
        assert loaded.returncode == 0, loaded.stderr

    def test_the_settings_of_another_servers_dump_are_denied(self, master):
        gtids = "aaaaaaaa-aaaa-aaaa-aaaa-aaaaaaaaaaaa:1"
        assert _error(master, "SET @@SESSION.SQL_LOG_BIN= 0") == 1227
        assert _error(master, f"SET @@GLOBAL.GTID_PURGED=/*!80000 '+'*/ '{gtids}'") == 1227

    def test_only_the_global_read_lock_is_denied(self, master):
        with pytest.raises(pymysql.Error, match=r"1045.*for user 'boreal'@'%' \(using password"):
            run(master, "flush /*!40101 local */ tables with read lock")
        run(master, "create table t (a int)", "flush tables t with read lock", "unlock tables")

    def test_only_auroras_rdsadmin_is_protected(self, master):
        assert _error(master, "drop user 'rdsadmin'@'localhost'") == 1396
        assert _error(master, "grant select on app.* to rdsadmin@localhost") == 1396
        run(master, "create user rdsadmin", "drop user rdsadmin@'%'")


def test_a_volume_keeps_the_name_that_its_binlog_began_with():
    assert base_name(["ibdata1", "mysql.ibd"]) == "mysql-bin-changelog"
    for former in ("binlog.index", "binlog.000007"):  # a purge replaces the index in two steps
        assert base_name(["ibdata1", former]) == "binlog"


@pytest.mark.usefixtures("settings")
class TestWithRowFormat:
    def test_a_performance_schema_that_is_on_lists_locks(self, master):
        run(master, "create table t (a int)", "lock tables t write")
        locks = "performance_schema.metadata_locks where object_name = 't'"
        assert run(master, f"select @@performance_schema, count(*) from {locks}") == [(1, 1)]

    def test_a_session_can_ask_only_for_rows(self, server, master):
        question = "select @@binlog_format, @@global.binlog_format"
        run(master, "create table t (a text)", "create procedure p() set binlog_format = mixed")
        ((file, position, *_),) = run(master, "show master status")
        assert file.startswith("mysql-bin-changelog.")
        # The first is pt-table-checksum's.
        for change in ("/*!50108 SET @@binlog_format := 'STATEMENT'*/", "call p()"):
            assert _error(master, change) == 1235
            assert run(master, "insert t values (uuid()), ('a')", question) == [("ROW", "ROW")]
            run(master, "delete from t")
        run(master, "set binlog_format = row", "set binlog_format = default")
        events = run(master, f"show binlog events in '{file}' from {position}")
        assert [each[2] for each in events if "_rows" in each[2]] == [
            "Write_rows",
            "Delete_rows",
        ] * 2
        run(master, "begin", "table t")
        assert _error(master, "set binlog_format = row") == 1679
        run(master, "rollback")

        run(master, "create user plain identified by 'pw'")
        with server.connect("plain", "pw") as plain:
            assert _error(plain, "set binlog_format = statement") == 1227
        run(master, "drop user plain")

    def test_it_is_shown_without_gtids(self, server, master):
        assert run(master, "select @@log_bin, @@binlog_format, @@gtid_executed") == [(1, "ROW", "")]
        for statement in ("show binary logs", "show master status", "show binlog events"):
            assert run(master, statement)
        _dump(server)
        with pytest.raises(
            pymysql.Error, match=r"GTID_MODE = OFF_PERMISSIVE instead of ON.*gtid-mode"
        ):
            _dump(server, by_gtids=True)

    @pytest.mark.parametrize(
        ("rest", "error"),
        [
            ("return 1", 1418),
            ("not deterministic comment 'no sql' return 1", 1418),
            ("no sql modifies sql data return 1", 1418),
            ("deterministic return 1", 1419),
            ("reads sql data begin return 1; end", 1419),
        ],
    )
    def test_a_function_is_refused(self, master, rest, error):
        assert _error(master, f"create function f() returns int {rest}") == error

    def test_a_trigger_needs_the_dynamic_parameter(self, server, master, settings):
        def apply(**chosen):
            settings.take({"binlog_format": "row", **chosen})
            asyncio.run(settings._apply(server))

        run(master, "create table t (a int)", "create procedure p() do 0")
        assert _error(master, _TRIGGER) == 1419
        apply(**{_TRUST: "1"})
        assert run(master, _TRIGGER, f"select @@{_TRUST}") == [(1,)]
        apply()
        assert _error(master, "drop trigger one") == 1419


def test_mixed_format_is_shown_and_serves_no_client(server):
    with _started(server, binlog_format="MIXED", gtid_mode="ON"), server.connect() as master:
        question = "select @@binlog_format, @@global.binlog_format, @@gtid_executed <> ''"
        assert run(master, question) == [("MIXED", "MIXED", 1)]
        with pytest.raises(pymysql.Error, match="Set binlog_format to ROW"):
            _dump(server, by_gtids=True)
        assert _error(master, "set binlog_format = statement") == 1235
        assert run(master, "set binlog_format = mixed", "set binlog_format = row", question) == [
            ("ROW", "MIXED", 1)
        ]
        master._execute_command(_COM_RESET_CONNECTION, b"")
        master._read_ok_packet()
        assert run(master, question) == [("MIXED", "MIXED", 1)]


def test_a_reader_has_no_binlog(server):
    with _started(server, writer=False, binlog_format="ROW"), server.connect() as master:
        assert run(master, "select @@log_bin") == [(0,)]
        assert _error(master, "show binary logs") == 1381
