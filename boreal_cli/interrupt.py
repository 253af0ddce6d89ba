"""Ctrl-C: whoever is interrupted says what became of what was under way."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager

EXIT_CODE = 130
"""As shells have it: 128 and the number of SIGINT."""


class Interrupted(KeyboardInterrupt):
    """Ctrl-C, and how things are now."""

    def __init__(self, message: str) -> None:
        super().__init__(message)
        self.message = message


@contextmanager
def telling(what_became: Callable[[], str]) -> Iterator[None]:
    """When interrupted, raise Interrupted with what `what_became` finds, which may mend first."""
    try:
        yield
    except Interrupted:
        raise
    except KeyboardInterrupt:
        raise Interrupted(what_became()) from None
