"""Keeps the page process running, and wakes it when there is WAL to index."""

from __future__ import annotations

import asyncio
import os
from collections.abc import Callable
from typing import Protocol

from boreal.concurrency.tasks import Backoff
from boreal.errors import BadUsage
from boreal.observability import logs
from boreal.types import NodeName

_FIRST_PAUSE_SECONDS = 0.5
_LONGEST_PAUSE_SECONDS = 10.0
_HEALTHY_SECONDS = 30.0
"""How long the page process must have run for the restart backoff to be reset."""
_REFUSED_STARTS = 2
"""How many starts a page process gets if it cannot run. A killed node's may still hold a port."""
WAKE_INTERVAL_SECONDS = 0.2
"""The interval within which appends wake the page process only once. A page read wakes it
immediately.
"""
_GOLDEN_RATIO = 0.618034

_log = logs.Log()


class PageProcess(Protocol):
    """The interface of storage_node.pages.process.PageProcess that the supervisor uses."""

    @property
    def pid(self) -> int:
        """The page process's pid."""
        ...

    async def ended(self) -> int:
        """Wait for the page process to exit, and return its exit status."""
        ...

    def notify(self) -> None:
        """Wake the page process, without blocking."""
        ...

    def stop(self) -> None:
        """Terminate the page process."""
        ...


def until_wake_up(name: NodeName, now: float) -> float:
    """The seconds until this node may next wake its page process; `now` is the monotonic clock.

    All nodes get an append at the same moment. On a shared machine they would all index it at once,
    and commits would wait for six processes. So the slots are staggered; the golden ratio spreads
    consecutive names evenly.
    """
    share = sum(name.encode()) * _GOLDEN_RATIO % 1
    return WAKE_INTERVAL_SECONDS - (now - share * WAKE_INTERVAL_SECONDS) % WAKE_INTERVAL_SECONDS


class PageSupervisor:
    """The owner of the page process: starts it, and restarts it with exponential backoff."""

    def __init__(self, name: NodeName, start: Callable[[], PageProcess] | None) -> None:
        """Set up the supervisor. `start` starts a page process, and is None on a log-only node."""
        self._name = name
        self._start = start
        self._process: PageProcess | None = None
        self._notifying = False
        self.starts = 0
        """How often the page process has been started."""

    @property
    def running(self) -> bool:
        """Whether the page process runs, or none is needed."""
        return self._process is not None or self._start is None

    def notify(self) -> None:
        """Schedule a wake-up of the page process, because the WAL grew or the volumes changed.
        Cheap.
        """
        if not self._notifying:
            self._notifying = True
            loop = asyncio.get_running_loop()
            loop.call_later(until_wake_up(self._name, loop.time()), self._notify)

    def _notify(self) -> None:
        self._notifying = False
        if self._process is not None:
            self._process.notify()

    async def run(self) -> None:
        """Keep a page process running until cancelled, and then stop it.

        Raises BadUsage if none can run from the beginning. The node then ends, as when its own port
        is taken, so that whoever has started it does not wait for pages.
        """
        if self._start is None:
            return
        clock = asyncio.get_running_loop().time
        backoff = Backoff(_FIRST_PAUSE_SECONDS, _LONGEST_PAUSE_SECONDS)
        refusals = 0
        try:
            while True:
                started = clock()
                self._process = process = self._start()
                self.starts += 1
                _log.info("page process started", pid=process.pid)
                status = await process.ended()
                refusals += status == os.EX_CONFIG
                if refusals == self.starts == _REFUSED_STARTS:
                    raise BadUsage("its page process cannot run; the lines above say why")
                if clock() - started >= _HEALTHY_SECONDS:
                    backoff.reset()
                _log.error("page process died", status=status, restart_in_seconds=backoff.delay_s)
                process.stop()
                self._process = None
                await backoff.wait()
        finally:
            if self._process is not None:
                self._process.stop()
