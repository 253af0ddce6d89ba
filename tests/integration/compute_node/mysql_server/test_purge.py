"""Goal: an in-place rebuild loses no row to InnoDB's purge (MySQL's bug 115608).

Method: a stock 8.4.2 loses rows in about every second of these rebuilds. The second test shows the
cause of the fix without depending on chance: purge is stopped for as long as the statement runs.
"""

from __future__ import annotations

import re
from concurrent.futures import ThreadPoolExecutor

import pymysql
import pytest

from tests.support.prepared_mysql import run
from tests.support.waiting import until


def is_purge_stopped(session):
    status = run(session, "show engine innodb status")[0][2]
    return re.search(r"Purge done .* state: (\w+)", status)[1] == "stopped"


@pytest.mark.parametrize("rebuild", ["alter table t force", "optimize table t"])
def test_a_rebuild_after_a_delete_keeps_every_row(master, rebuild):
    run(
        master,
        "set cte_max_recursion_depth = 20000, innodb_ddl_buffer_size = 65536",
        "create table t (n int key, pad char(200) default '')",
        """insert t (n) with recursive s (n) as
            (select 1 union all select n + 1 from s where n < 20000) table s""",
    )
    counted = run(master, "delete from t where n % 2", rebuild, "select count(*) from t")
    assert counted == [(10000,)]


@pytest.mark.parametrize(
    "script",
    [
        "create index i on t (n)",
        "alter table app.t auto_increment = 5, force",
        "prepare s from 'alter table t force'; execute s",
        "create procedure p() alter table t force; call p()",
    ],
)
def test_purge_stops_until_the_statement_ends(server, master, script):
    run(master, "create table t (n int)")
    waiting = "select id from information_schema.processlist where state like '%metadata lock'"
    with ThreadPoolExecutor(1) as thread, server.admin() as blocker:
        run(blocker, "begin", "table app.t")
        altering = thread.submit(run, master, *script.split(";"))
        until(lambda: (master.thread_id(),) in run(blocker, waiting), "the statement to wait")
        assert is_purge_stopped(blocker)
        run(blocker, f"kill query {master.thread_id()}")
        with pytest.raises(pymysql.OperationalError, match="interrupted"):
            altering.result()
        until(lambda: not is_purge_stopped(blocker), "purge to run again")
