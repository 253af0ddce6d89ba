"""Goal: idle and stalled connections are closed, and responses disclose no software versions.

Method: connections that stop in the middle of a request, to a server with short timeouts.
"""

from __future__ import annotations

import asyncio

import pytest
from aiohttp import ClientSession, web

from aws_api.wire.server import ReadTimeouts, application
from tests.support.aws_api.serving import Handler, serving


async def said(url: str, sent: bytes) -> str:
    """Read until the server closes the connection."""
    host, port = url.removeprefix("http://").split(":")
    reader, writer = await asyncio.open_connection(host, int(port))
    try:
        writer.write(sent)
        return (await reader.read()).decode()
    finally:
        writer.close()


@pytest.mark.parametrize("sent", [b"", b"POST / HTTP/1.1\r\nHost: a"])
async def test_who_does_not_finish_a_head_is_hung_up_on(sent: bytes) -> None:
    async with serving(Handler(), timeouts=ReadTimeouts(head_s=0.05)) as url:
        assert not await said(url, sent)


async def test_an_unfinished_body_times_out() -> None:
    head = b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nAction"
    async with serving(Handler(), timeouts=ReadTimeouts(body_s=0.05)) as url:
        told = await said(url, head)
    assert told.startswith("HTTP/1.1 408 ")
    assert "<Code>RequestTimeoutException</Code>" in told


async def test_a_disconnect_in_the_body_is_no_internal_error(
    capsys: pytest.CaptureFixture[str],
) -> None:
    async with serving(Handler()) as url:
        host, port = url.removeprefix("http://").split(":")
        _, writer = await asyncio.open_connection(host, int(port))
        writer.write(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 9\r\n\r\nAction")
        writer.close()
        await writer.wait_closed()
        async with ClientSession() as session, session.get(url):
            pass  # it came later, and is answered
    assert not capsys.readouterr().err


@pytest.mark.parametrize(
    "sent",
    [
        b"no HTTP\r\n\r\n",
        b"\x16\x03\x01\x02\x00\x01\x00\x01\xfc\x03\x03\r\n",
        b"OPTIONS * HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n",
        b"POST / HTTP/1.1\r\nHost: a\r\nExpect: nothing\r\nConnection: close\r\n\r\n",
        b"POST / HTTP/1.1\r\nHost: a\r\nTransfer-Encoding: chunked\r\n\r\nx\r\n\r\n",
    ],
)
async def test_responses_disclose_no_versions(sent: bytes) -> None:
    async with serving(Handler()) as url:
        told = await said(url, sent)
    assert told.partition(" ")[2].startswith("4")
    assert "\r\nServer: Server\r\n" in told
    assert "<Error><Type>Sender</Type><Code>" in told
    assert "iohttp" not in told


async def test_the_application_works_with_a_runner_of_aiohttps_own() -> None:
    runner = web.AppRunner(application({"rds": Handler()}, lambda _: None))
    await runner.setup()
    try:
        await web.TCPSite(runner, "127.0.0.1", 0).start()
        url = f"http://127.0.0.1:{runner.addresses[0][1]}"
        async with ClientSession() as session, session.get(url) as told:
            assert "<Code>MissingAuthenticationToken</Code>" in await told.text()
    finally:
        await runner.cleanup()
