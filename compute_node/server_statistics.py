"""Keeps the latest statistics of a database server, for scrapes and for CloudWatch."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import Final, NoReturn

_EVERY_S: Final = 5.0
"""The interval of regular polls. Scrapes come every 15 seconds or so."""


class Poller[T]:
    """Polls a server's statistics, one poll at a time: on request, and regularly if it is
    scraped.
    """

    def __init__(self, poll: Callable[[], Awaitable[T | None]], *, regularly: bool) -> None:
        """Get the statistics from `poll`, which returns None if the server does not answer."""
        self._poll = poll
        self._every_s = _EVERY_S if regularly else None
        self._wanted = asyncio.Event()
        self._polled = asyncio.Event()
        self.latest: T | None = None
        """The latest statistics, or None until the first result."""
        if regularly:
            self._wanted.set()

    async def run(self) -> NoReturn:
        """Poll the statistics on request or at the regular interval, until cancelled."""
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._every_s):
                    await self._wanted.wait()
            self._wanted.clear()
            if (result := await self._poll()) is not None:
                self.latest = result
                self._polled.set()

    async def refresh(self) -> None:
        """Request a poll, and return once there is a new result. The caller must set a timeout."""
        self._polled.clear()
        self._wanted.set()
        await self._polled.wait()
