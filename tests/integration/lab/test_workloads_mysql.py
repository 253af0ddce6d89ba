"""Goal: on MySQL too the workloads pass on a correct server, and classify each outcome rightly.

Method: a stock MySQL that crashes, freezes, refuses writes, and has its tables tampered with.
"""

from __future__ import annotations

import signal
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path
from random import Random

import psutil
import pytest

from lab.checkers import EXPECTATIONS
from lab.results.history import Outcome
from lab.sessions import SqlError, connect, retrying
from lab.workloads import KINDS, TransactionError
from tests.support.lab.runs import Run, make
from tests.support.mysql_server import StockMysql, stock_mysql
from tests.support.waiting import TIMEOUT_S, until


@pytest.fixture(scope="module")
def mysql() -> Iterator[StockMysql]:
    settings = {"gtid_mode": "ON", "enforce_gtid_consistency": "ON", "performance_schema": "OFF"}
    with stock_mysql(settings) as server:
        server.run(
            "create database lab",
            "create user lab identified by 'p@ss'",
            "grant select, insert, update, create, alter, index, drop, create temporary tables,"
            " replication client on *.* to lab",
        )
        yield server


def dsn(mysql: StockMysql) -> str:
    return f"mysql://lab:p%40ss@127.0.0.1:{mysql.port}/lab"


@pytest.mark.parametrize("kind", sorted(KINDS.keys() - {"command", "pgbench", "versions"}))
@pytest.mark.long
def test_each_workload(mysql: StockMysql, tmp_path: Path, kind: str) -> None:
    script = tmp_path / "load.sql"
    script.write_text("select '100 %'; create temporary table x (n int); drop temporary table x;\n")
    options = {"file": str(script)} if kind == "script" else {}
    run = Run(dsn(mysql), make(kind, **options), TIMEOUT_S)
    run.wait_for(Outcome.OK, 100)
    assert {each.outcome for each in run.stop()} == {Outcome.OK}


def test_a_deadlock_is_a_failure(mysql: StockMysql) -> None:
    run = Run(dsn(mysql), make("append", isolation="serializable", keys=1), TIMEOUT_S)
    run.wait_for(Outcome.FAILED, 5)
    run.wait_for(Outcome.OK, 100)
    ends = {(each.outcome, each.sqlstate) for each in run.stop()}
    assert ends == {(Outcome.OK, ""), (Outcome.FAILED, "40001")}


@pytest.mark.long
def test_a_server_that_freezes_and_crashes(mysql: StockMysql) -> None:
    # A crash in a RENAME can lose a table whose path has a space or the like (MySQL bug 113416).
    ddl_workload = KINDS["ddl"](name="crashed", options={}, seed=7)
    workloads = (make("ledger"), make("append"), make("bank"), ddl_workload)
    runs = [Run(dsn(mysql), workload, 1) for workload in workloads]
    for run in runs:
        run.wait_for(Outcome.OK, 30)
    psutil.Process(mysql.pid).suspend()
    runs[0].wait_for(Outcome.FAILED, 3)
    mysql.stop(signal.SIGKILL)
    mysql.start()
    for run in runs:
        run.wait_for(Outcome.OK, 50)
    ledger, *_, ddl = [run.stop() for run in runs]
    steps = [each.steps[0] for each in ledger if each.outcome is Outcome.OK]
    assert len({step[3] for step in steps if step[0] == "insert"}) == 2  # a timeline per start
    assert Outcome.UNKNOWN in {each.outcome for each in ddl}


@pytest.mark.parametrize("kind", ["set", "ddl"])
def test_a_read_only_server_refuses(mysql: StockMysql, kind: str) -> None:
    workload = make(kind)
    retrying(dsn(mysql), workload.prepare)
    mysql.run("set global super_read_only = on")
    try:
        with (
            closing(connect(dsn(mysql), TIMEOUT_S)) as session,
            pytest.raises(TransactionError) as ended,
        ):
            workload.transaction(session, 1, Random(1))
    finally:
        mysql.run("set global read_only = off")
    assert (ended.value.outcome, ended.value.error.refused) == (Outcome.FAILED, True)


def test_a_commit_without_a_reply_has_an_unknown_outcome(mysql: StockMysql) -> None:
    """The session is killed while its commit waits for more to join the group, and is committed."""
    workload = make("set")
    retrying(dsn(mysql), workload.prepare)
    committing = "select id from information_schema.processlist where info = 'commit'"
    mysql.run("set global binlog_group_commit_sync_delay = 1000000")
    try:
        with closing(connect(dsn(mysql), TIMEOUT_S)) as session, ThreadPoolExecutor() as threads:
            outcome = threads.submit(workload.transaction, session, 1, Random(1))
            ((thread,),) = until(lambda: mysql.run(committing) or None, "the commit")
            mysql.run(f"kill {thread}")
            error = outcome.exception(TIMEOUT_S)
    finally:
        mysql.run("set global binlog_group_commit_sync_delay = 0")
    assert isinstance(error, TransactionError)
    assert error.outcome is Outcome.UNKNOWN


def test_a_later_statement_of_a_script_fails(mysql: StockMysql) -> None:
    with closing(connect(dsn(mysql), TIMEOUT_S)) as session:
        with pytest.raises(SqlError, match="nowhere"):
            session.run("select 1; select * from nowhere")
        assert session.has_applied(session.committed())
        assert not session.has_applied("3e11fa47-71ca-11e1-9e33-c80aa9429562:1")


def test_tampered_schemas_are_found(mysql: StockMysql) -> None:
    workload = make("ddl")
    run = Run(dsn(mysql), workload, TIMEOUT_S)
    run.wait_for(Outcome.OK, 100)
    *history, end = run.stop()
    (first, _), (second, shown), *_ = [step[1:] for step in end.steps[1:] if "fill" in step[2]]
    table = "renamed" if "rename" in shown else "created"
    mysql.run(
        f"drop schema `lab_my ddl_{first}`",
        f"delete from `lab_my ddl_{second}`.{table} limit 1",
        "create schema `lab_my ddl_9999`",
    )
    verdict = EXPECTATIONS["ddl-is-atomic"].judge(
        [*history, retrying(dsn(mysql), workload.read_state)]
    )
    lost, damaged, stray = verdict.evidence
    assert lost.startswith(f"schema {first} of my ddl shows nothing")
    assert "wrong rows (199 of 200)" in damaged
    assert stray.endswith("instead of nothing")
