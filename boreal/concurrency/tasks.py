"""Structured concurrency for every service: task groups and retries that never lose a
cancellation.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncIterator, Callable, Coroutine
from contextlib import asynccontextmanager, suppress
from types import TracebackType
from typing import Any, Self

from boreal.errors import BorealError, Internal
from boreal.observability import logs

_TASKS_END_S = 10.0

Spawn = Callable[[Coroutine[Any, Any, Any], str], asyncio.Task[Any]]
"""A function that starts a named task, which ends with its task group at the latest."""


_log = logs.Log()


class TaskGroup(asyncio.TaskGroup):  # noqa: TID251
    """A task group in which a cancellation takes precedence over the failures of its tasks.

    asyncio's raises the failures instead, so a cancelled caller that retries never ends.
    """

    _parent_task: asyncio.Task[Any]

    async def __aenter__(self) -> Self:
        await super().__aenter__()
        self._earlier_cancellations = self._parent_task.cancelling()
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        traceback: TracebackType | None,
    ) -> None:
        parent = self._parent_task
        try:
            await super().__aexit__(kind, error, traceback)
        except BaseExceptionGroup as failures:
            if parent.cancelling() <= self._earlier_cancellations:
                raise
            _log.warning("a task failed during a cancellation", error=repr(first_of(failures)))
            # asyncio repeats the cancellation, which would interrupt the caller's clean-up.
            with suppress(asyncio.CancelledError):
                await asyncio.sleep(0)
            raise asyncio.CancelledError from failures


class Tasks:
    """Long-running tasks in a task group."""

    def __init__(self, group: TaskGroup) -> None:
        self._group = group
        self._tasks: set[asyncio.Task[Any]] = set()

    def spawn(self, work: Coroutine[Any, Any, Any], name: str) -> asyncio.Task[Any]:
        """Start `work` as a named task in the group."""
        task = self._group.create_task(work, name=name)
        self._tasks.add(task)
        return task

    async def end(self) -> None:
        """Cancel all tasks, and wait a bounded time for them."""
        for task in self._tasks:
            task.cancel()
        if self._tasks:
            await asyncio.wait(self._tasks, timeout=_TASKS_END_S)


@asynccontextmanager
async def task_group() -> AsyncIterator[Tasks]:
    """A task group that raises its first failure: several tasks may fail from one cause."""
    try:
        async with TaskGroup() as group:
            yield Tasks(group)
    except BaseExceptionGroup as failures:
        first = first_of(failures)
        raise first from first.__cause__


async def run_all(*work: Coroutine[Any, Any, object]) -> None:
    """Run coroutines concurrently until all have ended. The first failure cancels the others, and
    is raised without an exception group.
    """
    async with task_group() as tasks:
        for coroutine in work:
            tasks.spawn(coroutine, "run_all")


def first_of(failure: BaseException) -> BaseException:
    """The first error in nested exception groups; any other error itself."""
    return first_of(failure.exceptions[0]) if isinstance(failure, BaseExceptionGroup) else failure


def cause_of(failure: BaseException) -> BorealError:
    """Convert a task's failure into a BorealError to report. An unexpected one is logged with its
    traceback.
    """
    error = first_of(failure)
    if isinstance(error, BorealError):
        return error
    _log.error("unexpected error in a task", exc_info=error)
    return Internal(f"{type(error).__name__}: {error}")


def raise_if_cancelled() -> None:
    """Raise CancelledError if the current task has been cancelled.

    Call it before a retry: an error during the clean-up takes the place of a cancellation.
    """
    if (task := asyncio.current_task()) and task.cancelling():
        raise asyncio.CancelledError


class Backoff:
    """The delays between the attempts of a retry loop. Each is twice the last, up to a limit."""

    def __init__(self, first_s: float, longest_s: float) -> None:
        self._first_s = first_s
        self._longest_s = longest_s
        self.delay_s = first_s
        """How long the next `wait` takes."""

    def reset(self) -> None:
        """Reset the retry delay to its initial value. Call it after an attempt that made
        progress.
        """
        self.delay_s = self._first_s

    def increase(self) -> None:
        """Double the delay, up to the limit. It is for a caller that does its own waiting."""
        self.delay_s = min(2 * self.delay_s, self._longest_s)

    async def wait(self) -> None:
        """Wait before a retry. A task that has been cancelled ends here instead."""
        raise_if_cancelled()
        await asyncio.sleep(self.delay_s)
        self.increase()


class Signal:
    """Wakes the tasks that wait for a condition on shared state."""

    def __init__(self) -> None:
        self._event = asyncio.Event()

    def notify(self) -> None:
        """Wake the waiting tasks so that they check their conditions. Call it after changing the
        state.
        """
        self._event.set()
        self._event.clear()

    async def until(self, condition: Callable[[], bool], within_s: float | None = None) -> None:
        """Wait until `condition` holds, checking it at each `notify`, or until `within_s` has
        passed.
        """
        if condition():
            return
        with suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                while not condition():
                    await self._event.wait()


class Stopwatch:
    """Measures the duration of each step of a start or a promotion."""

    def __init__(self) -> None:
        self._began = self._last = time.monotonic()
        self.took_ms: dict[str, int] = {}

    def lap(self, what: str) -> None:
        """Record that the step `what` has ended."""
        now = time.monotonic()
        self.took_ms[f"{what}_ms"] = round((now - self._last) * 1000)
        self.took_ms["total_ms"] = round((now - self._began) * 1000)
        self._last = now
