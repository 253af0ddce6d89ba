"""Runs blocking calls so that neither a page nor Ctrl-C has to wait for a server that hangs."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future


def in_daemon_thread[T](function: Callable[[], T]) -> asyncio.Future[T]:
    """Run a blocking function in a daemon thread, and return a future of its result.

    Unlike with `asyncio.to_thread`, the process can exit while the function runs.
    """
    outcome: Future[T] = Future()
    outcome.set_running_or_notify_cancel()

    def run() -> None:
        try:
            outcome.set_result(function())
        except Exception as error:  # noqa: BLE001 - raised in the caller
            outcome.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return asyncio.wrap_future(outcome)
