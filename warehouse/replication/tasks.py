"""How the tasks of replication wait for each other, and end together."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

from boreal.errors import BorealError, Internal
from boreal.observability import logs

_log = logs.Log()


class Signal:
    """Wakes the tasks that wait for a condition on shared state."""

    def __init__(self) -> None:
        self._event = asyncio.Event()

    def notify(self) -> None:
        """Call it after a change of the state."""
        self._event.set()
        self._event.clear()

    async def until(self, condition: Callable[[], bool], within_s: float | None = None) -> None:
        """Return once the condition holds or the time is over."""
        if condition():
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                while not condition():
                    await self._event.wait()


async def first_failure(*work: Coroutine[Any, Any, object]) -> None:
    """Run all to their end. The first failure cancels the others, and is raised by itself."""
    try:
        async with asyncio.TaskGroup() as group:
            for each in work:
                group.create_task(each)
    except BaseExceptionGroup as failures:
        raise failures.exceptions[0] from failures.exceptions[0].__cause__


def cause_of(error: Exception) -> BorealError:
    """An error to show to users. An unexpected one is logged with its traceback."""
    if isinstance(error, BorealError):
        return error
    _log.error("unexpected error in replication", exc_info=error)
    return Internal(f"{type(error).__name__}: {error}")
