"""The TLS of the append stream admits the same peers as Python's, and carries every byte in order.

Method: real connections on loopback, with the system's libssl at one end or at both.
"""

from __future__ import annotations

import asyncio
import random
import ssl

import pytest

from boreal.errors import BadUsage
from boreal.rpc import framed_streams, openssl, tls_transport, via
from boreal.rpc.channel import channel_of
from boreal.rpc.edge import use_identity
from boreal.rpc.identity import Identity
from boreal.security.certificates import issue
from tests.support.waiting import TIMEOUT_S, until_async

HOST = "127.0.0.1"


class Peer(asyncio.Protocol):
    def __init__(self):
        self.received = bytearray()
        self.lost = asyncio.Event()
        self.is_paused = False

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        self.received += data

    def pause_writing(self):
        self.is_paused = True

    def resume_writing(self):
        self.is_paused = False

    def connection_lost(self, exc):
        self.lost.set()


class Server:
    def __init__(self):
        self.peers = []

    def accept(self):
        self.peers.append(Peer())
        return self.peers[-1]

    async def start(self, *, native_tls=True, tickets=None):
        self.listener = await framed_streams.listen(
            self.accept, HOST, 0, tickets, native_tls=native_tls
        )
        return self.listener.port


@pytest.fixture
def ours(tmp_path, monkeypatch):
    issue(tmp_path / "ours", ["sn-1", "db-1"])
    monkeypatch.setenv(via.VARIABLE, "localhost")  # no Unix socket
    use_identity(identity := Identity.load(tmp_path / "ours/sn-1"))
    yield identity
    use_identity(None)


@pytest.fixture
async def server(ours):
    made = Server()
    yield made
    made.listener.close()
    for peer in made.peers:
        peer.transport.abort()
    await made.listener.wait_closed()


@pytest.mark.parametrize(("listens", "connects"), [(True, True), (True, False), (False, True)])
async def test_every_byte_arrives_although_the_receiver_pauses(server, listens, connects):
    port = await server.start(native_tls=listens)
    client = await framed_streams.connect(Peer, HOST, port, native_tls=connects)
    client.transport.write(b"hello")
    await until_async(lambda: server.peers and server.peers[0].received == b"hello")
    (accepted,) = server.peers
    assert (channel_of(accepted.transport) is not None) is listens
    assert (channel_of(client.transport) is not None) is connects
    for sender, receiver in ((client, accepted), (accepted, client)):
        chance, sent = random.Random(1), bytearray()
        receiver.received.clear()
        receiver.transport.pause_reading()
        while not sender.is_paused:
            sent += (data := chance.randbytes(chance.choice((1, 300, 20_000, 1 << 20))))
            sender.transport.write(data)
        assert channel_of(sender.transport) is None
        if sender is accepted:
            sender.transport.close()
        receiver.transport.resume_reading()
        await until_async(lambda: len(receiver.received) >= len(sent))  # noqa: B023
        assert receiver.received == sent
    await asyncio.wait_for(client.lost.wait(), TIMEOUT_S)


async def test_a_server_of_another_authority_is_refused(server, tmp_path):
    port = await server.start()
    issue(tmp_path / "theirs", ["sn-1"])
    use_identity(Identity.load(tmp_path / "theirs/sn-1"))
    with pytest.raises(ssl.SSLError, match="certificate verify failed"):
        await framed_streams.connect(Peer, HOST, port, native_tls=True)
    assert not server.peers


async def test_a_server_with_the_certificate_for_database_clients_is_refused(server, tmp_path):
    await server.start()
    context = Identity.load(tmp_path / "ours/db-1").public_context()
    loop = asyncio.get_running_loop()
    async with await loop.create_server(asyncio.Protocol, HOST, 0, ssl=context) as other:
        port = other.sockets[0].getsockname()[1]
        with pytest.raises(ssl.SSLError, match="certificate verify failed"):
            await framed_streams.connect(Peer, HOST, port, native_tls=True)


@pytest.mark.parametrize("certificate", [None, "theirs/sn-1/tls", "ours/db-1/server"])
async def test_a_client_without_a_peers_certificate_is_refused(server, ours, tmp_path, certificate):
    port = await server.start()
    issue(tmp_path / "theirs", ["sn-1"])
    context = ssl.create_default_context(cadata=ours.authority.decode())
    if certificate:
        context.load_cert_chain(tmp_path / f"{certificate}.crt", tmp_path / f"{certificate}.key")
    loop = asyncio.get_running_loop()
    # In TLS 1.3 a client finishes its handshake before the server has checked it.
    _, client = await loop.create_connection(
        Peer, HOST, port, ssl=context, server_hostname="boreal"
    )
    await asyncio.wait_for(client.lost.wait(), TIMEOUT_S)
    assert not server.peers


@pytest.mark.parametrize("native_tls", [True, False])
async def test_a_port_for_ticket_clients_admits_only_peers_to_its_stream(
    server, ours, tmp_path, native_tls
):
    guests = Server()
    tickets = framed_streams.TicketClients("guest", guests.accept)
    port = await server.start(native_tls=native_tls, tickets=tickets)
    issue(tmp_path / "theirs", ["sn-1"])
    for certificate, protocols, expected in (
        ("ours/db-1/tls", [], server),
        (None, ["h2", "guest"], guests),
        (None, ["guests", "h2"], None),
        (None, [], None),
        ("theirs/sn-1/tls", ["guest"], None),
        ("ours/db-1/server", [], None),
    ):
        context = ssl.create_default_context(cadata=ours.authority.decode())
        context.set_alpn_protocols(protocols)
        if certificate:
            context.load_cert_chain(*(tmp_path / f"{certificate}.{end}" for end in ("crt", "key")))
        transport, client = await asyncio.get_running_loop().create_connection(
            Peer, HOST, port, ssl=context, server_hostname="boreal"
        )
        if expected is not None:
            transport.write(b"hello")
            await until_async(lambda: [x.received for x in expected.peers] == [b"hello"])  # noqa: B023
            expected.peers.pop().transport.abort()
        await asyncio.wait_for(client.lost.wait(), TIMEOUT_S)
        assert server.peers == guests.peers == []


@pytest.mark.parametrize("greeting", [b"", b"GET / HTTP/1.1\r\n\r\n"])
async def test_a_client_that_does_no_handshake_is_disconnected(server, monkeypatch, greeting):
    monkeypatch.setattr(tls_transport, "HANDSHAKE_S", 0.1)
    port = await server.start()
    _, client = await asyncio.get_running_loop().create_connection(Peer, HOST, port)
    client.transport.write(greeting)
    await asyncio.wait_for(client.lost.wait(), TIMEOUT_S)
    assert not server.peers


async def test_it_needs_no_memfd_create_which_conda_forges_python_lacks(server, monkeypatch):
    monkeypatch.delattr("os.memfd_create", raising=False)
    client = await framed_streams.connect(Peer, HOST, await server.start(), native_tls=True)
    client.transport.write(b"hello")
    await until_async(lambda: server.peers and server.peers[0].received == b"hello")
    assert channel_of(client.transport) is not None
    client.transport.abort()


def test_a_missing_libssl_is_refused_with_its_remedy(monkeypatch):
    monkeypatch.setattr(openssl, "_LIBRARY_NAMES", ("libabsent.so",))
    with pytest.raises(BadUsage, match=r"libabsent\.so can be loaded\. Install it"):
        openssl.library_name.__wrapped__()
