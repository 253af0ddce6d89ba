"""The delay with which a reader replays, while callers of DelayReplay ask for one."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager


class ReplayDelay:
    """The longest of the delays that are requested now. It outlives the agent's incarnations.

    Only replay is delayed: the writer's commits, and what a promotion recovers, are unaffected.
    """

    def __init__(self) -> None:
        self._requested_s: list[float] = []
        self.on_change: Callable[[], None] = lambda: None
        """Called when a request begins or ends. It must not block."""

    @property
    def seconds(self) -> float:
        """The delay in force; 0 without a request."""
        return max(self._requested_s, default=0.0)

    @contextmanager
    def requested(self, delay_s: float) -> Iterator[None]:
        """Delay replay by at least `delay_s` inside the context."""
        self._requested_s.append(delay_s)
        self.on_change()
        try:
            yield
        finally:
            self._requested_s.remove(delay_s)
            self.on_change()
