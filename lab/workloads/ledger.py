"""The ledger workload: numbered rows per client, each recorded with its timeline and LSN."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from types import MappingProxyType
from weakref import WeakSet

from lab.history import WATCH
from lab.workloads.workload import Session, Step, Workload

WATCH_OPTION = "watch-instances"
_READS = 0.25
_NEWEST = "select coalesce(max(number), 0) from {} where client = %s"


class Ledger(Workload):
    """Steps: ("insert", client, number, timeline, lsn), ("newest", client, number or None).

    At the end: ("rows", client, [number, ...]). The LSN lies before the commit record, and after
    all WAL that was durable when the transaction began. Each writer that wrote anything has its own
    timeline (an invariant in ARCHITECTURE.md).
    """

    OPTIONS = MappingProxyType({WATCH_OPTION: False})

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
        session.autocommit = True
        if session not in self._on_writer:  # a server never goes back into recovery
            if self._run(session, "select pg_is_in_recovery()") == [(True,)]:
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
                ((file, lsn),) = self._run(
                    session,
                    "insert into {} values (%s, %s) returning"
                    " pg_walfile_name(pg_current_wal_insert_lsn()),"
                    " (pg_current_wal_insert_lsn() - '0/0')::bigint",
                    client,
                    number,
                )
                return "insert", client, number, int(file[:8], 16), lsn
        return step

    def _state(self, session: Session) -> Sequence[Step]:
        rows = self._run(session, "select client, array_agg(number) from {} group by client")
        return [("rows", client, numbers) for client, numbers in rows]
