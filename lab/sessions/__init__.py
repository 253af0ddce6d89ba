"""SQL sessions for the workloads: one interface, implemented for each engine."""

from __future__ import annotations

import time
from collections.abc import Callable, Mapping
from contextlib import closing

from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.engines import MYSQL, POSTGRES
from boreal.errors import ProcessFailed
from lab.sessions.mysql import MysqlSession
from lab.sessions.postgres import PostgresSession
from lab.sessions.session import Session, SqlError

__all__ = [
    "Session",
    "SqlError",
    "connect",
    "engine_of",
    "once_applied",
    "retrying",
]

_RETRY_TIMEOUT_S = 60.0
_POLL_S = 0.1


def engine_of(dsn: str) -> str:
    """The engine that a connection string is for."""
    return MYSQL if dsn.startswith("mysql://") else POSTGRES


def connect(dsn: str, timeout_s: float) -> Session:
    """Open a session within `timeout_s`, and set its deadline as far ahead. Raises SqlError."""
    opened = MysqlSession if engine_of(dsn) == MYSQL else PostgresSession
    session = opened(dsn, timeout_s)
    session.deadline_s = time.monotonic() + timeout_s
    return session


def retrying[T](dsn: str, read: Callable[[Session], T], timeout_s: float = _RETRY_TIMEOUT_S) -> T:
    """Call `read` on a new session, and retry after each SqlError.

    Raises ProcessFailed on timeout.
    """
    timeout = LoadAwareTimeout(timeout_s)
    while True:
        try:
            with closing(connect(dsn, timeout_s)) as session:
                return read(session)
        except SqlError as error:
            if timeout.is_over():
                raise ProcessFailed(f"a query failed for {timeout_s:g} s: {error}") from error
            time.sleep(_POLL_S)


def once_applied[T](
    dsn: str, instances: Mapping[str, str], read: Callable[[Session], T]
) -> dict[str, T]:
    """Call `read` on each instance once it shows the commits of the writer `dsn`.

    Returns the results by instance. Raises ProcessFailed.
    """
    mark = retrying(dsn, lambda session: session.committed())

    def then_read(session: Session) -> T:
        session.require_applied(mark)
        return read(session)

    return {name: retrying(its, then_read) for name, its in instances.items()}
