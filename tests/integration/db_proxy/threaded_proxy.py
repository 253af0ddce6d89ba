"""A proxy in a thread of the test, which is cheap enough to give each test an empty pool."""

from __future__ import annotations

import asyncio
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import contextmanager, suppress
from types import SimpleNamespace

from boreal.local.ports import accepts, free_ports
from boreal.names import HOST
from boreal.rpc.generated.proxy_pb2 import ProxyConfig
from db_proxy.proxy import Proxy
from tests.support.waiting import TIMEOUT_S, until


@contextmanager
def threaded_proxy(engine, database_port, user, password, **options):
    """Yields its `port`, and `pinned`, which counts the pinned clients."""
    (port,), started = free_ports(1), Future()
    config = ProxyConfig(
        engine=engine,
        listeners=[{"id": "default", "host": HOST, "port": port}],
        writer={"address": f"{HOST}:{database_port}", "instances": 1},
        logins=[{"user": user, "password": password}],
        idle_client_timeout_s=600,
        borrow_timeout_s=600,
        max_connections_percent=100,
        max_idle_percent=100,
        paused=True,
        **options,
    )

    async def serve():
        proxy = Proxy(engine, None)
        proxy.configure(config)
        started.set_result((proxy, asyncio.current_task()))
        with suppress(asyncio.CancelledError):
            await proxy.run()

    async def count():
        return proxy.report().writer.pinned

    def pinned():
        return asyncio.run_coroutine_threadsafe(count(), task.get_loop()).result(TIMEOUT_S)

    with ThreadPoolExecutor(1) as thread:
        serving = thread.submit(asyncio.run, serve())
        proxy, task = started.result(TIMEOUT_S)
        try:
            until(lambda: accepts(port), "the proxy")
            yield SimpleNamespace(port=port, pinned=pinned)
        finally:
            task.get_loop().call_soon_threadsafe(task.cancel)
            serving.result(TIMEOUT_S)
