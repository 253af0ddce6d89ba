"""Ctrl-C handling: an interrupted verb reports the state that it leaves."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

EXIT_CODE = 130
"""As shells have it: 128 and the number of SIGINT."""


class Interrupted(KeyboardInterrupt):
    """Ctrl-C, with a message about the resulting state."""

    def __init__(self, message: str) -> None:
        super().__init__(message)
        self.message = message


@contextmanager
def on_interrupt(what_became: Callable[[], str]) -> Iterator[None]:
    """Turn Ctrl-C into Interrupted with the message of `what_became`, which may clean up first."""
    try:
        yield
    except Interrupted:
        raise
    except KeyboardInterrupt:
        raise Interrupted(what_became()) from None
