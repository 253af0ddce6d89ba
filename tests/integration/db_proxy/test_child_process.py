"""Goal: in a container, a proxy is restarted when it dies, and ends with the AWS API.

Method: the AWS API's supervision of one real process, which has no target.
"""

from __future__ import annotations

import asyncio

import psutil

from aws_api.proxy.children import ChildProxies
from aws_api.proxy.process import ProxyProcess
from boreal.concurrency.waiting import process_end
from boreal.rpc.generated.proxy_pb2 import ProxyConfig
from tests.support.waiting import TIMEOUT_S


def _child():
    (child,) = (
        x
        for x in psutil.Process().children()
        if x.status() != "zombie" and "db_proxy" in x.cmdline()
    )
    return child


async def test_a_child_is_restarted_and_ends_with_its_connection():
    process = ProxyProcess("prx-1", ChildProxies(), None, lambda _: None)
    try:
        async with asyncio.timeout(TIMEOUT_S):
            process.configure(ProxyConfig(engine="postgres"))
            await process.applied()
            _child().kill()
            process.configure(ProxyConfig(engine="postgres", debug_logging=True))
            await process.applied()
            restarted = _child()
            await process.disconnect()
            await process_end(restarted.pid)
    finally:
        await process.stop()
