"""The progress of an import's long steps, also of those that run before there is a `Job`."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar

from boreal.operations.reporter import Reporter, Silent

_reporter: ContextVar[Reporter] = ContextVar("reporter")


@contextmanager
def reporting_to(reporter: Reporter) -> Iterator[None]:
    """Send the progress of steps within this context to `reporter`. Others are not reported."""
    token = _reporter.set(reporter)
    try:
        yield
    finally:
        _reporter.reset(token)


@contextmanager
def progress(step: str, total_bytes: int | None) -> Iterator[Callable[[int], None]]:
    """Report a step. Yields a function that takes the bytes done so far."""
    with _reporter.get(Silent()).progress() as show:
        show(step, 0, total_bytes or 0)
        yield lambda done_bytes: show(step, done_bytes, total_bytes or 0)
