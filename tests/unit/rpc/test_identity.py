"""The key that PostgreSQL's account can read lets no attacker call or impersonate a process.

Method: real gRPC and framed stream connections, in which one end shows the client-facing
certificate. tests/e2e/postgres/test_tls.py checks every service of a real cluster.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Awaitable, Callable

import grpc
import pytest
from grpc import aio
from grpc_health.v1 import health_pb2, health_pb2_grpc

from boreal.names import HOST
from boreal.rpc.edge import open_channel
from boreal.rpc.health import add_health
from boreal.rpc.identity import PEER_NAME, Identity
from boreal.security.certificates import issue
from tests.support.waiting import TIMEOUT_S


@pytest.fixture(scope="module")
def node(tmp_path_factory: pytest.TempPathFactory) -> Identity:
    directory = tmp_path_factory.mktemp("tls")
    issue(directory, ["db-1"])
    return Identity.load(directory / "db-1")


@pytest.fixture(scope="module")
def attacker(node: Identity, tmp_path_factory: pytest.TempPathFactory) -> Identity:
    """Who has read all that PostgreSQL's account can, and takes it for an identity."""
    loot = tmp_path_factory.mktemp("loot")
    for name, taken in (
        ("ca.crt", "ca.crt"),
        ("tls.crt", "server.crt"),
        ("tls.key", "server.key"),
    ):
        shutil.copy(node.directory / taken, loot / name)
    return Identity.load(loot)


async def _by_grpc(client: Identity, server: Identity) -> str:
    """How a call ends."""
    there = aio.server()
    add_health(there, lambda: True)
    port = there.add_secure_port(f"{HOST}:0", server.server_credentials())
    await there.start()
    try:
        async with open_channel(f"{HOST}:{port}", client) as channel:
            await health_pb2_grpc.HealthStub(channel).Check(
                health_pb2.HealthCheckRequest(), timeout=TIMEOUT_S
            )
    except aio.AioRpcError as error:
        return "refused" if error.code() is grpc.StatusCode.UNAVAILABLE else repr(error)
    finally:
        await there.stop(None)
    return "answered"


async def _by_stream(client: Identity, server: Identity) -> str:
    """How a connection ends on which the client waits for a greeting."""

    async def greet(_reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writer.write(b"answered")
        writer.close()

    there = await asyncio.start_server(greet, HOST, 0, ssl=server.server_context())
    port = there.sockets[0].getsockname()[1]
    try:
        async with asyncio.timeout(TIMEOUT_S):
            reader, writer = await asyncio.open_connection(
                HOST, port, ssl=client.client_context(), server_hostname=PEER_NAME
            )
            said = await reader.read()
            writer.close()
    except OSError:  # an alert, or the connection's end
        return "refused"
    finally:
        there.close()
    return said.decode() or "refused"


@pytest.mark.parametrize("connect", [_by_grpc, _by_stream])
async def test_the_client_facing_certificate_is_refused_between_processes(
    node: Identity, attacker: Identity, connect: Callable[[Identity, Identity], Awaitable[str]]
) -> None:
    assert await connect(node, node) == "answered"
    assert await connect(attacker, node) == "refused"
    assert await connect(node, attacker) == "refused"
