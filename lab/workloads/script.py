"""The script workload: a user's SQL file, for load only."""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from pathlib import Path
from random import Random
from types import MappingProxyType

from boreal.errors import BadUsage
from boreal.system import user_text
from lab.sessions import Session
from lab.workloads.workload import Step, Workload

_MAX_BYTES = 64 * 1024 * 1024
_NO_STATEMENT = re.compile(r"(?:[\s;]++|--[^\r\n]*+|/\*.*?\*/)*+", re.DOTALL)


class Script(Workload):
    """A workload that runs a user's SQL file in each transaction. Its step is ("script", file)."""

    OPTIONS = MappingProxyType({"file": ""})
    STATE_SHOWS_WRITES = False

    def __init__(self, *, name: str, options: Mapping[str, object], seed: int) -> None:
        super().__init__(name=name, options=options, seed=seed)
        path = Path(self.options["file"])
        try:
            text = user_text.read(path, _MAX_BYTES)
        except (OSError, ValueError) as error:
            raise BadUsage(f"workload {name}: its `file` can't be read: {error}") from error
        if _NO_STATEMENT.fullmatch(text):
            raise BadUsage(f"workload {name}: {path} is empty; write an SQL statement into it")
        self.statements = text

    def _create(self, session: Session) -> None:
        """Do nothing, because the user creates whatever the script needs."""

    def _plan(self, _client: int, _random: Random) -> Sequence[Step]:
        return [("script", self.options["file"])]

    def _do(self, session: Session, step: Step) -> Step:
        session.run(self.statements)
        return step

    def _state(self, _session: Session) -> Sequence[Step]:
        return []
