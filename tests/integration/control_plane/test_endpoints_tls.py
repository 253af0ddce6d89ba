"""Client TLS through the endpoints: PostgreSQL does the handshake, or the endpoint that refuses.

Method: the real endpoints process, stock PostgreSQL with the shim, one authority, and libpq.
"""

from __future__ import annotations

import asyncio
import socket
import ssl
import struct
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import psycopg
import pytest

from boreal.names import HOST
from boreal.rpc.generated.control_pb2 import Route
from boreal.rpc.identity import Identity
from boreal.security.certificates import issue
from tests.support.endpoints_process import endpoints
from tests.support.handed_over import HandedOver, handed_over
from tests.support.waiting import TIMEOUT_S

_TLS_REQUEST = struct.pack("!II", 8, 80877103)
_GSSAPI_REQUEST = struct.pack("!II", 8, 80877104)
_DIRECT = {"sslmode": "require", "sslnegotiation": "direct"}


@pytest.fixture(scope="module")
def identity(tmp_path_factory: pytest.TempPathFactory) -> Identity:
    directory = tmp_path_factory.mktemp("tls")
    issue(directory, ["all"])
    return Identity.load(directory / "all")


@pytest.fixture(scope="module")
def instance(identity: Identity) -> Iterator[HandedOver]:
    with handed_over("db-1", tls_dir=identity.directory) as one:
        yield one


def verified(identity: Identity) -> dict[str, str]:
    return {"sslmode": "verify-full", "sslrootcert": str(identity.directory / "ca.crt")}


async def test_the_request_is_handed_over_unread(
    identity: Identity, instance: HandedOver, tmp_path: Path
) -> None:
    async with endpoints(tmp_path, instance.route(writer=True), identity=identity) as (process, _):
        for reader in (False, True):
            session = await process.connect(reader=reader, **verified(identity))
            async with session:
                assert session.pgconn.ssl_in_use
                address = await (await session.execute("SELECT inet_client_port()")).fetchone()
                with socket.socket(fileno=socket.dup(session.pgconn.socket)) as client:
                    assert address == (client.getsockname()[1],)
        session = await process.connect(sslmode="disable")
        async with session:
            assert not session.pgconn.ssl_in_use


async def test_a_cancel_request_reaches_the_other_instances(identity, instance, tmp_path):
    """With protocol 3.2's longer key, and within TLS. The other instance is a plain socket."""
    arrived = asyncio.Queue()

    async def note(reader, writer):
        arrived.put_nowait(await reader.read(1000))
        writer.close()

    async with await asyncio.start_server(note, HOST) as other:
        route = Route(instance="db-2", host=HOST, postgres_port=other.sockets[0].getsockname()[1])
        routes = (instance.route(writer=True), route)
        async with endpoints(tmp_path, *routes, identity=identity) as (process, _):
            for options in (verified(identity), _DIRECT):
                async with await process.connect(**options) as session:
                    await session.cancel_safe(timeout=TIMEOUT_S)
                    assert arrived.get_nowait()[8:12] == session.info.backend_pid.to_bytes(4)
            request = struct.pack("!III", 44, 80877102, 1) + bytes(range(32))
            with socket.create_connection((HOST, process.writer_port)) as client:
                client.sendall(request)
                assert await asyncio.wait_for(arrived.get(), TIMEOUT_S) == request


@pytest.mark.parametrize(("protocols", "answer"), [(["h2", "postgresql"], b"R"), (["h2"], b"")])
def test_direct_tls_needs_postgresqls_alpn_name(identity, instance, protocols, answer):
    context = ssl.create_default_context(cafile=identity.directory / "ca.crt")
    context.set_alpn_protocols(protocols)
    plain, received = socket.create_connection((HOST, instance.port), TIMEOUT_S), b""
    with context.wrap_socket(plain, server_hostname=HOST) as client, suppress(OSError):
        client.sendall(b"\0\0\0\x17\0\3\0\0user\0postgres\0\0")
        received = client.recv(1)
    assert received == answer


async def test_gssapi_is_declined_and_tls_may_follow(
    identity: Identity, instance: HandedOver, tmp_path: Path
) -> None:
    async with endpoints(tmp_path, instance.route(writer=True), identity=identity) as (process, _):

        def ask() -> tuple[bytes, bytes]:
            with socket.create_connection((HOST, process.writer_port), timeout=TIMEOUT_S) as client:
                client.sendall(_GSSAPI_REQUEST)
                first = client.recv(10)
                client.sendall(_TLS_REQUEST)
                return first, client.recv(10)

        assert await asyncio.to_thread(ask) == (b"N", b"S")


async def test_a_waiting_connection_still_gets_tls(
    identity: Identity, instance: HandedOver, tmp_path: Path
) -> None:
    async with endpoints(tmp_path, identity=identity) as (process, routings):
        waiting = asyncio.create_task(process.instance(**verified(identity)))
        await process.logged("connections wait")
        routings.become(instance.route(writer=True))
        assert await waiting == "db-1"


async def test_a_refusal_reaches_clients_that_require_tls(
    identity: Identity, tmp_path: Path
) -> None:
    timeout = ("--patience", "0.2")
    async with endpoints(tmp_path, arguments=timeout, identity=identity) as (process, _routings):
        for options in (verified(identity), _DIRECT, {"sslmode": "prefer"}, {"sslmode": "disable"}):
            with pytest.raises(psycopg.OperationalError, match="has had no writer") as refused:
                await process.connect(**options)
            assert "SSL" not in str(refused.value)


async def test_a_broken_handshake_during_a_refusal_is_harmless(
    identity: Identity, instance: HandedOver, tmp_path: Path
) -> None:
    timeout = ("--patience", "0.2")
    async with endpoints(tmp_path, arguments=timeout, identity=identity) as (process, routings):

        def break_off() -> bytes:
            with socket.create_connection((HOST, process.writer_port), timeout=TIMEOUT_S) as client:
                client.sendall(_TLS_REQUEST)
                answer = client.recv(1)
                client.sendall(b"no TLS at all, and no startup packet")
                while client.recv(4096):
                    pass
                return answer

        assert await asyncio.to_thread(break_off) == b"S"
        await process.logged("cannot send a refusal over TLS")
        routings.become(instance.route(writer=True))
        await process.logged("routing changed")
        assert await process.instance(**verified(identity)) == "db-1"
