"""The scan workload: range scans of a large table, which use the CPU and fill the cache."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from random import Random
from types import MappingProxyType

from boreal.errors import BadUsage
from lab.results.history import Outcome
from lab.sessions import Session, SqlError
from lab.workloads.workload import Step, TransactionError, Workload

EVERY_INSTANCE_OPTION = "every-instance"
_ROWS_PER_MB = 2000
_PADDING = 480
_UPDATES = 0.1
_SCAN = "select count(md5(padding)) from {} where id >= %s and id < %s"


class Scan(Workload):
    """A workload of range scans and single-row updates on a large table.

    Steps: ("scan", first id, rows expected, rows found), ("update", id). Each statement commits
    itself, so that it also runs on a reader, where it does not update.
    """

    OPTIONS = MappingProxyType({"megabytes": 1, "rows": 20, EVERY_INSTANCE_OPTION: False})
    STATE_SHOWS_WRITES = False

    def __init__(self, *, name: str, options: Mapping[str, object], seed: int) -> None:
        super().__init__(name=name, options=options, seed=seed)
        self._total = self.options["megabytes"] * _ROWS_PER_MB
        if self.options["rows"] > self._total:
            raise BadUsage(
                f"workload {name}: the table has only {self._total} rows; lower `rows`, or raise "
                "`megabytes`"
            )

    def transaction(self, session: Session, client: int, random: Random) -> tuple[Step, ...]:
        """Run a scan and, on a writer, any planned update. Raises TransactionError."""
        steps = list(self._plan(client, random))
        try:
            if len(steps) > 1 and not session.is_writer():
                steps.pop()
            return tuple(self._do(session, step) for step in steps)
        except SqlError as error:
            certain = error.refused or len(steps) == 1
            outcome = Outcome.FAILED if certain else Outcome.UNKNOWN
            raise TransactionError(outcome, tuple(steps), error) from error

    def _create(self, session: Session) -> None:
        self._run(session, "create table {} (id int primary key, version int, padding text)")
        ids = " union all ".join(f"select {n} as n" for n in range(50))
        first = f"select a.n * 50 + b.n, 0, repeat('x', {_PADDING}) from ({ids}) a, ({ids}) b"  # noqa: S608
        table = session.quote(self._table)
        session.run(f"insert into {table} {first} where a.n < {_ROWS_PER_MB // 50} order by 1")
        for start in range(_ROWS_PER_MB, self._total, _ROWS_PER_MB):
            session.run(
                f"insert into {table} select id + {start}, 0, padding from {table} "  # noqa: S608
                f"where id < {_ROWS_PER_MB} order by id"
            )
        session.analyze(self._table)

    def _plan(self, _client: int, random: Random) -> Sequence[Step]:
        rows = self.options["rows"]
        first = random.randrange(self._total - rows + 1)
        scan = ("scan", first, rows, None)
        return [scan, ("update", first)] if random.random() < _UPDATES else [scan]

    def _do(self, session: Session, step: Step) -> Step:
        if step[0] == "update":
            self._run(session, "update {} set version = version + 1 where id = %s", step[1])
            return step
        _, first, rows, _ = step
        return "scan", first, rows, self._run(session, _SCAN, first, first + rows)[0][0]

    def _state(self, session: Session) -> Sequence[Step]:
        return [self._do(session, ("scan", 0, self._total, None))]
