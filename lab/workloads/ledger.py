"""The ledger workload: numbered rows per client, each recorded with its timeline and LSN."""

from __future__ import annotations

import threading
from collections.abc import Mapping, Sequence
from contextlib import suppress
from itertools import groupby
from operator import itemgetter
from random import Random
from types import MappingProxyType
from weakref import WeakSet

from lab.results.history import WATCH
from lab.sessions import Session, SqlError
from lab.workloads.workload import Step, Workload

WATCH_OPTION = "watch-instances"
CANCEL_OPTION = "cancel-commits"
_CANCEL_AFTER_S = 0.1
"""Shorter than the writer's lease, after whose end a cancel request is held back."""
_READS = 0.25
_NEWEST = "select coalesce(max(number), 0) from {} where client = %s"


class Ledger(Workload):
    """A workload in which clients insert numbered rows, and read a random client's newest one.

    Steps: ("insert", client, number, timeline, lsn), ("newest", client, number or None). At the
    end: ("rows", client, [number, ...]). Timeline and LSN are `Session.log_position` before the
    commit.
    """

    OPTIONS = MappingProxyType({WATCH_OPTION: False, CANCEL_OPTION: False})

    def __init__(self, *, name: str, options: Mapping[str, object], seed: int) -> None:
        super().__init__(name=name, options=options, seed=seed)
        self._newest: dict[int, int] = {}
        """The last number that each client tried to insert."""
        self._last_acknowledged = 0
        """The client whose insert was acknowledged last."""
        self._on_writer = WeakSet[Session]()

    def transaction(self, session: Session, client: int, random: Random) -> tuple[Step, ...]:
        """Run one transaction, and note the client of an acknowledged insert for `watch`."""
        steps = super().transaction(session, client, random)
        if steps[0][0] == "insert":
            self._last_acknowledged = client
        return steps

    def watch(self, session: Session, _client: int, _random: Random) -> tuple[Step, ...]:
        """Read the row that was acknowledged last, if this instance considers itself the writer.

        A deposed writer must fail this read, or block: it must not answer with its old state.
        """
        if session not in self._on_writer:  # a server never becomes a reader without a restart
            if not session.is_writer():
                return ()
            self._on_writer.add(session)
        return WATCH, self._do(session, ("newest", self._last_acknowledged, None))

    def _create(self, session: Session) -> None:
        self._run(session, "create table {} (client int, number int, primary key (client, number))")

    def _plan(self, client: int, random: Random) -> Sequence[Step]:
        if self._newest and random.random() < _READS:
            return [("newest", random.choice(list(self._newest)), None)]
        # A failed number is never reused, so that its row is detected if it exists anyway.
        number = self._newest[client] = self._newest.get(client, 0) + 1
        return [("insert", client, number)]

    def _do(self, session: Session, step: Step) -> Step:
        match step:
            case ("newest", client, _):
                return "newest", client, self._run(session, _NEWEST, client)[0][0]
            case ("insert", client, number):
                self._run(session, "insert into {} values (%s, %s)", client, number)
                timeline, lsn = session.log_position()
                if timeline != session.last_timeline:
                    session.last_timeline, session.last_instance = timeline, session.instance()
                return "insert", client, number, timeline, lsn
        return step

    def _commit(self, session: Session) -> None:
        """Commit. With `cancel-commits`, cancel a slow commit, and still take its answer."""
        if not self.options[CANCEL_OPTION]:
            session.commit()
            return

        def cancel() -> None:
            with suppress(SqlError):  # the server is away, which the commit reports
                session.cancel()

        timer = threading.Timer(_CANCEL_AFTER_S, cancel)
        timer.start()
        try:
            session.commit()
        finally:
            timer.cancel()
            timer.join()  # or the request could hit the next transaction

    def _state(self, session: Session) -> Sequence[Step]:
        rows = self._run(session, "select client, number from {} order by client, number")
        by_client = groupby(rows, key=itemgetter(0))
        return [("rows", client, [number for _, number in own]) for client, own in by_client]
