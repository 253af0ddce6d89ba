"""The list-append workload: each read reveals the order of the appends before it."""

from __future__ import annotations

from collections.abc import Sequence
from operator import itemgetter
from random import Random
from types import MappingProxyType

from lab.workloads.workload import Session, Step, Workload

_LENGTH = 64
"""At about this length new keys are used, since a read's cost grows with its list."""
_MAX_STEPS = 4
_READS = 0.5


class Append(Workload):
    """Steps: ("isolation", level), ("append", key, value), ("r", key, [value, ...] or None).

    Values are unique. None: the list does not exist yet, or the transaction failed.
    """

    OPTIONS = MappingProxyType({"keys": 10})

    def _create(self, session: Session) -> None:
        self._run(session, "create table {} (key int primary key, list text not null)")

    def _plan(self, _client: int, random: Random) -> Sequence[Step]:
        keys = self.options["keys"]
        first = next(self._unique_numbers) // (keys * _LENGTH) * keys
        steps: list[Step] = []
        for _ in range(random.randint(1, _MAX_STEPS)):
            key = first + random.randrange(keys)
            reads = random.random() < _READS
            steps.append(("r", key, None) if reads else ("append", key, next(self._unique_numbers)))
        # Lock rows in key order: PostgreSQL takes a second to detect a deadlock.
        return [("isolation", self.options["isolation"]), *sorted(steps, key=itemgetter(1))]

    def _do(self, session: Session, step: Step) -> Step:
        match step:
            case ("r", key, _):
                rows = self._run(session, "select list from {} where key = %s", key)
                return "r", key, _parse(rows[0][0]) if rows else None
            case ("append", key, value):
                self._run(
                    session,
                    "insert into {0} values (%s, %s) on conflict (key)"
                    " do update set list = {0}.list || ',' || excluded.list",
                    key,
                    str(value),
                )
        return step

    def _state(self, session: Session) -> Sequence[Step]:
        rows = self._run(session, "select key, list from {} order by key")
        return [("r", key, _parse(text)) for key, text in rows]


def _parse(text: str) -> list[int]:
    return [int(value) for value in text.split(",")]
