"""The SQL editor's runs are bounded, can be cancelled, and report what became of a transaction.

Method: its sessions run against both engines, without a browser.
"""

from __future__ import annotations

import asyncio
import re

import psycopg
import pytest

from boreal.errors import BadUsage
from boreal_console.fleet import Fleet, Setup
from boreal_console.sql import execution, routes
from tests.support.waiting import until, until_async

SLEEP = {"postgres": "select pg_sleep(600)", "mysql": "select 1 from (select 1) t where sleep(600)"}
SLEEPING = {
    "postgres": "select 1 from pg_stat_activity where wait_event = 'PgSleep'",
    "mysql": "select 1 from information_schema.processlist where state = 'User sleep'",
}


@pytest.fixture
def run(fleet, database):
    async def run(text, cancelled=None, limit_s=execution.TIME_LIMIT_S, **options):
        local = Fleet(Setup(place=fleet.config, aws_variables={}), control=None)
        session, _ = await routes.route(local, database.name, routes.Options(**options), text)
        return await execution.run(session, text, cancelled or asyncio.Event(), limit_s)

    return run


async def test_several_statements_and_their_values(run):
    outcome = await run("select 1.50 as a, null as a, '100%s ü', ''; select 1 where 1 = 0")
    first, second = outcome.results
    assert (first.columns[:2], first.rows) == (["a", "a"], [["1.50", None, "100%s ü", ""]])
    assert (len(second.columns), second.rows, outcome.error, outcome.messages) == (1, [], "", [])


async def test_rows_and_cells_are_bounded(run):
    outcome = await run(
        "with recursive t(n) as (select 1 union all select n + 1 from t where n < 100) "
        "select a.n from t a, t b; select repeat('x', 1000000)"
    )
    many, long = outcome.results
    assert (len(many.rows), many.count) == (execution.MOST_ROWS, 10_000)
    assert long.rows == [["x" * execution.CELL_CHARACTERS + "…"]]


async def test_an_open_transaction_is_rolled_back_with_a_warning(run):
    await run("create table console_open (n int)")
    outcome = await run("begin; insert into console_open values (1); select 1")
    assert outcome.messages == [execution.ROLLED_BACK]
    outcome = await run("select count(*) from console_open; drop table console_open")
    assert outcome.results[0].rows == [["0"]]


async def test_what_an_error_rolls_back_is_shown_so(run, database):
    outcome = await run(
        "create table console_undone (n int); begin; insert into console_undone values (1); "
        "commit; begin; insert into console_undone values (2); select * from missing_table"
    )
    if database.engine == "postgres":
        assert [each.rolled_back for each in outcome.results] == [False] * 4 + [True] * 2
        outcome = await run("insert into console_undone values (3); select 1/0")
        assert [each.rolled_back for each in outcome.results] == [True]
    else:
        assert outcome.messages == [execution.ROLLED_BACK]
    assert not outcome.unknown
    outcome = await run("select n from console_undone; drop table console_undone")
    assert (outcome.results[0].rows, outcome.results[0].rolled_back) == ([["1"]], False)


@pytest.mark.parametrize("database", ["postgres"], indirect=True)
@pytest.mark.parametrize(
    "last", ["select pg_terminate_backend(pg_backend_pid())", "copy (select 1) to stdout"]
)
async def test_no_rollback_is_claimed_if_the_text_may_have_committed(run, last):
    outcome = await run(f"select 1; {last}")
    assert (outcome.unknown, outcome.results[0].rolled_back) == (True, False)


@pytest.mark.parametrize("database", ["mysql"], indirect=True)
async def test_each_statement_s_warnings_are_shown(run):
    outcome = await run(
        "create temporary table cut (s char(2)); insert ignore into cut values ('abc'); "
        "select cast('1x' as signed); select s from cut"
    )
    assert [each.rpartition(":")[0] for each in outcome.messages] == [
        "Statement 2: Warning 1265",
        "Statement 3: Warning 1292: Truncated incorrect INTEGER value",
    ]
    assert (outcome.warnings, outcome.results[-1].rows) == (2, [["ab"]])
    outcome = await run("select cast('1x' as signed);" + "select 1;" * 30 + "select missing")
    assert (outcome.warnings, "missing" in outcome.error) == (1, True)


@pytest.mark.parametrize("database", ["mysql"], indirect=True)
async def test_statements_end_where_mysql_ends_them(run):
    outcome = await run(
        "create procedure console_two() begin select 'a;' as `;`; select 2; end; -- not; here\n"
        "call console_two(); drop procedure console_two;; select 3 /* ; */ # ;\n + 1;"
        "/*!80000 select 5 */; set sql_mode = 'NO_BACKSLASH_ESCAPES'; select '\\'; "
        "set sql_mode = 'ANSI_QUOTES'; select 6 as \"\\\"; select 7; -- the end"
    )
    values = [each.rows[0][0] for each in outcome.results if each.columns]
    assert (outcome.error, values) == ("", ["a;", "2", "4", "5", "\\", "6", "7"])
    outcome = await run("select 1; create procedure broken() begin selec 2; end; select 3")
    assert ("ERROR 1064" in outcome.error, outcome.statements) == (True, 1)


async def test_an_unconfirmed_cancellation_gets_its_outcome_when_the_server_answers(
    fleet, monkeypatch
):
    monkeypatch.setattr(execution, "_CANCEL_S", 0.1)
    text = (
        "do $$ begin loop begin perform pg_advisory_lock(7); exit; "
        "exception when query_canceled then null; end; end loop; end $$"
    )
    local = Fleet(Setup(place=fleet.config, aws_variables={}), control=None)
    session, _ = await routes.route(local, "main", routes.Options(), text)
    cancelled = asyncio.Event()
    with psycopg.connect(fleet.config.dsn, autocommit=True) as holder:
        holder.execute("select pg_advisory_lock(7)")
        running = asyncio.ensure_future(execution.run(session, text, cancelled))
        waits = "select 1 from pg_locks where not granted"
        await asyncio.to_thread(until, lambda: holder.execute(waits).fetchall(), "the lock wait")
        cancelled.set()
        outcome = await running
        assert outcome.unknown
    await asyncio.to_thread(until, lambda: not outcome.unknown, "the server's answer")
    assert (outcome.error, outcome.results[0].status) == ("", "DO")


def test_a_stopped_cluster_and_a_taken_name_get_their_remedies(fleet, postgres):
    def status():
        return postgres.rds.describe_db_clusters(**named)["DBClusters"][0]["Status"]

    named = {"DBClusterIdentifier": "console-off"}
    fleet.boreal("clone", "console-off")
    assert "already; choose another name" in fleet.boreal("clone", "console-off", check=False)
    postgres.rds.stop_db_cluster(**named)
    until(lambda: status() == "stopped", "the stop")
    refusal = fleet.boreal("psql", "--cluster=console-off", "-c", "select 1", check=False)
    fleet.boreal("drop", "console-off", "--yes")
    assert re.search("is stopped; `boreal up .*--cluster console-off` starts it", refusal)


async def test_a_deleted_cluster_is_named_as_such(fleet):
    local = Fleet(Setup(place=fleet.config, aws_variables={}), control=None)
    with pytest.raises(BadUsage, match="There is no cluster 'gone'"):
        await routes.route(local, "gone", routes.Options(), "select 1")


async def test_errors(run, database):
    assert "missing_table" in (await run("select 1; select * from missing_table")).error
    assert "nobody" in (await run("select 1", user="nobody", password="wrong")).error
    if database.engine == "postgres":
        assert "boreal psql" in (await run("copy (select 1) to stdout")).error


async def test_cancel_and_the_time_limit_stop_the_statement(run, database):
    async def sleeps():
        return bool((await run(SLEEPING[database.engine])).results[0].rows)

    cancelled = asyncio.Event()
    running = asyncio.ensure_future(run(SLEEP[database.engine], cancelled))
    await until_async(sleeps, "the statement")
    cancelled.set()
    assert "did not confirm" not in (await running).error
    assert not await sleeps()
    assert "time limit" in (await run(SLEEP[database.engine], limit_s=0.5)).messages[0]
    assert not await sleeps()
