"""Goal: a server counts exactly its clients' commits that wrote, refused writes and reads.

Method: one server of each engine with Boreal's extension or plugin, as a writer and as a reader.
"""

from __future__ import annotations

from contextlib import closing, contextmanager
from types import SimpleNamespace

import psycopg
import pymysql
import pytest

from boreal.engines import MYSQL, POSTGRES
from boreal.engines.session_state import read_session_state
from boreal.engines.write_counters import read_table_reads, read_write_counters
from boreal.recovery.evidence import Symptoms
from boreal.recovery.sampler import Sampler
from boreal.testing.instance_sessions import instances_of
from compute_node.config import MASTER
from lab.sessions import SqlError, connect
from tests.support.ports import free_ports
from tests.support.prepared_mysql import prepared_mysql, run
from tests.support.prepared_postgres import prepared_postgres
from tests.support.waiting import TIMEOUT_S

NOTHING, COMMIT, REFUSAL = (0, 0), (1, 0), (0, 1)


def _counters(session):
    return read_write_counters(session.ENGINE, session.run)


def _counted(session, statement, *, fails=False):
    """How much the statement adds to the counters."""
    before = _counters(session)
    if fails:
        with pytest.raises(SqlError):
            session.run(statement)
        session.rollback()
    else:
        session.run(statement)
    after = _counters(session)
    return after[0] - before[0], after[1] - before[1]


@contextmanager
def _session(engine, dsn):
    """At its end, `boreal.testing` must read the same counters, and skip a missing instance."""
    with closing(connect(dsn, TIMEOUT_S)) as session:
        yield session
        scheme = dsn.partition(":")[0]
        dsns = {"db-1": dsn, "db-2": f"{scheme}://nobody@127.0.0.1:{free_ports(1)[0]}/none"}
        cluster = SimpleNamespace(engine=engine, instance_names=dsns, instance_dsn=dsns.get)
        symptoms = Symptoms(connections=0, stale_sessions=0, silent_sessions=0)
        sampler = Sampler(instances_of(cluster), lambda: symptoms, float)
        with sampler.running():
            first = sampler.samples[0]
        assert ((first.commits, first.refusals), [*sampler.errors]) == (
            _counters(session),
            ["db-2"],
        )


def _check_writer(session):
    assert _counted(session, "create table t (n int primary key)") == COMMIT
    assert _counted(session, "insert into t values (1), (2)") == COMMIT
    both = "begin; insert into t values (3); update t set n = 4 where n = 3; commit"
    assert _counted(session, both) == COMMIT
    assert _counted(session, "begin; select * from t; commit") == NOTHING
    assert _counted(session, "delete from t where n = 0") == NOTHING
    assert _counted(session, "begin; insert into t values (5); rollback") == NOTHING
    assert _counted(session, "insert into t values (6), (1)", fails=True) == NOTHING
    assert _counted(session, "start transaction read only; delete from t", fails=True) == REFUSAL
    assert _reads(session) == 0


def _reads(session):
    return read_table_reads(session.ENGINE, session.run)


def _check_reader(session):
    before = _reads(session)
    session.run("select 1; select table_name from information_schema.tables")
    read_session_state(session.ENGINE, session.run, ())
    assert _reads(session) == before
    session.run("select * from t where n = 0")
    assert _reads(session) == before + 1
    for write in (
        "insert into t values (7)",
        "create table u (n int)",
        "start transaction read write",
    ):
        assert _counted(session, write, fails=True) == REFUSAL, write
    assert _counted(session, "select * from t") == NOTHING
    assert _counted(session, "select * from missing", fails=True) == NOTHING


def test_postgres_counts_whatever_it_logs():
    with prepared_postgres({"log_min_messages": "panic"}) as server:
        dsn = f"postgresql://{MASTER}@/postgres?host={server.socket_directory}"
        with _session(POSTGRES, dsn) as session, server.connect() as agent:
            _check_writer(session)
            before = _counters(session)
            agent.execute("create table own (n int)")
            assert _counters(session) == before
        server.stop()
        (server.data / "standby.signal").touch()
        server.engine.account.own(server.data / "standby.signal")
        server.start({"hot_standby": "on"})
        with _session(POSTGRES, dsn) as session, server.connect() as agent:
            with pytest.raises(psycopg.errors.ReadOnlySqlTransaction):
                agent.execute("insert into own values (1)")
            assert _counters(session) == NOTHING
            _check_reader(session)
            assert _counted(session, "begin isolation level serializable", fails=True) == REFUSAL
            assert _counted(session, "select count(*) from t for update", fails=True) == NOTHING


@pytest.mark.long
def test_mysql_counts():
    with prepared_mysql() as server:
        dsn = f"mysql://{MASTER}:plain@127.0.0.1:{server.config.postgres_port}/boreal"
        with server.admin() as agent:
            run(agent, f"alter user {MASTER} identified by 'plain'")
        with _session(MYSQL, dsn) as session:
            assert _counters(session) == NOTHING
            _check_writer(session)
            session.run("create procedure p() begin delete from t limit 1; delete from t; end")
            assert _counted(session, "call p()") == (2, 0)
            assert _counted(session, "select 1 into outfile 'x'", fails=True) == NOTHING
        server.start(writer=False)
        with _session(MYSQL, dsn) as session, server.admin() as agent:
            with pytest.raises(pymysql.OperationalError, match="read-only"):
                run(agent, "insert into boreal.t values (9)")
            run(agent, "do 0")  # a refusal is counted after its reply
            assert _counters(session) == NOTHING
            _check_reader(session)
            for write in ("call p()", "prepare s from 'delete from t'; execute s", "xa start 'x'"):
                assert _counted(session, write, fails=True) == REFUSAL, write
