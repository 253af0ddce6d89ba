"""Goal: no write runs beside a scan that would then skip a row (MySQL's bug 115608).

Method: metadata locks order the sessions. A read and a write queue behind the exclusive lock with
which a change begins, and the server grants those that may run beside its scan.
"""

from __future__ import annotations

from concurrent.futures import ThreadPoolExecutor

import pymysql
import pytest

from tests.support.prepared_mysql import run
from tests.support.waiting import until

SHARED = "Warning 1846: LOCK=SHARED is used instead of LOCK=NONE"
WAITING = "select id from information_schema.processlist where state like '%metadata lock'"


def warnings(session, statement):
    """Run the statement, and return the first clause of each warning."""
    found = run(session, statement, "show warnings")
    return [f"{level} {code}: {text.split(',')[0]}" for level, code, text in found]


@pytest.fixture(params=["", "partition by hash (n) partitions 2"], ids=["plain", "partitioned"])
def table(master, request):
    columns = "n int primary key, m int, text varchar(10), key by_m (m)"
    run(master, f"create table t ({columns}) {request.param}", "insert t (n, m) values (1, 1)")


@pytest.mark.usefixtures("table")
@pytest.mark.parametrize(
    "script",
    [
        "alter table t force",
        "optimize table t",
        "create index i on t (text) lock = none",
        "prepare s from 'alter table t engine = innodb, lock none'; execute s",
        "create procedure p() alter table t force; call p()",
    ],
)
def test_a_scan_admits_reads_and_holds_back_writes(server, master, script):
    with (
        ThreadPoolExecutor(3) as threads,
        server.admin() as monitor,
        server.connect() as blocker,
        server.connect() as reader,
        server.connect() as writer,
    ):

        def until_blocked(session):
            until(lambda: (session.thread_id(),) in run(monitor, WAITING), "the session to wait")

        def queue(session, *statements):
            running = threads.submit(run, session, *statements)
            until_blocked(session)
            return running

        run(blocker, "begin", "table app.t")
        altering = queue(master, "set lock_wait_timeout = 10", *script.split(";"))
        if script.startswith("optimize"):  # it takes and releases a lock before the change begins
            blocking = queue(reader, "begin", "table app.t")
            run(blocker, "commit")
            blocking.result()
            until_blocked(master)
            blocker, reader = reader, blocker  # noqa: PLW2901
        reading = queue(reader, "begin", "select n from app.t")
        writing = queue(writer, "begin", "insert app.t (n) values (2)")
        run(blocker, "commit")
        assert reading.result() == [(1,)]
        assert not altering.done()  # it cannot end before the reader's transaction
        run(reader, "commit")
        # Had the write been admitted, the change would time out behind its open transaction.
        assert "error" not in str(altering.result())
        writing.result()
        assert run(writer, "commit", "select n from app.t order by n") == [(1,), (2,)]


@pytest.mark.usefixtures("table")
def test_lock_none_gets_a_warning_for_a_scan(master):
    run(master, "set sql_mode = 'STRICT_TRANS_TABLES'")  # else NOT NULL needs a copy
    for change in (
        "force",
        "row_format = compact",
        "tablespace = innodb_file_per_table",
        "add index (text)",
        "add unique (n, m)",
        "modify m int not null",
        "drop primary key, add primary key (n, m)",
        "modify n int after m, algorithm = inplace",
        "add extra int, algorithm = inplace",
        "drop text, algorithm = inplace",
        "drop index by_m, comment = 'InnoDB rebuilds for this pair'",
    ):
        assert warnings(master, f"alter table t {change}, lock = none") == [SHARED], change
    assert warnings(master, "alter table t force, algorithm = inplace, lock = shared") == []
    assert warnings(master, "alter table t force") == []


@pytest.mark.usefixtures("table")
def test_lock_none_in_other_spellings_and_statements(master):
    run(master, "prepare s from 'alter table t force, lock = none'")
    run(master, "create procedure p() alter table t force, lock = none")
    for statement in (
        "CREATE INDEX a ON t (text) LOCK = NONE",
        "create unique index b on t (n, m) lock none algorithm inplace",
        "alter table t lock = `none`, force",
        "alter table t force /*!50600 , lock = None */",
        *["execute s", "call p()"] * 2,
    ):
        assert warnings(master, statement) == [SHARED], statement
    with pytest.raises(pymysql.Error, match="LOCK=NONE is not supported"):  # as by stock MySQL
        run(master, "alter table t modify m bigint, lock = none")


@pytest.mark.usefixtures("table")
def test_lock_none_holds_without_a_scan(master):
    for change in (
        "add extra int",
        "drop extra",
        "comment = 'c', alter m set default 1",
        "auto_increment = 5, stats_persistent = 0",
        "modify text varchar(20)",
        "rename column m to k",
        "rename index by_m to by_k",
        "drop index by_k",
    ):
        assert warnings(master, f"alter table t {change}, lock = none") == [], change
