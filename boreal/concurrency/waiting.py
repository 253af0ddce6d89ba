"""Bounded waits for a condition or for the end of a process."""

from __future__ import annotations

import asyncio
import os
import select
import time
from collections.abc import Callable

from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.system.syscalls import pidfd_open

_GOLDEN_RATIO = 0.618034


def wait_until[T](
    condition: Callable[[], T | None],
    *,
    timeout_s: float,
    otherwise: Callable[[], Exception],
    poll_s: float = 0.02,
) -> T:
    """Return the first true value of `condition`; raise `otherwise()` on a timeout.

    An overloaded machine gets up to ten times as long (boreal/concurrency/load_aware_timeout.py).
    """
    timeout = LoadAwareTimeout(timeout_s)
    while not (value := condition()):
        if timeout.is_over():
            raise otherwise()
        time.sleep(poll_s)
    return value


async def process_end(pid: int) -> None:
    """Return once the process has ended; its parent still has to reap it (pidfd_open(2))."""
    try:
        descriptor = pidfd_open(pid)
    except ProcessLookupError:
        return
    loop, ended = asyncio.get_running_loop(), asyncio.Event()
    loop.add_reader(descriptor, ended.set)
    try:
        await ended.wait()
    finally:
        loop.remove_reader(descriptor)
        os.close(descriptor)


def ends_within(pid: int, timeout_s: float) -> bool:
    """Wait up to `timeout_s` for a process to end, and return whether it did."""
    try:
        descriptor = pidfd_open(pid)
    except ProcessLookupError:
        return True
    try:
        poll = select.poll()
        poll.register(descriptor, select.POLLIN)
        return bool(poll.poll(timeout_s * 1000))
    finally:
        os.close(descriptor)


def until_beat_s(every_s: float) -> float:
    """The time until the next multiple of `every_s` on this process's own offset from the clock.

    Periodic tasks that sleep this long share one wakeup, which is most of their cost when idle. The
    offsets differ, or a fleet's processes would all wake at once, and commits would wait for them.
    """
    offset_s = os.getpid() * _GOLDEN_RATIO  # that spreads consecutive numbers evenly
    early_s = min(0.005, every_s / 2)  # a timer may fire early; that still counts as this period
    return every_s + early_s - (time.monotonic() + offset_s + early_s) % every_s
