"""Goal: the lab prints no traceback for a call that another, ended event loop has left behind.

Method: real gRPC calls to a loopback port that refuses connections, which wait for their deadline.
"""

import asyncio
import socket

import grpc
import pytest

from lab.deployments.control_connection import ControlConnection


def test_a_call_that_outlasts_its_event_loop_is_no_error(caplog):
    async def wait(address, timeout_s):
        async with grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0)]) as channel:
            with pytest.raises(grpc.RpcError):
                await channel.unary_unary("/a/b")(b"", timeout=timeout_s, wait_for_ready=True)

    async def leave_a_call(address):
        channel = grpc.aio.insecure_channel(address, [("grpc.enable_http_proxy", 0)])
        call = asyncio.ensure_future(channel.wait_for_state_change(channel.get_state()))
        await asyncio.sleep(0)
        return channel, call

    with socket.socket() as refusing, ControlConnection() as connection:
        refusing.bind(("127.0.0.1", 0))
        address = f"127.0.0.1:{refusing.getsockname()[1]}"

        def on_link(work):
            return asyncio.run_coroutine_threadsafe(work, connection._loop).result()

        own, _ = on_link(leave_a_call(address))
        left, _ = asyncio.run(leave_a_call(address))
        left.get_state(try_to_connect=True)
        on_link(wait(address, 0.3))
        on_link(own.close())
    assert [each.getMessage() for each in caplog.records if each.name == "asyncio"] == []
