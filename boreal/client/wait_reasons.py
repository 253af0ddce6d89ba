"""Tells the user why a wait lasts, and ends a wait that cannot succeed."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Final

from boreal.client.notes import show_note
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.errors import ProcessFailed
from boreal.rpc.generated.catalog_pb2 import CatalogEntry

LASTING_S: Final = 4.0
"""How long a wait lasts before its reason is shown, and a final reason before it ends the wait.

A healthy start has brief errors, and `boreal restart control` leaves a brief gap.
"""
_POLL_S: Final = 0.5


@dataclass(frozen=True, slots=True)
class Reason:
    """Why a wait has not ended yet. The text is empty if nothing is known to be wrong."""

    text: str = ""
    is_final: bool = False
    """Whether waiting cannot help, because somebody has to act first."""


@asynccontextmanager
async def explained(
    what: str,
    why: Callable[[], Awaitable[Reason]],
    failure: Callable[[str], Exception] = ProcessFailed,
) -> AsyncIterator[None]:
    """Poll `why` while the body waits for `what`, and show each new reason.

    A final reason that lasts cancels the body, and raises `failure` with a message.
    """

    async def watch() -> str:
        try:
            return await _show_until_final(what, why)
        finally:
            if is_waiting:
                limit.reschedule(0)

    try:
        async with asyncio.timeout(None) as limit:
            is_waiting, watching = True, asyncio.create_task(watch())
            try:
                yield
            finally:
                is_waiting = False
                watching.cancel()
                await asyncio.gather(watching, return_exceptions=True)
    except TimeoutError:
        if limit.expired():
            raise failure(f"gave up waiting for {what}: {watching.result()}") from None
        raise


async def _show_until_final(what: str, why: Callable[[], Awaitable[Reason]]) -> str:
    shown, next_note, final = "", LoadAwareTimeout(LASTING_S), None
    while True:
        await asyncio.sleep(_POLL_S)
        reason = await why()
        if reason.text not in {"", shown} and next_note.is_over():
            show_note.get()(f"still waiting for {what}: {reason.text}")
            shown, next_note = reason.text, LoadAwareTimeout(LASTING_S)
        final = (final or LoadAwareTimeout(LASTING_S)) if reason.is_final else None
        if final and final.is_over():
            return reason.text


class ClusterReasons:
    """Finds the reason for one wait in the successive states of a cluster."""

    def __init__(self) -> None:
        self._first_counts: dict[str, int] | None = None
        self.entry = CatalogEntry()
        """The cluster's newest catalog entry. Read only."""

    def update(self, entry: CatalogEntry) -> None:
        """Take the cluster's newest catalog entry."""
        self.entry, failures = entry, entry.state.start_failures
        if self._first_counts is None:
            self._first_counts = {name: each.count for name, each in failures.items()}

    @property
    def failed(self) -> list[str]:
        """The instances that keep failing to start, and have failed again during this wait.

        The cause of earlier failures may have been removed just before it.
        """
        before = self._first_counts or {}
        return sorted(
            name
            for name, failure in self.entry.state.start_failures.items()
            if failure.persistent and failure.count != before.get(name)
        )

    def reason(self, needed: Collection[str] = ()) -> Reason:
        """The cluster's last error. It is final if one of the `needed` instances has `failed`."""
        state = self.entry.state
        failed = [name for name in self.failed if name in needed]
        if failing := failed or sorted(state.start_failures, key=lambda x: (x not in needed, x)):
            error = state.start_failures[failing[0]].error
            return Reason(f"{failing[0]} cannot start: {error}", is_final=bool(failed))
        green = state.blue_green.problem if state.blue_green.replication_fails else ""
        outage = state.quorum_problem or state.writer_problem
        error = state.error or state.restore.error or outage or green
        return Reason(error or state.backup.error)
