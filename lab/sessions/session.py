"""The interface that hides an engine's driver and SQL dialect from the workloads."""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from typing import Any, ClassVar, NamedTuple

from boreal.engines.sql_text import Dialect, tokenized

CONNECT_TIMEOUT_S = 30.0
"""The limit for a connection attempt, however long the session's statements may take."""
ROLLED_BACK = "40"
"""SQLSTATE class of serialization failures and deadlocks."""


class SqlError(Exception):
    """A statement or a connection attempt that did not succeed."""

    def __init__(self, message: str, *, sqlstate: str = "", refused: bool = False) -> None:
        super().__init__(message)
        self.sqlstate = sqlstate
        self.refused = refused
        """Whether the reply proves that the statement committed nothing."""

    @property
    def rolled_back(self) -> bool:
        """Whether the server rolled the transaction back, and the session stays usable."""
        return self.sqlstate.startswith(ROLLED_BACK)


class LockWait(NamedTuple):
    """A statement that waits for a lock, and the session that holds the lock without waiting."""

    waiter: int
    """The number of the session that waits."""
    statement: str
    holder: str
    """A description of the session that holds the lock."""
    transaction: str
    """An identifier of the holder's transaction."""
    holder_statement: str
    """The holder's present or last statement; empty if the engine does not keep it."""
    is_idle: bool

    def without_literals(self, dialect: Dialect) -> LockWait:
        """The wait with `?` for the statements' literals, which may be other clients' secrets."""
        return self._replace(
            statement=tokenized(self.statement, dialect),
            holder_statement=tokenized(self.holder_statement, dialect),
        )


class Session(ABC):
    """A connection with a client-side deadline. Outside `begin`, each statement commits itself.

    A frozen server keeps its connections open, and neither TCP nor the drivers notice. A client
    that measures a failover has to time out by itself. All methods but `close` raise SqlError.
    """

    ENGINE: ClassVar[str]

    deadline_s = float("inf")
    """The time on `time.monotonic` after which no reply is waited for."""
    last_instance = ""
    """The last result of `instance`. Through a proxy, a session can outlast its instance."""
    last_timeline = 0

    @property
    def left_s(self) -> float:
        """The time until the deadline."""
        return max(0.0, self.deadline_s - time.monotonic())

    @abstractmethod
    def run(self, statement: str, *values: object) -> list[Any]:
        """Execute statements, and return the rows of the first. `%s` stands for a value, if any."""

    @abstractmethod
    def quote(self, name: str) -> str:
        """Quote a name as an SQL identifier."""

    @abstractmethod
    def begin(self, isolation: str) -> None:
        """Start a read-write transaction at this isolation level. It fails at once on a reader."""

    def commit(self) -> None:
        """Commit the transaction."""
        self.run("commit")

    @abstractmethod
    def cancel(self) -> None:
        """Ask the server to cancel the running statement. Another thread may call this."""

    def rollback(self) -> None:
        """Roll the transaction back."""
        self.run("rollback")

    @abstractmethod
    def close(self) -> None:
        """Disconnect without waiting. The server rolls an open transaction back."""

    @abstractmethod
    def instance(self) -> str:
        """The name of the instance that answers."""

    @abstractmethod
    def is_writer(self) -> bool:
        """Whether the instance considers itself the writer."""

    @abstractmethod
    def log_position(self) -> tuple[int, int]:
        """Return a writer's timeline, and a log position beyond all acknowledged commits.

        Both only grow. Each writer that wrote anything has timelines of its own, above those of its
        predecessors.
        """

    @abstractmethod
    def committed(self) -> str:
        """Return a mark that covers every commit that this writer has acknowledged, for
        `has_applied`.
        """

    @abstractmethod
    def has_applied(self, mark: str) -> bool:
        """Whether the instance shows all commits that `mark` covers."""

    def require_applied(self, mark: str) -> None:
        """Raise SqlError unless the instance shows all commits that `mark` covers."""
        if not self.has_applied(mark):
            raise SqlError(f"{self.instance()} has not applied the commits up to {mark}")

    def has_topology_monitor(self) -> bool:
        """Whether another session is seen to poll the list of instances, as AWS's drivers do."""
        return False

    @abstractmethod
    def lock_waits(self, most_s: float) -> list[LockWait]:
        """The waits for locks on tables and rows that have lasted up to `most_s`, longest first."""

    @abstractmethod
    def cancel_other(self, number: int) -> None:
        """Cancel the statement of the session with this number."""

    @abstractmethod
    def indexes(self, schema: str) -> set[str]:
        """The names of the indexes in a schema."""

    @abstractmethod
    def analyze(self, table: str) -> None:
        """Update a table's statistics."""

    def prepare_checks(self) -> None:  # noqa: B027 - not every engine needs it
        """Install what `corruption` needs. Call this on the writer."""

    @abstractmethod
    def corruption(self) -> tuple[int, list[str]]:
        """Check the workloads' tables.

        Returns the number of relations checked, and the errors found.
        """
