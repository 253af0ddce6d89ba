"""A PostgreSQL connection with a client-side deadline.

A frozen server keeps its connections open, and neither TCP nor libpq notices. A client that
measures a failover has to time out by itself, and psycopg's own connect timeout is at least 2 s.
"""

from __future__ import annotations

import time
from collections.abc import Callable
from contextlib import closing
from typing import Any, Self, TypeVar

import psycopg
from psycopg import generators, waiting
from psycopg.abc import PQGen

from boreal.errors import ProcessFailed
from boreal.load_aware_timeout import LoadAwareTimeout

_RETRY_TIMEOUT_S = 60.0
_CONNECT_TIMEOUT_S = 30.0
_POLL_S = 0.1
_T = TypeVar("_T")


class TimedSession(psycopg.Connection[tuple[Any, ...]]):
    """Raises psycopg.OperationalError once `deadline_s` (on time.monotonic) has passed."""

    deadline_s = float("inf")

    @classmethod
    def open(cls, dsn: str, timeout_s: float) -> Self:
        """Connect within `timeout_s`; the first deadline is as far after that."""
        connecting = generators.connect(dsn)
        session = cls(waiting.wait_conn(connecting, _POLL_S, min(timeout_s, _CONNECT_TIMEOUT_S)))
        session.deadline_s = time.monotonic() + timeout_s
        return session

    def wait(self, gen: PQGen[_T], interval: float = 0.1, timeout: float | None = None) -> _T:
        """psycopg waits for every reply here."""
        left_s = max(0.0, self.deadline_s - time.monotonic())
        return super().wait(gen, interval, left_s if timeout is None else min(timeout, left_s))

    def flush_lsn(self) -> str:
        """On a writer: an LSN beyond every acknowledged commit."""
        return str(self.execute("select pg_current_wal_flush_lsn()").fetchall()[0][0])


def retrying(
    dsn: str, read: Callable[[TimedSession], _T], timeout_s: float = _RETRY_TIMEOUT_S
) -> _T:
    """Call `read` on a new session, again after each psycopg.Error. ProcessFailed on timeout."""
    timeout = LoadAwareTimeout(timeout_s)
    while True:
        try:
            with closing(TimedSession.open(dsn, timeout_s)) as session:
                return read(session)
        except psycopg.Error as error:
            if timeout.is_over():
                raise ProcessFailed(f"a query failed for {timeout_s:g} s: {error}") from error
            time.sleep(_POLL_S)
