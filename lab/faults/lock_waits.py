"""Records who holds the locks that other sessions wait for. Pure."""

from __future__ import annotations

import textwrap
from collections.abc import Iterable
from dataclasses import dataclass

from lab.sessions.session import LockWait

_SHOWN = 3
_STATEMENT_CHARACTERS = 120


@dataclass(slots=True)
class _Episode:
    """The time for which one transaction has kept others waiting without a break."""

    first: LockWait
    began_s: float
    lasted_s: float = 0.0

    def __str__(self) -> str:
        wait = self.first
        state = "idle in a transaction" if wait.is_idle else "running"
        if wait.holder_statement:
            state += f"{' after' * wait.is_idle} {_quoted(wait.holder_statement)}"
        return (
            f"{_quoted(wait.statement)} waited {self.lasted_s:.1f} s for a lock of {wait.holder}, "
            f"which was {state}"
        )


class LockWaits:
    """The episodes in which a transaction held a lock that others waited for."""

    def __init__(self) -> None:
        self._open: dict[str, _Episode] = {}
        self._episodes: list[_Episode] = []

    def record(self, at_s: float, waits: Iterable[LockWait]) -> None:
        """Add a sample, in which the longest wait comes first."""
        before, self._open = self._open, {}
        for wait in waits:
            if wait.transaction not in self._open:
                episode = before.get(wait.transaction)
                if episode is None:
                    self._episodes.append(episode := _Episode(wait, at_s))
                episode.lasted_s = at_s - episode.began_s
                self._open[wait.transaction] = episode

    @property
    def present_s(self) -> float:
        """The length of the longest episode that lasted until the last sample."""
        return max((each.lasted_s for each in self._open.values()), default=0.0)

    def longest(self) -> list[str]:
        """Describe the longest episodes. Those that only one sample saw are left out."""
        lasting = (each for each in self._episodes if each.lasted_s)
        return list(map(str, sorted(lasting, key=lambda each: -each.lasted_s)[:_SHOWN]))


def _quoted(statement: str) -> str:
    return f"`{textwrap.shorten(statement, _STATEMENT_CHARACTERS, placeholder=' ...')}`"
