"""A broadcast signal for state changes."""

from __future__ import annotations

import asyncio


class ChangeSignal:
    """Check the state, then wait: with no await in between, no change is missed."""

    def __init__(self, wider: ChangeSignal | None = None) -> None:
        """Every change is also signalled on `wider`."""
        self._beat = asyncio.Event()
        self._wider = wider
        self.count = 0
        """How often it was signalled: tells of a change during an await."""

    def beat(self) -> None:
        """Wake all current waiters."""
        self.count += 1
        self._beat.set()
        self._beat = asyncio.Event()
        if self._wider is not None:
            self._wider.beat()

    async def wait(self) -> None:
        """Return at the next change."""
        await self._beat.wait()
