"""A blocking, thread-safe connection to the control planes of local clusters."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import Callable, Coroutine
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from typing import Any, Self

from boreal.client.control import ControlClient, connect
from boreal.errors import Internal
from boreal.local.cluster import ClusterConfig
from lab.deployments.deployment import VerifyResult

_START_TIMEOUT_S = 30.0

type Request[T] = Callable[[ControlClient], Coroutine[Any, Any, T]]


class ControlConnection:
    """A blocking connection to local control planes, to be used as a context manager.

    All calls run on one event loop thread, because a channel of grpc.aio belongs to one loop.
    """

    def __init__(self) -> None:
        self._ready = threading.Event()
        self._thread = threading.Thread(target=lambda: asyncio.run(self._serve()), name="link")
        self._loop: asyncio.AbstractEventLoop
        self._over: asyncio.Event
        self._stack = AsyncExitStack()
        self._remotes: dict[tuple[str, ...], ControlClient] = {}

    def __enter__(self) -> Self:
        self._thread.start()
        if not self._ready.wait(_START_TIMEOUT_S):
            raise Internal("the connection to the cluster's services was not made")
        return self

    def __exit__(self, *exc: object) -> None:
        self._loop.call_soon_threadsafe(self._over.set)
        self._thread.join()  # every call has a deadline

    def call[T](self, config: ClusterConfig, request: Request[T]) -> T:
        """Make a call to a cluster's control plane from any thread, and return its result."""
        return asyncio.run_coroutine_threadsafe(self._call(config, request), self._loop).result()

    def enter(
        self,
        config: ClusterConfig,
        context: Callable[[ControlClient], AbstractAsyncContextManager[object]],
    ) -> Callable[[], None]:
        """Enter an async context of a cluster's control client, and return a function that leaves
        it. The end of this connection does so too.
        """
        entered = AsyncExitStack()
        self.call(config, lambda remote: entered.enter_async_context(context(remote)))
        self._stack.push_async_callback(entered.aclose)
        return lambda: self.call(config, lambda _: entered.aclose())

    async def _call[T](self, config: ClusterConfig, request: Request[T]) -> T:
        # A client knows the agents that there were when it was made.
        key = (config.control_address, config.name, *config.agent_addresses.values())
        if key not in self._remotes:
            self._remotes[key] = await self._stack.enter_async_context(connect(config))
        return await request(self._remotes[key])

    async def _serve(self) -> None:
        self._loop, self._over = asyncio.get_running_loop(), asyncio.Event()
        self._loop.set_exception_handler(_report_unless_of_other_loop)
        async with self._stack:
            self._ready.set()
            await self._over.wait()


def _report_unless_of_other_loop(loop: asyncio.AbstractEventLoop, context: dict[str, Any]) -> None:
    """Report an event loop's error, unless gRPC has found that a call's own loop has ended.

    Operations such as a clone run a short loop of their own. All loops share gRPC's completion
    queue, so the end of a call that such a loop has cancelled can arrive here, and nothing waits
    for it.
    """
    is_grpcs = "PollerCompletionQueue._handle_events" in context["message"]
    if not (is_grpcs and str(context.get("exception")) == "Event loop is closed"):
        loop.default_exception_handler(context)


async def compare(remote: ControlClient) -> VerifyResult:
    """Compare storage's pages with the writer's, as `boreal verify` does."""
    differing: list[str] = []
    summary = None
    async for event in remote.verify(await remote.writer(), ()):
        match event.WhichOneof("event"):
            case "difference":
                page = event.difference
                differing.append(f"{page.node}: {page.relation}, block {page.block}: {page.reason}")
            case "summary":
                summary = event.summary
    return differing, summary
