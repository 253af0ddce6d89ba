"""Goal: each workload passes its checkers on a correct server, through crashes and freezes.

Method: a stock PostgreSQL, which stands in for a writer that never changes.
"""

from __future__ import annotations

import signal
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from random import Random

import psutil
import psycopg
import pytest

from boreal.errors import BadUsage
from lab.checkers import EXPECTATIONS
from lab.results.history import Outcome
from lab.results.result import VerdictStatus
from lab.sessions import SqlError, connect, retrying
from lab.workloads import KINDS, TransactionError
from lab.workloads.indexes import INDEXES
from lab.workloads.ledger_run import LedgerRun
from lab.workloads.pgbench import PgbenchClients
from tests.support.compute_node.stock_standby import stock_standby
from tests.support.lab.histories import LEVELS
from tests.support.lab.runs import Run, make
from tests.support.stock_postgres import StockPostgres, stock_postgres
from tests.support.waiting import TIMEOUT_S, until


@pytest.fixture(scope="module")
def postgres() -> Iterator[StockPostgres]:
    with stock_postgres() as server:
        server.run(
            "create function aurora_db_instance_identifier() returns text language sql return 'me'"
        )
        yield server


@pytest.fixture
def script(tmp_path: Path) -> Path:
    file = tmp_path / "load.sql"
    file.write_text("select '100 %'; create temp table x (n int); drop table x;")
    return file


def dsn(postgres: StockPostgres) -> str:
    return f"host={postgres.socket_directory} port=5432 user=postgres dbname=postgres"


@pytest.mark.parametrize("kind", sorted(KINDS.keys() - {"command", "pgbench"}))
def test_each_workload(postgres: StockPostgres, script: Path, kind: str) -> None:
    options = {"file": str(script)} if kind == "script" else {}
    run = Run(dsn(postgres), make(kind, **options), TIMEOUT_S)
    run.wait_for(Outcome.OK, 100)
    history = run.stop()
    assert {each.instance for each in history} == {"me"}
    assert {each.client for each in history} == {0, 1, 2, 3}
    assert {each.outcome for each in history} == {Outcome.OK}


@pytest.mark.parametrize("level", LEVELS[1:])
def test_transactions_that_postgresql_rolls_back(postgres: StockPostgres, level: str) -> None:
    run = Run(dsn(postgres), make("append", isolation=level, keys=2))
    run.wait_for(Outcome.FAILED, 20)
    run.wait_for(Outcome.OK, 100)
    assert {each.outcome for each in run.stop()} == {Outcome.OK, Outcome.FAILED}


@pytest.mark.parametrize(
    "kind",
    ["ledger", "ddl", *(pytest.param(each, marks=pytest.mark.long) for each in ("append", "bank"))],
)
def test_a_server_that_crashes(postgres: StockPostgres, kind: str) -> None:
    run = Run(dsn(postgres), make(kind))
    run.wait_for(Outcome.OK, 100)
    postgres.stop(signal.SIGQUIT)
    run.wait_for(Outcome.FAILED, 3)  # nobody to connect to
    postgres.start()
    run.wait_for(Outcome.OK, 100)
    run.stop()


def test_a_ledger_can_cancel_its_commits(postgres: StockPostgres) -> None:
    """Without its synchronous standby, a stock server acknowledges only a cancelled commit."""
    run = Run(dsn(postgres), make("ledger", **{"cancel-commits": True}), 2 * TIMEOUT_S)
    postgres.run("alter system set synchronous_standby_names = absent", "select pg_reload_conf()")
    try:
        waiting = "select 1 from pg_stat_activity where wait_event = 'SyncRep'"
        until(lambda: postgres.run(waiting), "a commit to wait")
        run.wait_for(Outcome.OK, 30)
    finally:
        postgres.run("alter system reset synchronous_standby_names", "select pg_reload_conf()")
        run.wait_for(Outcome.OK, 100)
        run.stop()


def test_a_server_that_freezes(postgres: StockPostgres) -> None:
    """Clients don't wait for it for ever. Whoever asked for a commit does not know what came of it,
    and goes on as another.
    """
    run = Run(dsn(postgres), make("set"))
    run.wait_for(Outcome.OK, 100)
    frozen = [psutil.Process(postgres.pid), *psutil.Process(postgres.pid).children()]
    for process in frozen:
        process.suspend()
    try:
        run.wait_for(Outcome.FAILED, 3)
        with pytest.raises(SqlError):
            connect(dsn(postgres), 0.1)
    finally:
        for process in frozen:
            process.resume()
    run.wait_for(Outcome.OK, 100)
    history = run.stop()
    for each in history:
        if each.outcome is Outcome.UNKNOWN:
            assert not [o for o in history if o.client == each.client and o.asked_s > each.asked_s]


@pytest.mark.parametrize(
    ("when", "what", "outcome"),
    [
        ("immediate", "raise exception 'no'", Outcome.FAILED),
        ("immediate", "perform pg_terminate_backend(pg_backend_pid())", Outcome.FAILED),
        ("deferred", "raise exception 'no'", Outcome.FAILED),
        ("deferred", "perform pg_terminate_backend(pg_backend_pid())", Outcome.UNKNOWN),
    ],
)
def test_the_outcome_of_a_failed_transaction(
    postgres: StockPostgres, when: str, what: str, outcome: Outcome
) -> None:
    """By an error or by the session's end, before COMMIT or in it."""
    workload = make("set")
    retrying(dsn(postgres), workload.prepare)
    with psycopg.connect(dsn(postgres)) as session:
        session.execute(
            f"""
            create or replace function hit() returns trigger language plpgsql as
                $$ begin {what}; perform pg_sleep(60); end $$;
            create constraint trigger hit after insert on "lab_my set"
                deferrable initially {when} for each row execute function hit()
            """.encode()
        )
    with (
        closing(connect(dsn(postgres), TIMEOUT_S)) as session,
        pytest.raises(TransactionError) as ended,
    ):
        workload.transaction(session, 1, Random(1))
    assert ended.value.outcome is outcome
    assert ended.value.steps == (("add", 1),)


def test_pgbench_goes_on_after_it_lost_its_sessions(
    postgres: StockPostgres, tmp_path: Path
) -> None:
    file = tmp_path / "my@load"
    file.write_text("\\set n random(1, 9)\ninsert into drawn values (:n);\n", encoding="utf-8-sig")
    workload = make("pgbench", file=str(file))
    clients = PgbenchClients(workload, dsn(postgres), clients=2, rate=50)
    end = (
        "select pg_terminate_backend(pid) from pg_stat_activity where query like 'insert into dr%'"
    )
    with psycopg.connect(dsn(postgres), autocommit=True) as session:

        def hit() -> bool:
            session.execute(end)
            return Outcome.UNKNOWN in clients.progress

        session.execute("create table drawn (n int)")
        clients.start()
        try:
            until(hit, "pgbench to lose a session")
            goal = clients.progress.get(Outcome.OK, 0) + 20
            until(lambda: clients.progress.get(Outcome.OK, 0) > goal, "more rows")
        finally:
            history = clients.stop()
        ((rows,),) = session.execute("select count(*) from drawn where n between 1 and 9")
    assert 0 <= rows - clients.progress[Outcome.OK] <= 2 * clients.progress[Outcome.UNKNOWN]
    assert all(each.asked_s <= each.ended_s <= time.monotonic() for each in history)


def test_a_ledger_run_finds_lost_rows_and_stale_reads(postgres: StockPostgres) -> None:
    """Deleting rows makes the server look like a writer that lost its newest commits."""
    with LedgerRun(dsn(postgres), rate=200, instances={"me": dsn(postgres)}) as run:
        run.progress(20, by="me")
    assert run.violations() == []
    assert run.rows() == {(int(c), int(n)) for c, n in postgres.run("table lab_ledger")}

    def watcher_is_misled() -> bool:
        postgres.run("delete from lab_ledger")
        history = [op for each in run.watchers._all for op in each.history]
        return any(op.steps[1][2] == 0 and op.asked_s > since_s for op in history if op.steps)

    with LedgerRun(dsn(postgres), rate=5, instances={"me": dsn(postgres)}) as run:
        run.progress(2)
        since_s = time.monotonic()
        until(watcher_is_misled)
    found = "\n".join(run.violations())
    assert "was acknowledged; me lacks it" in found
    assert "no-read-goes-back: the watcher of me" in found


def test_the_final_read_waits_for_a_lagging_reader(postgres: StockPostgres) -> None:
    postgres.stop()
    with stock_standby(postgres) as standby, ThreadPoolExecutor() as threads:
        postgres.start()
        standby.start({"primary_conninfo": dsn(postgres).replace(" dbname=postgres", "")})
        standby.run("select pg_wal_replay_pause()")
        until(lambda: standby.run("select pg_get_wal_replay_pause_state()") == [("paused",)])
        with LedgerRun(dsn(postgres), rate=200, instances={"standby": dsn(standby)}) as run:
            run.progress(10)
        violations = threads.submit(run.violations)
        with pytest.raises(TimeoutError):
            violations.result(timeout=1)
        standby.run("select pg_wal_replay_resume()")
        assert violations.result(timeout=TIMEOUT_S) == []


@pytest.mark.long
def test_planted_pages_are_found_on_a_standby(postgres: StockPostgres) -> None:
    """One table's file is from before the writes that the standby has, and one's from after."""
    stale, future = (KINDS["versions"](name=name, options={}, seed=1) for name in ("old", "new"))

    def write(workload):
        run = Run(dsn(postgres), workload, TIMEOUT_S, prepare=False)
        run.wait_for(Outcome.OK, 100)
        return run.stop()

    def file_of(workload):
        ((path,),) = postgres.run(
            "checkpoint", f"select pg_relation_filepath('lab_{workload.name}')"
        )
        return path, (postgres.data / path).read_bytes()

    for workload in (stale, future):
        retrying(dsn(postgres), workload.prepare)
    planted = [file_of(stale)]
    history = write(stale)
    postgres.stop()
    with stock_standby(postgres) as standby:
        postgres.start()
        with postgres.connect() as held:  # as a standby's feedback does, it prevents pruning
            held.execute("begin isolation level repeatable read; select 1")
            write(future)
        for path, content in (*planted, file_of(future)):
            (standby.data / path).write_bytes(content)
        standby.start()
        with closing(connect(dsn(standby), TIMEOUT_S)) as session:
            for workload, told in ((stale, "a stale page"), (future, "a page from the future")):
                read = replace(history[-1], workload=workload.name, steps=(
                    *workload._read(session, "table", 0),
                ))  # fmt: skip
                verdict = EXPECTATIONS["pages-are-current"].judge([*history, read])
                assert any(told in each for each in verdict.evidence), verdict


def test_a_stale_index_of_each_type_is_found_on_a_standby(postgres: StockPostgres) -> None:
    """The indexes' files are from before a write. A read by another plan does not count."""
    workload = KINDS["versions"](name="indexed", options={"all-indexes": True}, seed=1)
    run = Run(dsn(postgres), workload, TIMEOUT_S)
    run.wait_for(Outcome.OK, 200)
    history = run.stop()
    paths = postgres.run(
        "vacuum lab_indexed",  # a BRIN scan reads all pages that have no summary
        "checkpoint",
        "select pg_relation_filepath(oid) from pg_class where relname like 'lab_indexed_ix_'",
    )
    planted = {path: (postgres.data / path).read_bytes() for (path,) in paths}
    postgres.run(
        "delete from lab_indexed where grp = 8",
        "update lab_indexed set grp = 8"
        " where grp = (select min(grp) from lab_indexed where grp > 250 and version = 0)",
    )
    postgres.stop()
    with stock_standby(postgres) as standby:
        postgres.start()
        for path, content in planted.items():
            (standby.data / path).write_bytes(content)
        standby.start()
        with closing(connect(dsn(standby), TIMEOUT_S)) as session:
            steps = {plan: workload._read(session, plan, 8) for plan in INDEXES}
    reads = {plan: replace(history[-1], steps=its) for plan, its in steps.items()}
    for plan, read in reads.items():
        verdict = EXPECTATIONS["pages-are-current"].judge([*history, read])
        assert any(f"whole, by {plan} scan" in each for each in verdict.evidence), verdict
    judge = EXPECTATIONS["indexes-are-read"].judge
    assert judge([*history, *reads.values()], 1).holds is VerdictStatus.PASSED
    postgres.run("update pg_index set indisvalid = false where indrelid = 'lab_indexed'::regclass")
    _, searched = retrying(dsn(postgres), lambda session: workload._read(session, "hash", 8))
    reads["hash"] = replace(reads["hash"], steps=(steps["hash"][0], searched))
    assert judge([*history, *reads.values()], 1).holds is VerdictStatus.VOID


def test_options() -> None:
    assert make("bank").options == {"isolation": "read committed", "accounts": 10}
    for kind, options, said in (
        ("bank", {"acounts": 3}, "no option 'acounts', only isolation, accounts"),
        ("bank", {"accounts": 0}, "must be a number from 1 to 100000"),
        ("bank", {"accounts": "3"}, "must be a number"),
        ("register", {"isolation": "none"}, "it can be read committed, repeatable read"),
        ("append", {"isolation": ["serializable"]}, "it can be"),
        ("ledger", {"watch-instances": "yes"}, "must be true or false"),
        ("script", {}, "`file` can't be read"),
        ("script", {"file": 3}, "must be text"),
    ):
        with pytest.raises(BadUsage, match=said):
            make(kind, **options)
    with pytest.raises(BadUsage, match="too long"):
        KINDS["set"](name="é" * 30, options={}, seed=1)
