"""The base class of workloads: runs a transaction, and classifies its outcome."""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from itertools import count
from random import Random
from types import MappingProxyType
from typing import Any, ClassVar, LiteralString

import psycopg
from psycopg import IsolationLevel, sql

from boreal.errors import BadUsage
from lab.history import END, Operation, Outcome

Session = psycopg.Connection[tuple[Any, ...]]
Step = tuple[Any, ...]

_ISOLATION = "isolation"
_LEVELS = MappingProxyType(
    {
        "read committed": IsolationLevel.READ_COMMITTED,
        "repeatable read": IsolationLevel.REPEATABLE_READ,
        "serializable": IsolationLevel.SERIALIZABLE,
    }
)
_MAX_OPTION = 100_000
_MAX_NAME_BYTES = 63  # PostgreSQL truncates longer identifiers
_COMPLETION_UNKNOWN = "40003"  # PostgreSQL documentation, appendix A


class TransactionError(Exception):
    """A transaction that was not acknowledged."""

    def __init__(self, outcome: Outcome, steps: tuple[Step, ...], error: psycopg.Error) -> None:
        super().__init__(outcome)
        self.outcome = outcome
        self.error = error
        self.steps = steps
        """The steps that were attempted."""


class Workload(ABC):
    """Transactions on the workload's own table, for any number of concurrent clients.

    Sessions must not be in autocommit mode.
    """

    OPTIONS: ClassVar[Mapping[str, int | str]] = MappingProxyType({})
    """The options besides `isolation`, with their defaults."""

    clock: Callable[[], float] = staticmethod(time.monotonic)
    """The history's clock. The runner sets it before it creates the clients."""

    def __init__(self, *, name: str, options: Mapping[str, object], seed: int) -> None:
        """`name` is its name in the experiment. BadUsage for an invalid option."""
        self.name = name
        self.seed = seed
        defaults = {_ISOLATION: "read committed", **self.OPTIONS}
        for option, value in options.items():
            _check(f"workload {name}", option, value, defaults)
        self.options: dict[str, Any] = {**defaults, **options}
        self._isolation = _LEVELS[self.options[_ISOLATION]]
        table = f"lab_{name}"
        if len(table.encode()) > _MAX_NAME_BYTES:
            raise BadUsage(f"workload {name}: its name is too long for a table's; shorten it")
        self._table = sql.Identifier(table)
        self.client_numbers = count(1)
        self._unique_numbers = count(1)

    def prepare(self, session: Session) -> None:
        """Create the table, replacing that of an earlier run."""
        self.drop(session)
        self._create(session)
        session.commit()

    def drop(self, session: Session) -> None:
        """Drop the table."""
        self._run(session, "drop table if exists {}")
        session.commit()

    def transaction(self, session: Session, client: int, random: Random) -> tuple[Step, ...]:
        """Run one transaction, and return its steps with results. TransactionError if it fails."""
        steps = list(self._plan(client, random))
        committing = False
        try:
            session.isolation_level = self._isolation
            session.read_only = False  # fails at once on a reader
            for at, step in enumerate(steps):
                steps[at] = self._do(session, step)
            committing = True
            session.commit()
        except psycopg.Error as error:
            outcome = Outcome.UNKNOWN if committing and not _refused(error) else Outcome.FAILED
            raise TransactionError(outcome, tuple(steps), error) from error
        return tuple(steps)

    def read_state(self, session: Session) -> Operation:
        """Read the whole table, as an operation of client 0 with the marker END. psycopg.Error."""
        asked_s = self.clock()
        steps = (END, *self._state(session))
        instance = instance_of(session)
        return Operation(
            workload=self.name,
            client=0,
            asked_s=asked_s,
            ended_s=self.clock(),
            outcome=Outcome.OK,
            steps=steps,
            instance=instance,
        )

    @abstractmethod
    def _create(self, session: Session) -> None:
        """Create the table, and fill it."""

    @abstractmethod
    def _plan(self, client: int, random: Random, /) -> Sequence[Step]:
        """Choose the steps of a transaction."""

    @abstractmethod
    def _do(self, session: Session, step: Step) -> Step:
        """Execute a step, and return it with its result."""

    @abstractmethod
    def _state(self, session: Session, /) -> Sequence[Step]:
        """Read the whole state in one statement."""

    def _run(self, session: Session, statement: LiteralString, *values: object) -> list[Any]:
        """Execute a statement, with the table's name for {}, and return its rows."""
        answer = session.execute(sql.SQL(statement).format(self._table), values or None)
        return answer.fetchall() if answer.description else []


def instance_of(session: Session) -> str:
    """The name of the instance that answers."""
    rows = session.execute("select aurora_db_instance_identifier()").fetchall()
    session.commit()
    return str(rows[0][0])


def _refused(error: psycopg.Error) -> bool:
    """Whether the reply to COMMIT proves that nothing was committed.

    Only an ERROR does. A FATAL ends the session, possibly after the commit record was written.
    """
    return (
        error.diag.severity_nonlocalized == "ERROR" and error.diag.sqlstate != _COMPLETION_UNKNOWN
    )


def _check(who: str, option: str, value: object, defaults: Mapping[str, int | str]) -> None:
    if option not in defaults:
        raise BadUsage(f"{who} has no option {option!r}, only {', '.join(defaults)}")
    if option == _ISOLATION:
        if value not in [*_LEVELS]:
            raise BadUsage(f"{who}: {option} is {value!r}; it can be {', '.join(_LEVELS)}")
    elif isinstance(defaults[option], bool):
        if not isinstance(value, bool):
            raise BadUsage(f"{who}: {option} is {value!r}; it must be true or false")
    elif isinstance(defaults[option], str):
        if not isinstance(value, str):
            raise BadUsage(f"{who}: {option} is {value!r}; it must be text")
    elif type(value) is not int or not 1 <= value <= _MAX_OPTION:
        raise BadUsage(f"{who}: {option} is {value!r}; it must be a number from 1 to {_MAX_OPTION}")
