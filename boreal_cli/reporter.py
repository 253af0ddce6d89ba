"""Progress reporting for long operations."""

from __future__ import annotations

from typing import Protocol


class Reporter(Protocol):
    """Receives progress messages."""

    def phase(self, text: str, seconds: float) -> None:
        """A phase is over, and took so long."""

    def notice(self, text: str) -> None:
        """Something the user should know."""


class Silent:
    """A reporter for programs."""

    def phase(self, text: str, seconds: float) -> None:
        """Say nothing."""

    def notice(self, text: str) -> None:
        """Say nothing."""
