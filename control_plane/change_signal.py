"""Wakes whoever waits for something to change."""

from __future__ import annotations

import asyncio


class ChangeSignal:
    """Beats at each change. Look first, then wait: with no await between, no beat is missed."""

    def __init__(self, wider: ChangeSignal | None = None) -> None:
        """`wider` beats with it: it is that of several."""
        self._beat = asyncio.Event()
        self._wider = wider

    def beat(self) -> None:
        """Wake everyone who waits now."""
        self._beat.set()
        self._beat = asyncio.Event()
        if self._wider is not None:
            self._wider.beat()

    async def wait(self) -> None:
        """Return at the next beat."""
        await self._beat.wait()
