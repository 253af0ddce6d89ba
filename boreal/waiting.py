"""Waiting: for a condition, always with a bound; for the end of a process."""

from __future__ import annotations

import asyncio
import os
import select
import time
from collections.abc import Callable
from typing import TypeVar

from boreal.load_aware_timeout import LoadAwareTimeout

_T = TypeVar("_T")


def wait_until(
    condition: Callable[[], _T | None],
    *,
    timeout_s: float,
    otherwise: Callable[[], Exception],
    poll_s: float = 0.02,
) -> _T:
    """Return the first true value of `condition`; raise `otherwise()` once the bound has passed.

    A late machine gets up to ten times as long (boreal/load_aware_timeout.py).
    """
    patience = LoadAwareTimeout(timeout_s)
    while not (value := condition()):
        if patience.is_over():
            raise otherwise()
        time.sleep(poll_s)
    return value


async def process_end(pid: int) -> None:
    """Return once the process has ended; who started it still has to reap it (pidfd_open(2))."""
    try:
        descriptor = os.pidfd_open(pid)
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
    """Wait for its end; whether it came."""
    try:
        descriptor = os.pidfd_open(pid)
    except ProcessLookupError:
        return True
    try:
        poll = select.poll()
        poll.register(descriptor, select.POLLIN)
        return bool(poll.poll(timeout_s * 1000))
    finally:
        os.close(descriptor)


def until_beat_s(every_s: float) -> float:
    """How long it is until the monotonic clock's next multiple of `every_s`.

    Chores that sleep so long share their wake-ups, which cost an idle process more than they do.
    """
    early_s = min(0.005, every_s / 2)  # a timer may be: that was the beat, then
    return every_s + early_s - (time.monotonic() + early_s) % every_s
