"""The base class of workloads: runs a transaction, and classifies its outcome."""

from __future__ import annotations

import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Mapping, Sequence
from itertools import count
from random import Random
from types import MappingProxyType
from typing import Any, ClassVar, LiteralString

from boreal.errors import BadUsage
from lab.results.history import END, Operation, Outcome
from lab.sessions import Session, SqlError

Step = tuple[Any, ...]

_ISOLATION = "isolation"
_LEVELS = ("read committed", "repeatable read", "serializable")
_MAX_OPTION = 100_000
_MAX_NAME_BYTES = 63  # PostgreSQL truncates longer identifiers, and MySQL allows 64


class TransactionError(Exception):
    """A transaction that was not acknowledged."""

    def __init__(self, outcome: Outcome, steps: tuple[Step, ...], error: SqlError) -> None:
        super().__init__(outcome)
        self.outcome = outcome
        self.error = error
        self.steps = steps
        """The steps that were attempted."""


class Workload(ABC):
    """Transactions on the workload's own table, for any number of concurrent clients."""

    OPTIONS: ClassVar[Mapping[str, int | str]] = MappingProxyType({})
    """The options that the workload takes in an experiment file besides `isolation`, with
    defaults.
    """
    IMPLICIT_COMMITS: ClassVar[bool] = False
    """Whether the workload's statements may commit by themselves, as MySQL's DDL does."""
    STATE_SHOWS_WRITES: ClassVar[bool] = True
    """Whether the result of `read_state` changes with the clients' writes."""
    SUFFIX_BYTES: ClassVar[int] = 0
    """The bytes that the workload appends to `lab_NAME` in its longest identifier."""

    clock: Callable[[], float] = staticmethod(time.monotonic)
    """The history's clock. The runner sets it before it creates the clients."""

    def __init__(self, *, name: str, options: Mapping[str, object], seed: int) -> None:
        """Set up the workload called `name` in the experiment.

        Raises BadUsage for an invalid option.
        """
        self.name = name
        self.seed = seed
        defaults = {_ISOLATION: "read committed", **self.OPTIONS}
        for option, value in options.items():
            _check(f"workload {name}", option, value, defaults)
        self.options: dict[str, Any] = {**defaults, **options}
        self._table = f"lab_{name}"
        if len(self._table.encode()) + self.SUFFIX_BYTES > _MAX_NAME_BYTES:
            raise BadUsage(f"workload {name}: its name is too long for a table's; shorten it")
        self.client_numbers = count(1)
        self._unique_numbers = count(1)

    def unsupported(self, engine: str) -> str:  # noqa: ARG002
        """Return why the workload cannot run on this engine, with a remedy; empty if it can."""
        return ""

    def prepare(self, session: Session) -> None:
        """Create the table, replacing that of an earlier run."""
        self.drop(session)
        self._create(session)

    def drop(self, session: Session) -> None:
        """Drop the table."""
        self._run(session, "drop table if exists {}")

    def transaction(self, session: Session, client: int, random: Random) -> tuple[Step, ...]:
        """Run one transaction, and return its steps with results.

        Raises TransactionError if it fails.
        """
        steps = list(self._plan(client, random))
        committing = False
        try:
            session.begin(self.options[_ISOLATION])
            committing = self.IMPLICIT_COMMITS
            for at, step in enumerate(steps):
                steps[at] = self._do(session, step)
            committing = True
            self._commit(session)
        except SqlError as error:
            outcome = Outcome.UNKNOWN if committing and not error.refused else Outcome.FAILED
            raise TransactionError(outcome, tuple(steps), error) from error
        return tuple(steps)

    def read_state(self, session: Session) -> Operation:
        """Read the whole table, as an operation of client 0 with the marker END.

        Raises SqlError.
        """
        asked_s = self.clock()
        steps = (END, *self._state(session))
        instance = session.instance()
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
        """Read the workload's data and return it as steps, in one statement if clients may be
        running.
        """

    def _commit(self, session: Session) -> None:
        session.commit()

    def _run(self, session: Session, statement: LiteralString, *values: object) -> list[Any]:
        """Execute a statement, with the table's name for {}, and return its rows."""
        table = session.quote(self._table)
        return session.run(statement.format(table.replace("%", "%%") if values else table), *values)

    def _fill(self, session: Session, keys: int, value: int) -> None:
        """Insert the rows (1, value) to (keys, value)."""
        rows = ", ".join(f"({key}, {value})" for key in range(1, keys + 1))
        session.run(f"insert into {session.quote(self._table)} values {rows}")  # noqa: S608


def _check(who: str, option: str, value: object, defaults: Mapping[str, int | str]) -> None:
    if option not in defaults:
        raise BadUsage(f"{who} has no option {option!r}, only {', '.join(defaults)}")
    if option == _ISOLATION:
        if value not in _LEVELS:
            raise BadUsage(f"{who}: {option} is {value!r}; it can be {', '.join(_LEVELS)}")
    elif isinstance(defaults[option], bool):
        if not isinstance(value, bool):
            raise BadUsage(f"{who}: {option} is {value!r}; it must be true or false")
    elif isinstance(defaults[option], str):
        if not isinstance(value, str):
            raise BadUsage(f"{who}: {option} is {value!r}; it must be text")
    elif type(value) is not int or not 1 <= value <= _MAX_OPTION:
        raise BadUsage(f"{who}: {option} is {value!r}; it must be a number from 1 to {_MAX_OPTION}")
