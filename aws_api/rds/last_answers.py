"""The control plane's last answers, from which clusters are described while it is down."""

from __future__ import annotations

from collections.abc import Awaitable, Hashable
from typing import Any, Final, TypeVar

from boreal.errors import RecoveryNeeded, UnknownOutcome, Unreachable

_MAX_ANSWERS: Final = 4096
"""A few for each cluster of the largest fleet."""

_T = TypeVar("_T")


class LastAnswers:
    """Keeps the most recently used answers."""

    def __init__(self) -> None:
        self._answers: dict[Hashable, Any] = {}

    async def ask(self, key: Hashable, call: Awaitable[_T]) -> _T:
        """The call's result, or in an outage the last one for `key`. Otherwise its error."""
        try:
            answer = await call
        except (Unreachable, UnknownOutcome, RecoveryNeeded):
            if key not in self._answers:
                raise
            answer = self._answers[key]
        self._answers.pop(key, None)
        self._answers[key] = answer
        if len(self._answers) > _MAX_ANSWERS:
            del self._answers[next(iter(self._answers))]
        return answer
