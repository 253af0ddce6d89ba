"""Clients that write during an operation.

Each transaction adds its number to the table `journal`. Afterwards that table tells which of them
the resulting cluster has, also where a commit's answer was lost, and the oracle repeats just those.
"""

from __future__ import annotations

import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from enum import Enum, auto

from tests.differential.sessions import Denied, Disconnected, reconnecting
from tests.differential.workload import assert_same_answer
from tests.support.waiting import until

_INTERVAL_S = 0.15
_LOCK = "update journal set revision = revision where id = 0"
"""Orders a transaction after one whose session was lost during its commit."""


class Keeps(Enum):
    """Which of the acknowledged transactions an operation's result must have."""

    ALL = auto()
    FIRST = auto()
    """A copy: those from before the operation, and further ones up to some point."""
    LAST = auto()
    """A backtrack: those from some point within the operation on."""
    NONE = auto()


def is_allowed(keeps, acknowledged, before, present):
    """Whether `present` is a right subset. The first `before` preceded the operation."""
    kept = [number for number in acknowledged if number in present]
    missing = len(acknowledged) - len(kept)
    match keeps:
        case Keeps.ALL:
            return not missing
        case Keeps.FIRST:
            return len(kept) >= before and kept == acknowledged[: len(kept)]
        case Keeps.LAST:
            return missing >= before and kept == acknowledged[missing:]
        case Keeps.NONE:
            return not present


@dataclass
class _Transaction:
    answers: list
    acknowledged: bool = False


class BackgroundWriter:
    def __init__(self, server, numbers, make_statements):
        self._server, self._numbers, self._make_statements = server, numbers, make_statements
        self._first = next(numbers)
        self._committing = {}
        self._before = 0
        self._stop = threading.Event()

    @contextmanager
    def running(self):
        with ThreadPoolExecutor(1) as pool:
            writing = pool.submit(self._write)
            try:
                until(lambda: self._acknowledged() or writing.done(), "the first commit")
                self._before = len(self._acknowledged())
                yield
            finally:
                self._stop.set()
            writing.result()

    def _acknowledged(self):
        return [number for number, each in list(self._committing.items()) if each.acknowledged]

    def _write(self):
        while not self._stop.is_set():
            with suppress(Disconnected, Denied), closing(self._server.connect()) as session:
                while self._commit_one(session):
                    if self._stop.wait(_INTERVAL_S):
                        return
            self._stop.wait(_INTERVAL_S)

    def _commit_one(self, session):
        number, answers = next(self._numbers), []
        entry = f"insert into journal values ({number}, 0)"
        for statement in ("begin", _LOCK, entry, *self._make_statements()):
            answer = session.run(statement)
            if answer.error:
                return False
            answers.append((statement, answer))
        transaction = self._committing[number] = _Transaction(answers)
        transaction.acknowledged = not session.run("commit").error
        return transaction.acknowledged

    def replay(self, result, oracle, keeps):
        """Check which transactions the server `result` has, and repeat those on the oracle."""
        reconnecting(lambda: result.rows(_LOCK))
        rows = reconnecting(lambda: result.rows(f"select id from journal where id > {self._first}"))
        present, acknowledged = sorted(int(number) for (number,) in rows), self._acknowledged()
        assert self._committing.keys() >= set(present), "a transaction without a commit is there"
        assert is_allowed(keeps, acknowledged, self._before, set(present)), (
            f"{keeps}: of the commits {acknowledged}, the cluster has {present}"
        )
        with closing(oracle.connect()) as session:
            for number in present:
                for statement, answer in self._committing[number].answers:
                    assert_same_answer(statement, session.run(statement), answer)
                session.rows("commit")


@contextmanager
def refused_writes(where, server):
    """A client tries to write there throughout the block, and must never succeed."""
    stop = threading.Event()

    def keep_trying():
        while not stop.wait(_INTERVAL_S):
            with suppress(Disconnected, Denied), closing(server.connect()) as session:
                while not stop.wait(_INTERVAL_S / 10):
                    assert session.run(_LOCK).error, f"{where} has taken a write"

    with ThreadPoolExecutor(1) as pool:
        trying = pool.submit(keep_trying)
        try:
            yield
        finally:
            stop.set()
        trying.result()
