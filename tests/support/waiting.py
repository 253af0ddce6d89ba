"""Bounded waiting for a condition."""

from __future__ import annotations

import asyncio
import inspect
import time
from typing import Final

TIMEOUT_S: Final = 240
"""Far more than anything takes on a machine that others keep busy. It ends a test that hangs, and
says nothing about how fast something has to be."""


def until(condition, what="a condition", timeout_s=TIMEOUT_S):
    """Poll `condition` until it returns neither None nor False, and return that value."""
    deadline = time.monotonic() + timeout_s
    while True:
        began = time.monotonic()
        value = condition()
        if value is not None and value is not False:
            return value
        time.sleep(_pause_s(began, deadline, what))


async def until_async(condition, what="a condition", timeout_s=TIMEOUT_S):
    """`until` for tests on an event loop. `condition` may be a coroutine function."""
    deadline = time.monotonic() + timeout_s
    while True:
        began = time.monotonic()
        value = condition()
        if inspect.isawaitable(value):
            value = await value
        if value is not None and value is not False:
            return value
        await asyncio.sleep(_pause_s(began, deadline, what))


def _pause_s(began, deadline, what):
    if began > deadline:
        raise AssertionError(f"timed out waiting for {what}")
    # Longer than the poll took: the awaited process needs the CPU.
    return min(1.0, max(0.005, 2 * (time.monotonic() - began)))
