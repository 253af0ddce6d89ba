"""The time that a call may take, and what becomes of its statement after that."""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine
from typing import Any, TypeVar

from aws_api.data.session import Session
from aws_api.wire.errors import AwsError

_T = TypeVar("_T")
_CANCEL_S = 5
"""How long PostgreSQL may take to cancel a statement before its session is given up."""


class Deadline:
    """Runs jobs. It owns those that go on after their callers were told of a timeout."""

    def __init__(self, statement_s: float) -> None:
        self._statement_s = statement_s
        self._continuing: dict[asyncio.Task[Any], Session] = {}

    async def run(
        self, session: Session, job: Coroutine[Any, Any, _T], *, continues: bool = False
    ) -> _T:
        """Await the job, which works in the session and gives it back at its end.

        Raises StatementTimeoutException. The statement is cancelled then, unless it `continues`.
        """
        task = asyncio.create_task(job)
        process_id = session.process_id
        try:
            done, _ = await asyncio.wait({task}, timeout=self._statement_s)
        except asyncio.CancelledError:  # nobody waits for the answer any more
            await _stop(session, task)
            raise
        if not done and continues:
            self._continuing[task] = session
            task.add_done_callback(self._forget)
        elif not done:
            await _stop(session, task)
        # Even if the job then succeeded: a cancelled commit returns before it is durable.
        if not done:
            members = {"dbConnectionId": process_id}
            raise AwsError("StatementTimeoutException", "Request timed out", members=members)
        return task.result()

    async def close(self) -> None:
        """Cancel what still goes on."""
        await asyncio.gather(*(_stop(session, task) for task, session in self._continuing.items()))

    def _forget(self, task: asyncio.Task[Any]) -> None:
        del self._continuing[task]
        if not task.cancelled():
            task.exception()


async def _stop(session: Session, task: asyncio.Task[Any]) -> None:
    await session.cancel()
    done, _ = await asyncio.wait({task}, timeout=_CANCEL_S)
    if not done:
        task.cancel()
        await asyncio.wait({task})
    if not task.cancelled():
        task.exception()  # or asyncio would complain that nobody has asked for it
