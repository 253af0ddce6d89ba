"""A framed stream within one machine is a Unix socket, and admits no more than mutual TLS would.

Method: real listeners and connections, and a process of another user that knows the socket's name.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path
from typing import cast

import pytest

from boreal import __version__
from boreal.rpc import framed_streams
from boreal.rpc.edge import use_identity
from boreal.rpc.identity import Identity
from boreal.security.certificates import issue
from tests.support.services import needs_root

HOST = "127.0.0.1"


class Echo(asyncio.Protocol):
    """Sends back what it gets, if it may."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)
        if not framed_streams.admit(transport):
            self.transport.abort()

    def data_received(self, data: bytes) -> None:
        self.transport.write(data)


class Client(asyncio.Protocol):
    def __init__(self) -> None:
        self.answer = asyncio.get_running_loop().create_future()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast("asyncio.Transport", transport)

    def data_received(self, data: bytes) -> None:
        self.answer.set_result(data)

    def connection_lost(self, exc: Exception | None) -> None:
        if not self.answer.done():
            self.answer.set_exception(exc or EOFError())


async def family_of_a_stream(port: int) -> socket.AddressFamily:
    client = await framed_streams.connect(Client, HOST, port)
    client.transport.write(b"hello")
    assert await client.answer == b"hello"
    family = client.transport.get_extra_info("socket").family
    client.transport.abort()
    return socket.AddressFamily(family)


@pytest.fixture(autouse=True)
def nobody() -> Iterator[None]:
    """Other tests of this process are who they were."""
    yield
    use_identity(None)


def identity(directory: Path) -> Identity:
    issue(directory, ["sn-1"])
    return Identity.load(directory / "sn-1")


@pytest.mark.parametrize("encrypted", [False, True])
async def test_a_peer_on_this_machine_comes_by_a_unix_socket(
    tmp_path: Path, encrypted: bool
) -> None:
    use_identity(identity(tmp_path) if encrypted else None)
    listener = await framed_streams.listen(Echo, HOST, 0)
    assert await family_of_a_stream(listener.port) is socket.AF_UNIX
    listener.close()
    await listener.wait_closed()
    with pytest.raises(ConnectionRefusedError):
        await framed_streams.connect(Client, HOST, listener.port)


async def test_tcp_is_the_fallback_for_the_unix_socket() -> None:
    """As through a proxy, whose port no Unix socket belongs to."""
    server = await asyncio.get_running_loop().create_server(Echo, HOST, 0)
    assert await family_of_a_stream(server.sockets[0].getsockname()[1]) is socket.AF_INET
    server.close()


async def test_a_process_of_another_cluster_gets_no_further_than_its_certificate(
    tmp_path: Path,
) -> None:
    use_identity(identity(tmp_path / "ours"))
    listener = await framed_streams.listen(Echo, HOST, 0)
    use_identity(identity(tmp_path / "theirs"))
    with pytest.raises((ssl.SSLError, ConnectionError)):
        await family_of_a_stream(listener.port)
    listener.close()


_STRANGER = """
import os, socket, sys
os.setuid(int(sys.argv[1]))
with socket.socket(socket.AF_UNIX) as peer:
    peer.settimeout(20)
    peer.connect("\\0" + sys.argv[2])
    try:
        peer.sendall(b"hello")
        print(peer.recv(5))
    except ConnectionError:
        print(b"")
"""


@needs_root
@pytest.mark.parametrize(("user", "answer"), [(0, b"hello"), (65534, b"")])
async def test_only_the_same_user_is_spoken_with(user: int, answer: bytes) -> None:
    listener = await framed_streams.listen(Echo, HOST, 0)
    name = f"boreal/{__version__}/-/{HOST}:{listener.port}"
    command = [sys.executable, "-c", _STRANGER, str(user), name]
    told = await asyncio.to_thread(subprocess.run, command, capture_output=True, check=True)
    assert told.stdout.strip() == repr(answer).encode()
    listener.close()
