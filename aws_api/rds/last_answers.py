"""The control plane's last answers, from which clusters are described while it is down."""

from __future__ import annotations

from collections.abc import Awaitable, Hashable
from typing import Any, Final

from boreal.errors import RecoveryNeeded, UnknownOutcome, Unreachable

_MAX_ANSWERS: Final = 4096
"""The most answers that are cached: a few for each cluster of the largest fleet."""


class LastAnswers:
    """A cache of the control plane's most recently used answers, for use while it is down."""

    def __init__(self) -> None:
        self._answers: dict[Hashable, Any] = {}

    async def ask[T](self, key: Hashable, call: Awaitable[T]) -> T:
        """Await a call to the control plane and cache its result under `key`.

        In an outage, return the cached result, or raise the call's error if there is none.
        """
        try:
            answer = await call
        except Unreachable, UnknownOutcome, RecoveryNeeded:
            if key not in self._answers:
                raise
            answer = self._answers[key]
        self._answers.pop(key, None)
        self._answers[key] = answer
        if len(self._answers) > _MAX_ANSWERS:
            del self._answers[next(iter(self._answers))]
        return answer
