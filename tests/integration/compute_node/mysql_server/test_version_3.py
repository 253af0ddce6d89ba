"""Goal: a cluster of Aurora's version 3 has MySQL 8.0's SQL, and not 8.4's.

Method: SQL against a server with the plugin, which is restarted for each version.
"""

from __future__ import annotations

from contextlib import contextmanager
from dataclasses import replace

import pymysql
import pytest
from pymysql.constants import CLIENT

from boreal.engines.differences.mysql_statements import REFUSALS
from boreal.engines.mysql.tool_comment import TOOL_COMMENT
from boreal.mysql_inspection.definition_reader import DefinitionReader
from boreal.mysql_inspection.session import SqlFailed
from boreal.operations.reporter import Silent
from compute_node.config import MASTER
from data_import.mysql.accounts import Accounts
from data_import.mysql.address import parse
from data_import.mysql.load import load_dump
from data_import.mysql.target import target_session
from data_import.source import Target
from tests.integration.compute_node.mysql_replication.servers import opted_out
from tests.support.prepared_mysql import PASSWORD, run

WORDS = "create table words (manual int, parallel int, qualify int, tablesample int)"
_BINLOG = (("binlog_format", "ROW"), ("log_bin_trust_function_creators", "1"))
VERSIONS = "select version(), @@version, aurora_version(), @@aurora_version"


@contextmanager
def restarted(server, **changes):
    config = server.config
    server.config = replace(config, **changes)
    try:
        server.start()
        yield
    finally:
        server.config = config
        server.start()


def error_of(session, *statements):
    with pytest.raises(pymysql.MySQLError) as raised:
        run(session, *statements)
    return raised.value.args[0]


def columns_of(session, statement):
    with session.cursor() as cursor:
        cursor.execute(statement)
        return [column[0] for column in cursor.description]


def results_of(server, request):
    """The rows of each statement of one request."""
    options = {"client_flag": CLIENT.MULTI_STATEMENTS, "database": "app"}
    with server.connect(**options) as session, session.cursor() as cursor:
        cursor.execute(request)
        results = [list(cursor.fetchall())]
        while cursor.nextset():
            results.append(list(cursor.fetchall()))
        return results


def target_of(server):
    return Target(host="127.0.0.1", port=server.config.postgres_port, password=PASSWORD)


def test_version_84_has_none_of_it(master):
    assert run(master, VERSIONS) == [("8.4.7",) * 4]
    for statement in ("show master status", "show master logs", "show slave hosts"):
        assert error_of(master, statement) == 1064
    run(master, "show binary log status")
    assert error_of(master, WORDS) == error_of(master, "show slave status") == 1064
    assert error_of(master, "select @@have_ssl") == 1193
    assert run(master, "show variables like '%have_ssl'") == []


class TestVersion3:
    @pytest.fixture(scope="class", autouse=True)
    @classmethod
    def _version_3(cls, server):
        with restarted(server, aurora_version="3.08.2", settings=_BINLOG):
            yield

    @pytest.mark.parametrize(
        "statement",
        [
            "SHOW SLAVE STATUS",
            "/* a; b */ show slave -- c\n status ; -- d",
            "/*!50000 show slave status */",
            "show /*!50000 slave status */",
            "show slave status for channel ''",
        ],
    )
    def test_show_slave_status_has_the_columns_of_80(self, master, statement):
        columns = columns_of(master, statement)
        assert columns[:2] == ["Slave_IO_State", "Master_Host"]
        assert {"Seconds_Behind_Master", "Replicate_Do_DB", "Get_master_public_key"} < {*columns}
        assert columns_of(master, "show replica status")[0] == "Replica_IO_State"

    @pytest.mark.parametrize(
        ("removed", "present"),
        [
            ("SHOW MASTER STATUS", "show binary log status"),
            ("show /* mine */ master logs;", "show binary logs"),
            ("show slave hosts", "show replicas"),
        ],
    )
    def test_a_removed_statement_gives_its_successors_rows(self, master, removed, present):
        assert run(master, removed) == run(master, f"{TOOL_COMMENT} {present}")
        with pytest.raises(pymysql.ProgrammingError, match="syntax"):
            run(master, f"{removed.rstrip(';')} now")

    def test_the_greeting_proposes_the_native_password(self, server, master):
        assert master._auth_plugin_name == "mysql_native_password"
        run(master, "create user modern identified with caching_sha2_password by 'pw'")
        for _ in ("full", "cached"):
            server.connect("modern", "pw").close()
        run(master, "drop user modern")

    @pytest.mark.parametrize("prepared", [False, True])
    def test_each_line_of_show_grants_runs_again(self, master, prepared):
        def lines(account):
            show = f"show grants for {account}"
            statements = (f"prepare s from '{show}'", "execute s") if prepared else (show,)
            return [line.replace(account, "copy") for (line,) in run(master, *statements)]

        run(master, "create role copy", "create database SYS")
        try:
            run(master, *(original := lines("rds_superuser_role")))
            assert lines("copy") == original
            assert "SET_USER_ID" in original[1]
            run(master, "revoke select, lock tables on mysql.* from copy")
            assert lines("copy")[-1] == "REVOKE SELECT, LOCK TABLES ON `mysql`.* FROM `copy`@`%`"
            run(master, "revoke insert on SYS.* from copy")
            assert "REVOKE INSERT ON `SYS`.* FROM `copy`@`%`" in lines("copy")
        finally:
            run(master, "drop role copy", "drop database SYS")

    def test_set_user_id_stands_for_its_two_successors(self, master):
        held = "select priv from mysql.global_grants where user = 'deployer' order by 1"
        run(master, "create user deployer", "grant process, set_user_id on *.* to deployer;")
        assert run(master, held) == [("ALLOW_NONEXISTENT_DEFINER",), ("SET_ANY_DEFINER",)]
        assert run(master, "revoke process, set_user_id on *.* from deployer", held) == []
        run(master, "create role set_user_id", "grant set_user_id to deployer")
        run(master, "drop user deployer, set_user_id")

    def test_it_works_when_prepared_and_at_the_end_of_a_request(self, server, master):
        run(master, "prepare status from 'show slave status'")
        assert columns_of(master, "execute status")[0] == "Slave_IO_State"
        logs, text, status = results_of(
            server, "show master logs; select 'show master logs'; show slave status;"
        )
        assert (logs, text, status) == (
            run(master, "show binary logs"),
            [("show master logs",)],
            [],
        )

    def test_a_statement_after_it_is_not_dropped_silently(self, server, master):
        with pytest.raises(pymysql.ProgrammingError, match="syntax"):
            results_of(server, "show slave status; select 1")

    def test_the_privileges_are_those_of_80(self, server, master):
        run(master, "create user unprivileged identified by 'x'", "flush hosts")
        with server.connect("unprivileged", "x") as session:
            for statement in ("show slave status", "flush hosts"):
                assert error_of(session, statement) == 1227
        run(master, "drop user unprivileged")
        for statement in ("stop slave", "reset master", "purge master logs before now()"):
            assert error_of(master, statement) == 1227

    def test_the_new_reserved_words_are_identifiers(self, server, master):
        run(master, WORDS, "insert into words (manual, qualify) values (1, 2)")
        run(master, "create procedure p(parallel int) select manual + parallel qualify from words")
        assert run(master, "call p(2)") == [(3,)]
        assert columns_of(master, "call p(2)") == ["qualify"]
        run(master, "lock tables words low_priority write", "unlock tables")
        with opted_out(server):  # 8.4 added MANUAL UPDATE
            analyzed = run(master, "analyze table words update histogram on manual manual update")
        assert analyzed[0][2] == "status"

    @pytest.mark.usefixtures("master")
    def test_load_data_takes_its_clause_parallel_and_a_column_of_that_name(self, server, tmp_path):
        (tmp_path / "row").write_text("7\n")
        load = f"load data local infile '{tmp_path / 'row'}' into table loaded (a)"
        with server.connect(database="app", local_infile=True) as session:
            run(session, "create table loaded (a int, parallel int)", f"{load} set parallel = 3")
            with opted_out(server):  # 8.4 added the clause
                run(session, f"{load} parallel = 2", f"{load} set parallel = 4 parallel = 2")
            assert run(session, "select * from loaded") == [(7, 3), (7, None), (7, 4)]

    def test_load_data_keeps_that_name_in_a_subquery(self, server, master, tmp_path):
        (tmp_path / "row").write_text("7\n")
        run(master, "create table lanes (parallel int)", "insert into lanes values (1), (2)")
        load = f"load data local infile '{tmp_path / 'row'}' into table loaded (@a) set a ="
        with server.connect(database="app", local_infile=True) as session:
            run(session, "create table loaded (a int)")
            run(session, f"{load} (select count(*) from lanes where parallel = 1 + 1)")
            assert run(session, "select * from loaded") == [(1,)]

    def test_a_floating_point_column_cannot_count(self, master):
        assert error_of(master, "create table t (a double auto_increment primary key)") == 1063

    def test_the_removed_variables_can_be_read(self, master):
        question = "select @@default_authentication_plugin, @@global.have_ssl, @@expire_logs_days"
        assert run(master, question) == [("mysql_native_password", "YES", 0)]
        shown = run(master, "show global variables like 'have%ssl'")
        assert shown == [("have_openssl", "YES"), ("have_ssl", "YES")]
        assert run(master, "show variables like 'boreal%'") == []

    def test_clients_see_the_requested_version(self, master):
        assert run(master, VERSIONS) == [("8.0.39", "8.0.39", "3.08.2", "3.08.2")]
        assert master.get_server_info() == "8.0.39"
        assert run(master, "select @@version_comment, @@basedir") == [
            ("Source distribution", "/rdsdbbin/oscar-8.0.mysql_aurora.3.08.2/")
        ]

    def test_comments_of_later_versions_are_not_executed(self, server, master):
        total = "1 /*!80039 + 2 */ /*!80040 + 4 */ /*!080200 + 8 */"
        text = "/*!80200 x */"
        request = f"select {total}; select '{text}', {total}"
        assert results_of(server, request) == [[(3,)], [(text, 3)]]
        run(master, f"create function f() returns int no sql begin do 1; return {total}; end")
        assert run(master, "select f()") == [(3,)]

    def test_a_string_is_kept_after_a_change_of_the_mode(self, server, master):
        request = r"set sql_mode = no_backslash_escapes; select '\', '/*!80200 x */'"
        assert results_of(server, request)[-1] == [("\\", "/*!80200 x */")]

    @pytest.mark.parametrize("refusal", REFUSALS, ids=lambda each: each.rule)
    def test_what_84_added_is_refused(self, master, refusal):
        *before, last = refusal.example.split("; ")
        run(master, "do 0", *before)
        with pytest.raises(pymysql.MySQLError) as raised:
            run(master, last)
        code, message = raised.value.args
        assert code == int(refusal.code)
        assert message.startswith(refusal.message.partition("%s")[0])
        assert "boreal settings boreal.like_aurora=0" in message

    def test_what_only_resembles_that_is_accepted(self, server, master):
        run(
            master,
            "show master status",
            "prepare status from 'show master status'",
            "create table t (auto int)",
            "execute status",
            "explain format=json select 1",
            "analyze table t update histogram on auto",
            "set @explain_json_format_version = 2",
        )
        assert columns_of(master, "show slave hosts") == [
            *("Server_id", "Host", "Port", "Master_id", "Slave_UUID")
        ]
        with server.admin() as agent:
            assert run(agent, "show binary log status")

    def test_an_import_loads_a_script(self, server, master):
        load_dump([b"create table app.t (a int);\n"], target_of(server), Silent(), is_script=True)
        assert run(master, "show tables") == [("t",)]

    def test_an_imported_script_cuts_no_value(self, server, master):
        script = b"create table app.t (a char(2)); insert into app.t values ('abc');\n"
        with pytest.raises(SqlFailed, match="too long"):
            load_dump([script], target_of(server), Silent(), is_script=True)
        assert run(master, "select @@global.sql_mode, count(*) from t") == [("", 0)]

    def test_an_import_creates_a_sources_tables(self, server, master):
        run(master, "create table t (a int)")
        target = target_of(server)
        address = parse(f"mysql://{MASTER}:{PASSWORD}@{target.host}:{target.port}")
        with address.connect() as source:
            definitions = list(DefinitionReader(source, ["app"]).all_but_triggers())
        run(master, "drop database app")
        with target_session(target) as session:
            for definition in definitions:
                for statement in (*definition.before, definition.text):
                    session.run(statement)
        assert run(master, "show tables in app") == [("t",)]

    def test_an_import_grants_the_privileges_of_84(self, server, master):
        run(master, "create user imported")
        accounts = Accounts(grants=["GRANT FLUSH_PRIVILEGES ON *.* TO imported"])
        with target_session(target_of(server)) as session:
            accounts.grant(session, Silent())
        assert "FLUSH_PRIVILEGES" in str(run(master, f"{TOOL_COMMENT} show grants for imported"))
        run(master, "drop user imported")
