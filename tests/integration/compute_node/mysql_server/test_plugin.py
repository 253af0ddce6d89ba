"""Goal: drivers get Aurora's answers, other SQL is left alone, and what is unsupported is named.

Method: SQL against a server with the plugin, whose status file the test writes.
"""

from __future__ import annotations

import random
from contextlib import suppress
from datetime import UTC, datetime

import pymysql
import pytest
from aws_advanced_python_wrapper.database_dialect import (
    AuroraMysqlDialect,
    GlobalAuroraMysqlDialect,
)
from pymysql.constants import CLIENT

from compute_node.engines.mysql import plugin
from compute_node.global_status import write_global_status
from compute_node.replica_status import replica_status, write_rows
from tests.integration.compute_node.mysql_replication.servers import opted_out
from tests.integration.compute_node.test_replica_status import (
    NOW,
    READER,
    WRITER,
    told,
    two_regions,
)
from tests.support.prepared_mysql import run
from tests.support.sql_examples import MYSQL_EXAMPLES

TABLE = "information_schema.replica_host_status"
NAMES = [("db-1",), ("db-2",)]


@pytest.fixture(autouse=True)
def _status(server):
    rows = replica_status([told(WRITER), told(READER)], READER, datetime.now(UTC))
    rows[0]["host"] = "one.example"
    write_rows(plugin.status_file(server.config), rows, server.binaries.account)


def test_the_variables_and_the_version(master):
    question = "select aurora_version(), @@aurora_version, @@aurora_server_id, @@innodb_read_only"
    assert run(master, question) == [("8.4.7", "8.4.7", "db-2", 0)]
    shown = run(master, "show variables like 'aurora%'")
    assert [name for name, _ in shown] == [
        "aurora_like_aurora",
        "aurora_log_bin_trust_function_creators",
        "aurora_millicores",
        "aurora_parallel_query",
        "aurora_pq_force",
        "aurora_read_only",
        "aurora_read_replica_read_committed",
        "aurora_server_id",
        "aurora_use_key_prefetch",
        "aurora_version",
    ]


def test_the_volume_has_six_disks_and_nodes(master):
    with master.cursor() as cursor:
        cursor.execute("SHOW volume STATUS;")
        assert [column[0] for column in cursor.description] == ["Variable_name", "Value"]
        assert cursor.fetchall() == (("Disks", "6"), ("Nodes", "6"))
    with pytest.raises(pymysql.ProgrammingError, match="syntax"):
        run(master, "show volume status now")


def test_aws_drivers_find_their_instance_by_its_host(server, master):
    path, question = plugin.status_file(server.config), AuroraMysqlDialect._HOST_ID_QUERY
    instances = [told(WRITER), told(READER, address="two.example:7101")]
    write_rows(path, replica_status(instances, READER, NOW), server.binaries.account)
    assert run(master, question) == [("two.example", "two.example")]
    assert run(master, "SELECT @@aurora_server_id") == [("db-2",)]
    path.unlink()
    assert run(master, question) == [("db-2", "db-2")]


def test_a_reader_says_so_and_refuses_writes(server):
    flags = "select @@read_only, @@super_read_only"
    try:
        server.start(writer=False)
        with server.connect(database="boreal") as session, server.admin() as agent:
            assert run(session, "select @@innodb_read_only") == [(1,)]
            # The agent computes read_only from the flags, so a false 0 would allow writes.
            assert (run(session, flags), run(agent, flags)) == ([(0, 0)], [(1, 1)])
            for statement in ("create table t (a int)", "create user u", "xa commit 'x'"):
                with pytest.raises(pymysql.OperationalError, match="read-only"):
                    run(session, statement)
    finally:
        server.start()


def test_a_user_without_privileges_gets_the_drivers_topology_in_any_time_zone(server, master):
    run(master, "create user if not exists nobody identified by 'pw'")
    with server.connect("nobody", "pw") as session:
        run(session, "set time_zone = '+09:00'")
        found = run(session, AuroraMysqlDialect._TOPOLOGY_QUERY)
        assert [row[:4] for row in found] == [("one.example", 1, 0, 0), ("db-2", 0, 0, 2.5)]
        assert run(session, AuroraMysqlDialect._WRITER_HOST_QUERY) == []


@pytest.mark.parametrize(
    "statements",
    [
        (f"select server_id from {TABLE};",),
        ("SELECT SERVER_ID FROM`INFORMATION_SCHEMA` /* c */ . `Replica_Host_Status`ORDER BY 1",),
        (f"select s.server_id from {TABLE} s",),
        (f"select s.server_id from {TABLE} as s join {TABLE} using (server_id) order by 1",),
        (f"select {TABLE}.server_id from {TABLE} where 'it\\'s' <> ''",),
        (f"select server_id /*!80000 from {TABLE} */ /*!99999 ' */",),
        (f"prepare s from 'select server_id from {TABLE}'", "execute s", "execute s"),
        (f"create view v as select * from {TABLE}", "select server_id from v"),
        (
            "set sql_mode = 'ANSI_QUOTES,NO_BACKSLASH_ESCAPES'",
            """select if('\\', 0, server_id) from "information_schema"."replica_host_status" """,
        ),
    ],
)
def test_the_table_is_found_however_it_is_written(master, statements):
    assert run(master, *statements) == NAMES


def test_a_status_table_needs_no_schema_after_use(master):
    for schema, table in (
        ("mysql", "ro_replica_status"),
        ("INFORMATION_SCHEMA", "replica_host_status"),
    ):
        assert run(master, f"use {schema}", f"select {table}.server_id from {table}") == NAMES
        assert run(master, f"select s.server_id from (select 1) one, `{table}` s") == NAMES
        run(master, "use app", f"create table {table} as select 1 as own")
        assert run(master, f"select own from {table}") == [(1,)]


def test_ro_replica_status_has_the_same_rows(master):
    columns = "server_id, session_id, durable_lsn, is_current"
    own = run(master, f"select {columns}, replica_lag_in_msec from mysql.ro_replica_status")
    assert [row[:1] for row in own] == NAMES
    assert own == run(master, f"select {columns}, replica_lag_in_milliseconds from {TABLE}")
    for table in ("information_schema.ro_replica_status", "mysql.replica_host_status"):
        with pytest.raises(pymysql.DatabaseError, match=r"Unknown table|doesn't exist"):
            run(master, f"select * from {table}")


@pytest.mark.parametrize(
    ("name", "default"),
    [
        ("aurora_read_replica_read_committed", 0),
        ("aurora_parallel_query", 0),
        ("aurora_pq_force", 0),
        ("aurora_use_key_prefetch", 1),
    ],
)
def test_each_session_has_its_own_value_of_auroras_variables(server, master, name, default):
    with server.connect() as other:
        assert run(other, f"set {name} = {1 - default}", f"select @@{name}") == [(1 - default,)]
        assert run(master, f"select @@{name}") == [(default,)]


def test_the_table_is_found_after_any_string_or_comment(master):
    for mode, example in MYSQL_EXAMPLES:
        sql = example.replace(";", "")  # a query with one is not rewritten
        rows = run(master, f"set sql_mode = '{mode}'", f"select server_id, {sql} from {TABLE}")
        assert [row[:1] for row in rows] == NAMES


def test_it_has_auroras_columns(master):
    with master.cursor(pymysql.cursors.DictCursor) as cursor:
        cursor.execute(f"select * from {TABLE} where server_id = @@aurora_server_id")
        (row,) = cursor.fetchall()
    assert len(row) == 23
    assert (row["IS_CURRENT"], row["DURABLE_LSN"], row["HIGHEST_LSN_RECEIVED"]) == (1, 8000, 8500)


def test_the_status_of_a_global_cluster(server, master):
    dialect, path = GlobalAuroraMysqlDialect, plugin.global_status_file(server.config)
    assert run(master, dialect._GLOBAL_STATUS_TABLE_EXISTS_QUERY) == [(1,)]
    assert run(master, dialect._GLOBAL_INSTANCE_STATUS_EXISTS_QUERY) == [(1,)]
    assert run(master, dialect._REGION_COUNT_QUERY) == [(0,)]
    local = replica_status([told(WRITER, address="one.example:7101")], READER, NOW)
    write_global_status(path, two_regions(), local, plugin.OF_PRIMARY, server.binaries.account)
    run(master, "set time_zone = '+01:00'")
    regions = run(master, "select * from information_schema.aurora_global_db_status")
    assert [(*row[:4], str(row[4]), row[5]) for row in regions] == [
        ("us-west-2", 9000, 0, 0, "1970-01-01 00:00:00", 0),
        ("us-east-1", 8800, 95, 95, "2026-11-23 04:30:00", 0),
    ]
    assert run(master, dialect._TOPOLOGY_QUERY) == [
        ("one.example", 1, 0, "us-west-2"),
        ("db-2", 0, 2, "us-west-2"),
        ("far.example", 0, 7, "us-east-1"),
    ]
    joined = (
        "select i.* from information_schema.aurora_global_db_instance_status i"
        f" join {TABLE} using (session_id) where i.server_id = 'db-1'"
    )
    assert run(master, joined) == [("db-1", "MASTER_SESSION_ID", "us-west-2", 9000, 0, 0, 0, 0)]
    path.unlink()


def test_quoted_text_is_left_alone(master):
    found = run(master, f"select '{TABLE}', \"\\\" {TABLE}\", '''{TABLE}' -- {TABLE}")
    assert found == [(TABLE, f'" {TABLE}', f"'{TABLE}")]
    definition = "a varchar(30) default 'engine=memory'"
    run(master, f"create temporary table t ({definition}) comment ' engine=memory'")
    assert run(master, "show create table t")[0][1].count("engine=memory") == 2


def test_a_backslash_within_a_character_is_no_escape(server):
    with server.connect(charset="sjis") as session, session.cursor() as cursor:
        cursor.execute(f"select '表', ' {TABLE} '")  # 表 is 0x95 0x5C
        assert cursor.fetchall() == (("表", f" {TABLE} "),)


def test_several_statements_in_one_request(server):
    with (
        opted_out(server),  # the plugin then rewrites the first statement, too
        server.connect(client_flag=CLIENT.MULTI_STATEMENTS) as session,
        session.cursor() as cursor,
    ):
        last = f"select server_id from {TABLE}"
        cursor.execute(f"SET @@SESSION.SQL_LOG_BIN= 0; select @@sql_log_bin; {last}")
        cursor.nextset()
        assert cursor.fetchall() == ((1,),)
        cursor.nextset()
        assert list(cursor.fetchall()) == NAMES
        with pytest.raises(pymysql.Error, match="Unknown table"):
            cursor.execute(f"select * from {TABLE}; select 1")


@pytest.mark.parametrize(
    ("statement", "cause"),
    [
        ("create table u (a int) engine = myisam", "MyISAM is disabled"),
        ("create table u (a int) engine = memory", "MEMORY is disabled"),
        ("alter table t engine = myisam", "MyISAM is disabled"),
        ("create table u (a int) row_format = compressed", "compressed tables"),
        ("create table u (a int) /*!50100 key_block_size 8 */", "compressed tables"),
        ("alter table t row_format compressed", "compressed tables"),
        ("create table u (a int) compression = 'zlib'", "page compression"),
        ("alter table t encryption = 'Y'", "tablespace encryption"),
        ("alter database app default encryption 'y'", "tablespace encryption"),
        ("create table u (a int) data directory = '/nowhere'", "DATA DIRECTORY"),
        (
            "create table u (a int) partition by hash (a) (partition p data directory '/nowhere')",
            "DATA DIRECTORY",
        ),
        ("alter table t discard tablespace", "DISCARD TABLESPACE"),
        ("alter table t import tablespace", "IMPORT TABLESPACE"),
        ("flush tables t for export", "FOR EXPORT"),
        ("call p()", "compressed tables"),
    ],
)
def test_what_the_volume_cannot_store_is_refused_by_name(master, statement, cause):
    run(master, "set sql_mode = 'NO_ENGINE_SUBSTITUTION'", "create table t (a int)")
    run(master, "create procedure p() begin do 0; alter table t key_block_size = 4; end")
    with pytest.raises(pymysql.Error, match=cause):
        run(master, statement)
    assert run(master, "show tables") == [("t",)]


def test_those_words_may_be_names_and_harmless_values(master):
    run(
        master,
        "create table t (compression text check (compression = 'zlib'), data int) "
        "key_block_size = 0 compression = 'None' encryption = 'N' comment 'row_format=compressed'",
        "alter table t add key_block_size int, change data directory int, add encryption text",
        "create table u select * from t where compression = 'zlib'",
    )
    assert run(master, "show tables") == [("t",), ("u",)]


def test_by_default_a_table_of_a_disabled_engine_gets_innodb(master):
    run(master, "create table a (x int) engine = MyISAM", "create table b (x int)")
    run(master, "alter table b engine = memory")
    for table in "ab":
        assert "ENGINE=InnoDB" in run(master, f"show create table {table}")[0][1]


def test_a_temporary_table_of_a_disabled_engine_gets_innodb(master):
    run(
        master,
        "set sql_mode = 'NO_ENGINE_SUBSTITUTION'",
        "create temporary table a (x int) engine = MyISAM",
        "create procedure p() begin do 0; create temporary table b (x int) engine=memory; end",
        "call p()",
    )
    for table in "ab":
        assert "ENGINE=InnoDB" in run(master, f"show create table {table}")[0][1]


def test_damaged_queries_do_not_end_the_session(server):
    parts = [TABLE, *"'\"`\\#\n;.()=\0é   ", "/*", "/*!", "/*!80000", "*/", "--"]
    parts += ["temporary table ", "engine", "memory", "@@SESSION.SQL_LOG_BIN= 0", "select 1 from "]
    chosen = random.Random(37)
    with server.connect(client_flag=CLIENT.MULTI_STATEMENTS) as session:
        for _ in range(2000):
            start = chosen.choice(
                ["select 1 from ", "set ", "set password for nobody_", "create ", ""]
            )
            with suppress(pymysql.DatabaseError):
                run(session, start + "".join(chosen.choices(parts, k=chosen.randrange(12))))
        assert run(session, "select 1") == [(1,)]
