"""Sessions on PostgreSQL, through psycopg."""

from __future__ import annotations

import time
from collections.abc import Generator
from typing import Any

import psycopg
from psycopg import generators, waiting
from psycopg.abc import PQGen

from boreal.engines import POSTGRES
from boreal.engines.postgres.wal_positions import FLUSH_LSN, INSERT_LSN, REPLAY_LSN
from boreal.engines.quoting import identifier
from boreal.engines.sql_text import Dialect
from boreal.system.environment import own_conninfo
from lab.sessions.session import CONNECT_TIMEOUT_S, LockWait, Session, SqlError

_POLL_S = 0.1
_COMPLETION_UNKNOWN = "40003"  # PostgreSQL documentation, appendix A
_CORRUPTED = ("XX001", "XX002")
_RELATIONS = r"""
    select c.oid, c.oid::regclass::text, relkind = 'i'
    from pg_class c join pg_namespace n on n.oid = relnamespace
        join pg_am am on am.oid = relam
    where (relkind = 'r' or relkind = 'i' and amname = 'btree')
        and (relname like 'lab\_%' or nspname like 'lab\_%')"""
_TOPOLOGY_QUERIES = """select pid from pg_stat_activity
    where query ~ 'pg_catalog[.]aurora_replica_status' and pid <> pg_backend_pid()"""
_LOCK_WAITS = """
    select w.pid, w.query, concat('session ', h.pid, ' of ', h.usename, nullif(
            ' (' || h.application_name || ')', ' ()')),
        concat(h.pid, h.xact_start), h.query, h.state <> 'active'
    from pg_stat_activity w join pg_stat_activity h on h.pid = any (pg_blocking_pids(w.pid))
    where w.wait_event_type = 'Lock' and w.wait_event <> 'advisory'
        and h.wait_event_type is distinct from 'Lock'
        and extract(epoch from now() - w.query_start) <= %s
    order by w.query_start"""
_CHECK_HEAP = "select blkno, msg from verify_heapam(%s::oid) limit 10"
_CHECK_INDEX = "select bt_index_check(%s::oid, heapallindexed => true)"


def _within[W, R, T](timeout_s: float, steps: Generator[W, R, T]) -> Generator[W, R, T]:
    """Add a timeout to one of psycopg's I/O generators, which is resumed at least every
    `_POLL_S`.
    """
    deadline_s = time.monotonic() + timeout_s
    try:
        awaited = next(steps)
        while True:
            ready = yield awaited
            if not ready and time.monotonic() >= deadline_s:
                raise psycopg.OperationalError("timeout expired")
            awaited = steps.send(ready)
    except StopIteration as done:
        result: T = done.value
        return result


class _Connection(psycopg.Connection[tuple[Any, ...]]):
    left_s = float("inf")

    def wait[T](self, gen: PQGen[T], *_arguments: Any, **_options: Any) -> T:
        """Wait for a reply until the session's deadline.

        Only the newest psycopg takes a timeout itself.
        """
        # The default, `wait_c`, does not resume the operation at an interval in psycopg 3.2.
        return waiting.wait_poll(_within(self.left_s, gen), self.pgconn.socket, _POLL_S)


class PostgresSession(Session):
    """A `Session` on PostgreSQL. `dsn` is libpq's connection string."""

    ENGINE = POSTGRES

    def __init__(self, dsn: str, timeout_s: float) -> None:
        conninfo = own_conninfo(dsn)
        try:  # psycopg's own connect timeout is at least 2 s
            connecting = _within(min(timeout_s, CONNECT_TIMEOUT_S), generators.connect(conninfo))
            self._connection = _Connection(waiting.wait_conn(connecting, _POLL_S))
        except psycopg.Error as error:
            raise _converted(error) from error
        self._connection.left_s = timeout_s
        self._connection.autocommit = True

    def run(self, statement: str, *values: object) -> list[Any]:
        """Execute statements, and return the rows of the first. `%s` stands for a value, if any."""
        self._connection.left_s = self.left_s
        try:
            answer = self._connection.execute(statement.encode(), values or None)
            return answer.fetchall() if answer.description else []
        except psycopg.Error as error:
            raise _converted(error) from error

    def quote(self, name: str) -> str:
        """Quote a name as an identifier, in double quotes."""
        return identifier(name)

    def begin(self, isolation: str) -> None:
        """Start a read-write transaction at this isolation level."""
        self.run(f"begin isolation level {isolation} read write")

    def cancel(self) -> None:
        """Send a cancel request, as a driver's query timeout does."""
        try:
            self._connection.cancel_safe(timeout=max(self.left_s, _POLL_S))
        except psycopg.Error as error:
            raise _converted(error) from error

    def close(self) -> None:
        """Disconnect without waiting for the server."""
        self._connection.close()

    def instance(self) -> str:
        """Return the instance's name from `aurora_db_instance_identifier()`."""
        return str(self.run("select aurora_db_instance_identifier()")[0][0])

    def is_writer(self) -> bool:
        """Whether the instance is the writer, that is, not in recovery."""
        return not self.run("select pg_is_in_recovery()")[0][0]

    def log_position(self) -> tuple[int, int]:
        """Return the WAL's timeline and insert LSN.

        Each writer has a higher timeline than the last.
        """
        ((file, lsn),) = self.run(
            f"select pg_walfile_name({INSERT_LSN}), ({INSERT_LSN} - '0/0')::bigint"
        )
        return int(file[:8], 16), lsn

    def committed(self) -> str:
        """Return the WAL's flush LSN, as a mark for `has_applied`."""
        return str(self.run(f"select {FLUSH_LSN}")[0][0])

    def has_applied(self, mark: str) -> bool:
        """Whether the instance is a writer, or has replayed the WAL up to the LSN `mark`."""
        replayed = f"select not pg_is_in_recovery() or {REPLAY_LSN} >= %s::pg_lsn"
        return bool(self.run(replayed, mark)[0][0])

    def has_topology_monitor(self) -> bool:
        """Whether another session's last statement is the topology query of AWS's drivers."""
        return bool(self.run(_TOPOLOGY_QUERIES))

    def lock_waits(self, most_s: float) -> list[LockWait]:
        """Return the waits for locks on tables and rows that have lasted up to `most_s`."""
        rows = self.run(_LOCK_WAITS, most_s)
        return [LockWait(*row).without_literals(Dialect.POSTGRES) for row in rows]

    def cancel_other(self, number: int) -> None:
        """Cancel the statement of the backend with this pid."""
        self.run("select pg_cancel_backend(%s)", number)

    def indexes(self, schema: str) -> set[str]:
        """Return the names of the indexes in a schema."""
        rows = self.run("select indexname from pg_indexes where schemaname = %s", schema)
        return {name for (name,) in rows}

    def analyze(self, table: str) -> None:
        """Update a table's statistics."""
        self.run(f"analyze {self.quote(table)}")

    def prepare_checks(self) -> None:
        """Install the extension `amcheck`, which `corruption` needs."""
        self.run("create extension if not exists amcheck")

    def corruption(self) -> tuple[int, list[str]]:
        """Check each heap and B-tree with amcheck.

        Returns the number of relations, and the errors found.
        """
        relations, found = self.run(_RELATIONS), []
        for oid, name, is_index in relations:
            try:
                rows = self.run(_CHECK_INDEX if is_index else _CHECK_HEAP, oid)
            except SqlError as error:
                if error.sqlstate not in _CORRUPTED:
                    raise
                found.append(f"{name}: {error}")
            else:
                found += [f"{name}: block {row[0]}: {row[1]}" for row in rows if not is_index]
        return len(relations), found


def _converted(error: psycopg.Error) -> SqlError:
    """Convert psycopg's error to an SqlError.

    Only an ERROR proves that nothing committed: a FATAL may come after the commit record.
    """
    refused = error.diag.severity_nonlocalized == "ERROR" and error.sqlstate != _COMPLETION_UNKNOWN
    return SqlError(str(error).strip(), sqlstate=error.sqlstate or "", refused=refused)
