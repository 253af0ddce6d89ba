"""Goal: clients find Aurora MySQL's readers, and no binlog replicas.

Method: a writer and a reader of the shared fleet, as their master user reaches them.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pymysql
import pytest

from tests.support.prepared_mysql import run
from tests.support.waiting import until

FLAGS = "select @@innodb_read_only, @@read_only, @@super_read_only"
ALLOW = "set aurora_read_replica_read_committed = on"
COUNT = "select n from reader_counter"
LOST = (2006, 2013)


def level(name):
    return f"set session transaction isolation level {name}"


def increment(cluster):
    """Commit at the writer, and return once the reader shows that and all before it."""
    cluster.query("update reader_counter set n = n + 1")
    written = cluster.query(COUNT)
    until(lambda: cluster.query(COUNT, reader=True) == written, "the reader")


@pytest.fixture(scope="module")
def cluster(mysql_aurora):
    mysql_aurora.query("create table reader_counter (id int key, n int) select 1 id, 0 n")
    created = "select 1 from information_schema.tables where table_name = 'reader_counter'"
    until(lambda: mysql_aurora.query(created, reader=True), "the reader")
    increment(mysql_aurora)
    return mysql_aurora


def error_of(session, *statements):
    with pytest.raises(pymysql.DatabaseError) as raised:
        run(session, *statements)
    return raised.value.args


@pytest.mark.parametrize(
    ("statements", "sees_commit"),
    [
        ((level("read committed"), "begin"), False),
        ((level("read uncommitted"), "set autocommit = 0"), False),
        (("set transaction isolation level read committed", "begin"), False),
        ((ALLOW, "begin"), False),
        ((ALLOW, level("read uncommitted"), "begin"), False),
        ((ALLOW, level("read committed"), "begin"), True),
        ((level("read committed"), COUNT, ALLOW, "set autocommit = 0"), True),
        ((ALLOW, "set transaction isolation level read committed", "begin"), True),
    ],
)
@pytest.mark.conforms
def test_read_committed_needs_auroras_variable(cluster, statements, sees_commit):
    with cluster.connect(reader=True) as session:
        before = run(session, *statements, COUNT)
        increment(cluster)
        assert (run(session, COUNT) != before) == sees_commit


@pytest.mark.conforms
def test_a_consistent_snapshot_begins_at_once_at_any_level(cluster):
    with cluster.connect(reader=True) as session:
        before = run(session, level("read committed"), COUNT)
        run(session, "start transaction with consistent snapshot")
        increment(cluster)
        assert run(session, COUNT) == before


@pytest.mark.conforms
def test_the_writer_honours_read_committed(cluster):
    with cluster.connect() as session:
        before = run(session, level("read committed"), "begin", COUNT)
        increment(cluster)
        assert run(session, COUNT) != before


@pytest.mark.conforms
def test_only_innodb_read_only_tells_a_reader(cluster):
    assert cluster.query(FLAGS) == [(0, 0, 0)]
    assert cluster.query(FLAGS, reader=True) == [(1, 0, 0)]
    shown = dict(cluster.query("show global variables like '%read_only'", reader=True))
    assert {name for name, value in shown.items() if value == "ON"} == {"innodb_read_only"}


def test_a_reader_refuses_and_counts_every_write(cluster):
    writes = (
        "update reader_counter set n = -1",
        "delete from reader_counter",
        "truncate reader_counter",
        "create table reader_written (n int)",
        "create user reader_written",
    )
    refusals = "show global status like 'Boreal_client_refusals'"
    with cluster.connect(reader=True) as session:
        ((_, before),) = run(session, refusals)
        for write in writes:
            code, message = error_of(session, write)
            assert (code, "the --read-only option" in message) == (1290, True), message
        assert int(run(session, refusals)[0][1]) == int(before) + len(writes)


@pytest.mark.conforms
def test_a_reader_refuses_only_temporary_tables_that_insist_on_innodb(cluster):
    create, strict = "create temporary table", "set sql_mode = 'NO_ENGINE_SUBSTITUTION'"
    refused = ("a (n int) engine = InnoDB", f"b engine 'innodb' as {COUNT}")
    accepted = (
        "c (engine int) comment 'engine = InnoDB'",
        "d (n int) engine = MEMORY",
        "e (n int) engine = MyISAM",
        "f select n engine, n innodb from reader_counter",
        "g like reader_counter",
    )
    with cluster.connect(reader=True) as session, cluster.connect() as writer:
        run(session, strict, *(f"{create} {each}" for each in accepted))
        for each in refused:
            assert error_of(session, strict, f"{create} {each}")[0] == 3161
            run(session, "set sql_mode = ''", f"{create} {each}")
            run(writer, strict, f"{create} {each}")


@pytest.mark.conforms
def test_ddl_ends_the_sessions_that_use_its_table_and_no_others(cluster):
    cluster.query("create table reader_busy (n int key) select 1 n")
    increment(cluster)
    with (
        ThreadPoolExecutor(1) as threads,
        cluster.connect(reader=True) as querying,
        cluster.connect(reader=True) as idle,
        cluster.connect(reader=True) as bystander,
    ):
        run(idle, "begin", "table reader_busy")
        before = run(bystander, "begin", COUNT)
        # The sleep ends before a reader without the switch would end its session.
        query = threads.submit(error_of, querying, "select sleep(9) from reader_busy")
        sleeping = "select 1 from information_schema.processlist where state = 'User sleep'"
        until(lambda: cluster.query(sleeping, reader=True), "the query")
        cluster.query("alter table reader_busy add m int")
        increment(cluster)
        assert query.result()[0] == 2013
        assert error_of(idle, "do 0")[0] in LOST
        assert run(bystander, COUNT) == before


def test_a_lost_tls_session_fails_no_other_of_its_thread(cluster):
    with cluster.connect() as killed, cluster.connect() as other:
        run(other, f"kill {killed.thread_id()}")
        listed = f"select 1 from information_schema.processlist where id = {killed.thread_id()}"
        until(lambda: not run(other, listed), "the session's end")
        assert error_of(killed, "do 0")[0] in LOST
        assert run(other, "select sleep(0.1)") == [(0,)]


@pytest.mark.parametrize("reader", [False, True])
@pytest.mark.conforms
def test_clients_see_no_replication(cluster, reader):
    with cluster.connect(reader=reader) as session, session.cursor() as cursor:
        assert cursor.execute("show replica status") == 0
        assert "Seconds_Behind_Source" in [column[0] for column in cursor.description]
        assert run(session, "show replicas") == []
        for listing in ("show processlist", "select * from information_schema.processlist"):
            users = {row[1] for row in run(session, listing)}
            assert "admin" in users
            assert not users & {"boreal_replication", "system user"}


@pytest.mark.long
@pytest.mark.expects("failover")
def test_the_flags_and_the_parameter_hold_after_a_failover(clusters):
    name, rds = "mysql-promoted", clusters.rds
    group = {"DBClusterParameterGroupName": name}
    rds.create_db_cluster_parameter_group(
        **group, DBParameterGroupFamily="aurora-mysql8.0", Description=name
    )
    parameter = {"ParameterName": "aurora_read_replica_read_committed", "ParameterValue": "1"}
    rds.modify_db_cluster_parameter_group(
        **group, Parameters=[parameter | {"ApplyMethod": "immediate"}]
    )
    cluster = clusters.mysql(name, like_aurora=True, readers=1, **group)
    about = f"{FLAGS}, @@aurora_read_replica_read_committed, @@aurora_server_id"
    ((*_, former),), ((*_, promoted),) = cluster.query(about), cluster.query(about, reader=True)

    rds.failover_db_cluster(DBClusterIdentifier=name)

    def shows(row, *, reader):
        return cluster.query(about, reader=reader, across_restarts=True) == [row]

    until(lambda: shows((0, 0, 0, 1, promoted), reader=False), "the new writer")
    until(lambda: shows((1, 0, 0, 1, former), reader=True), "the new reader")
    cluster.query("create table written (n int key)")
    assert cluster.query("show replicas") == []
    with cluster.connect(reader=True) as session:
        assert error_of(session, "create table refused (n int)")[0] == 1290
