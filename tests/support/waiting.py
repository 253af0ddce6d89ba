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
    """Poll `condition` until it returns a true value, and return that value.

    `[]`, `""` and `0` are not true: compare with them to wait for one.
    """
    __tracebackhide__ = True
    deadline = time.monotonic() + timeout_s
    while True:
        began = time.monotonic()
        value = condition()
        if _is_met(value):
            return value
        time.sleep(_pause_s(began, deadline, what, value))


async def until_async(condition, what="a condition", timeout_s=TIMEOUT_S):
    """`until` for tests on an event loop. `condition` may be a coroutine function."""
    __tracebackhide__ = True
    deadline = time.monotonic() + timeout_s
    while True:
        began = time.monotonic()
        value = condition()
        if inspect.isawaitable(value):
            value = await value
        if _is_met(value):
            return value
        await asyncio.sleep(_pause_s(began, deadline, what, value))


def _is_met(value):
    lazy = isinstance(value, map | filter) or inspect.isgenerator(value)
    if lazy or inspect.isawaitable(value) or inspect.isroutine(value):
        raise TypeError(f"the condition returned {value!r}, which is true before it is evaluated")
    return bool(value)


def _pause_s(began, deadline, what, value):
    __tracebackhide__ = True
    if began > deadline:
        raise AssertionError(f"timed out waiting for {what}; the last value was {value!r}")
    # Several times as long as the poll took: the awaited process needs the CPU.
    return min(1.0, max(0.005, 4 * (time.monotonic() - began)))
