"""A workload with a known load: a slow statement, a lock queue, and commits on slowed disks.

Each session is active all the time, and uses next to no CPU. The statement with the most load is
the slow one, while the wait with the most is that of the commits, which two statements share.
"""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import psutil
from pymysql.constants import CLIENT

from lab.faults import disks
from tests.e2e.local import NODES
from tests.e2e.roles import ask_control
from tests.support.waiting import until

SLOW_SESSIONS, LOCKED_SESSIONS, COMMITTING_SESSIONS = 5, 3, 8
ACTIVE_SESSIONS = SLOW_SESSIONS + LOCKED_SESSIONS + COMMITTING_SESSIONS

SLOW_MARK, LOCKED_MARK = "monthly_report", "load_stock"
"""Words that only that statement has, with or without its literals."""
_SLOW_STATEMENT = {
    # A query id ignores aliases, and keeps the text of its first statement: another test's sleep.
    "postgres": f"select pg_sleep({{}}) is null as {SLOW_MARK}",
    "mysql": f"select sleep({{}}) as {SLOW_MARK}",
}
COMMIT_WAIT = {"postgres": "IO:XactSync", "mysql": "wait/io/redo_log_flush"}
LOCK_WAIT = {"postgres": "Lock:", "mysql": "wait/synch/cond/innodb/row_lock_wait"}
"""The beginning of the name: PostgreSQL's queue has one `transactionid`, the rest `tuple`."""

_LOCKED_STATEMENT = f"update {LOCKED_MARK} set amount = amount - 1 where id = 1"
_TABLES = ("load_orders", "load_payments")
_SESSION_OPTIONS = {
    # psycopg prepares a statement that it has run five times. Both DO blocks then show under
    # one query id, and together they outrank the slow statement.
    "postgres": {"prepare_threshold": None},
    "mysql": {"client_flag": CLIENT.MULTI_STATEMENTS},
}
_SLOWED_NODES = NODES[:3]
"""Every write quorum has one of them."""


@contextmanager
def slowed_disks(fleet):
    """Within it each commit in the fleet takes 200 ms or more."""
    config = fleet.config
    for name in _SLOWED_NODES:
        if "LAB_DISK" not in psutil.Process(fleet.pid(name)).environ():
            _await_report(fleet, disks.restart_with_preload(config, name, "slow"))
    until(lambda: all(node["alive"] for node in fleet.status()["storage"]), "the storage nodes")
    disks.enable_fault(config, _SLOWED_NODES)
    try:
        yield
    finally:
        disks.disable_fault(config, _SLOWED_NODES)


@contextmanager
def known_load(fleet, database):
    """Within it `ACTIVE_SESSIONS` sessions are active at the writer of `database`."""
    cluster = database.cluster
    cluster.query(f"create table if not exists {LOCKED_MARK} (id int primary key, amount int)")
    cluster.query(f"delete from {LOCKED_MARK}")
    cluster.query(f"insert into {LOCKED_MARK} values (1, 1000)")
    for table in _TABLES:
        cluster.query(f"create table if not exists {table} (id serial primary key, amount int)")
    statements = [
        # Each takes another time, or one sample could find them all between two statements.
        *(_SLOW_STATEMENT[database.engine].format(f"1.{2 + n}3") for n in range(SLOW_SESSIONS)),
        *[_LOCKED_STATEMENT] * LOCKED_SESSIONS,
        *[_commits(database.engine, table) for table in _TABLES]
        * (COMMITTING_SESSIONS // len(_TABLES)),
    ]
    options = _SESSION_OPTIONS[database.engine]
    stop = threading.Event()
    with ExitStack() as stack:
        holder, *sessions = (
            stack.enter_context(cluster.connect(**options)).cursor()
            for _ in range(1 + len(statements))
        )
        if database.engine == "mysql":
            for session in sessions:
                session.execute("set innodb_lock_wait_timeout = 3600")
        holder.execute("begin")
        holder.execute(_LOCKED_STATEMENT)
        threads = stack.enter_context(ThreadPoolExecutor(len(statements)))
        stack.callback(holder.execute, "rollback")
        stack.callback(stop.set)
        stack.enter_context(slowed_disks(fleet))
        running = [
            threads.submit(_repeat, session, statement, stop)
            for session, statement in zip(sessions, statements, strict=True)
        ]
        yield
    for each in running:
        each.result()


def _await_report(fleet, pid):
    """A restarted node counts as alive by its former process, and three away are no quorum."""

    def reports():
        status = ask_control(fleet, lambda control: control.cluster_status())
        return any(each.pid == pid for each in status.storage)

    until(reports, "the restarted storage node to report")


def _commits(engine, table):
    """Many in one request: on a busy machine a session would else idle after each group commit."""
    insert = f"insert into {table} (amount) values (7)"
    if engine == "mysql":
        return "; ".join([insert] * 20)
    return f"do $$ begin for n in 1..20 loop {insert}; commit; end loop; end $$"


def _repeat(session, statement, stop):
    while not stop.is_set():
        session.execute(statement)
