"""Progress reporting for long operations."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import AbstractContextManager, nullcontext
from typing import Protocol

ShowProgress = Callable[[str, int, int], None]
"""Takes the name of a step, the bytes done and the total."""


class Reporter(Protocol):
    """Receives progress messages."""

    def phase(self, text: str, seconds: float) -> None:
        """A phase is over, and took so long."""

    def notice(self, text: str) -> None:
        """Something the user should know."""

    def progress(self) -> AbstractContextManager[ShowProgress]:
        """Show the progress of a copy while the context lasts."""


class Silent:
    """A reporter for programs."""

    def phase(self, text: str, seconds: float) -> None:
        """Say nothing."""

    def notice(self, text: str) -> None:
        """Say nothing."""

    def progress(self) -> AbstractContextManager[ShowProgress]:
        """Show nothing."""
        return nullcontext(lambda _step, _done, _total: None)
