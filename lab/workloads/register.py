"""The register workload: rows with a version counter, where a lower count is an older state."""

from __future__ import annotations

from collections.abc import Sequence
from random import Random
from types import MappingProxyType

from lab.workloads.workload import Session, Step, Workload

_READS = 0.5


class Register(Workload):
    """Steps: ("write", key, version), ("read", key, version). None: the statement failed."""

    OPTIONS = MappingProxyType({"keys": 10})

    def _create(self, session: Session) -> None:
        self._run(session, "create table {} (key int primary key, version int not null)")
        keys = self.options["keys"]
        self._run(session, "insert into {} select n, 0 from generate_series(1, %s) n", keys)

    def _plan(self, _client: int, random: Random) -> Sequence[Step]:
        word = "read" if random.random() < _READS else "write"
        return [(word, random.randint(1, self.options["keys"]), None)]

    def _do(self, session: Session, step: Step) -> Step:
        word, key, _ = step
        read = "select version from {} where key = %s"
        write = "update {} set version = version + 1 where key = %s returning version"
        ((version,),) = self._run(session, read if word == "read" else write, key)
        return word, key, version

    def _state(self, session: Session) -> Sequence[Step]:
        return [("read", *row) for row in self._run(session, "select key, version from {}")]
