"""Goal: a write to a closed connection is logged, unless uvloop's own TLS layer made it.

Method: uvloop's real error goes to its exception handler, as in SSLProtocol._fatal_error.
"""

import asyncio
import socket

import pytest
import uvloop

from boreal.observability import logs  # noqa: F401 - it installs the filter


@pytest.mark.parametrize(
    ("message", "is_logged"),
    [("Fatal error on SSL protocol", False), ("Exception in callback", True)],
)
def test_a_write_to_a_closed_connection(caplog, message, is_logged):
    async def report():
        loop, (near, far) = asyncio.get_running_loop(), socket.socketpair()
        with near, far:
            _, writer = await asyncio.open_unix_connection(sock=near)
            writer.close()
            await writer.wait_closed()
        with pytest.raises(RuntimeError) as raised:
            writer.write(b"late")
        loop.call_exception_handler({"message": message, "exception": raised.value})

    uvloop.run(report())
    assert bool(caplog.records) == is_logged
