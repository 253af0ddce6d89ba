"""The Data API's statement timeout, and `continueAfterTimeout`."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any

from aws_api.data.interface import Session
from aws_api.wire.errors import AwsError

_CANCEL_S = 5
"""Time that the server gets to cancel a statement before its session is abandoned."""
_REPEAT_S = 1
"""The interval between cancel requests. A server ignores one that arrives before the statement has
begun.
"""


class Deadline:
    """Runs statements under the statement timeout, and owns those that continue after it."""

    def __init__(self, statement_s: float) -> None:
        self._statement_s = statement_s
        self._continuing: dict[asyncio.Task[Any], Session] = {}

    async def run[T](
        self, session: Session, job: Coroutine[Any, Any, T], *, continues: bool = False
    ) -> T:
        """Await a job that uses `session` and releases it at its end.

        Raises StatementTimeoutException, and cancels the statement unless it `continues`.
        """
        task = asyncio.create_task(job)
        process_id = session.process_id
        try:
            done, _ = await asyncio.wait({task}, timeout=self._statement_s)
        except asyncio.CancelledError:  # the client has disconnected
            await _stop(session, task)
            raise
        if not done and continues:
            self._continuing[task] = session
            task.add_done_callback(self._forget)
        elif not done:
            await _stop(session, task)
        if not done:  # even if the job then succeeded, as MySQL's SLEEP() does when it is killed
            members = {"dbConnectionId": process_id}
            raise AwsError("StatementTimeoutException", "Request timed out", members=members)
        return task.result()

    async def close(self) -> None:
        """Cancel the statements that still run."""
        await asyncio.gather(*(_stop(session, task) for task, session in self._continuing.items()))

    def _forget(self, task: asyncio.Task[Any]) -> None:
        del self._continuing[task]
        if not task.cancelled():
            task.exception()


async def _stop(session: Session, task: asyncio.Task[Any]) -> None:
    clock = asyncio.get_running_loop().time
    deadline = clock() + _CANCEL_S
    while not task.done() and clock() < deadline:
        await session.cancel()
        await asyncio.wait({task}, timeout=_REPEAT_S)
    if not task.done():
        task.cancel()
        await asyncio.wait({task})
    if not task.cancelled():
        task.exception()  # or asyncio would log it as never retrieved
