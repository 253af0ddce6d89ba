"""How far a stream's tables are behind the source. Pure; times are Unix times in seconds."""

from __future__ import annotations

from typing import Final

_SILENT_S: Final = 3.0
"""A healthy source sends a commit at least every two seconds, also when it is idle."""


class Lag:
    """The age of the oldest commit that may exist and is not applied.

    While commits keep arriving, the source is taken to have no others: an idle stream has the delay
    of its last one. After a silence, anything since the last one may be missing.
    """

    def __init__(self, now: float) -> None:
        self._heard_at = now
        self._delay_s: float | None = None

    def applied(self, commit_unix_s: float, now: float) -> None:
        """Note that a batch has ended with this commit."""
        self._heard_at, self._delay_s = now, now - commit_unix_s

    def seconds(self, applied: float | None, waiting: float | None, now: float) -> float | None:
        """Takes the times of the last applied commit, and of the first one that waits."""
        if applied is None:
            return None
        if waiting is not None:
            return max(0.0, now - waiting)
        if now - self._heard_at > _SILENT_S:
            return max(0.0, now - applied)
        return None if self._delay_s is None else max(0.0, self._delay_s)
