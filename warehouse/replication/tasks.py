"""How the tasks of replication wait for each other, and end together."""

from __future__ import annotations

import asyncio
import errno
from collections.abc import Callable, Coroutine
from contextlib import suppress
from typing import Any

from boreal.errors import BorealError, DiskFull, Internal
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
    """Run all to their end. The first failure cancels the others, and is raised by itself.

    Python 3.11's TaskGroup loses a cancellation that coincides with a failure, and this does not.
    """
    tasks = [asyncio.create_task(each) for each in work]
    try:
        ended, _ = await asyncio.wait(tasks, return_when=asyncio.FIRST_EXCEPTION)
        for task in ended:
            task.result()
    finally:
        for task in tasks:
            task.cancel()
        await _end_of(tasks)


async def _end_of(tasks: list[asyncio.Task[object]]) -> None:
    """A cancellation is raised only afterwards, because their threads may be using the target."""
    ended = asyncio.gather(*tasks, return_exceptions=True)
    try:
        await asyncio.shield(ended)
    except asyncio.CancelledError:
        await ended
        raise


def raise_if_cancelled() -> None:
    """Call it before a retry: an error during the clean-up takes the place of a cancellation."""
    if (task := asyncio.current_task()) and task.cancelling():
        raise asyncio.CancelledError


def cause_of(error: Exception) -> BorealError:
    """An error to show to users. An unexpected one is logged with its traceback."""
    if isinstance(error, BorealError):
        return error
    if isinstance(error, OSError) and error.errno in (errno.ENOSPC, errno.EDQUOT):
        return DiskFull("the warehouse's disk is full; free some space")
    _log.error("unexpected error in replication", exc_info=error)
    return Internal(f"{type(error).__name__}: {error}")
