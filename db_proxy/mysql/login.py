"""The login of a MySQL client, from the proxy's greeting to the start of its session."""

from __future__ import annotations

import asyncio
import hmac
import secrets
import struct
from dataclasses import dataclass
from typing import Final, cast

from boreal.rpc.generated.proxy_pb2 import ProxyLogin
from db_proxy.connection import Connection, Key, RawSocket, Read
from db_proxy.credentials import wrong_password
from db_proxy.endpoint import LOGIN_S, Endpoint
from db_proxy.errors import NOT_SUPPORTED, Rejection, malformed
from db_proxy.mysql import wire
from db_proxy.mysql.server import MysqlServer
from db_proxy.mysql.session import MysqlSession

_MAX_PACKET_BYTES: Final = 64 * 1024
_VERSION: Final = b"8.4.0"
"""The server version that clients are told until the proxy has learned the database's own."""


@dataclass(frozen=True, slots=True, kw_only=True)
class _Request:
    """The fields of a client's HandshakeResponse packet that the proxy uses."""

    key: Key
    plugin: bytes
    proof: bytes


class _Login:
    """The login of one MySQL client. Both sides number their packets in one sequence."""

    def __init__(self, endpoint: Endpoint, raw: RawSocket) -> None:
        self._endpoint = endpoint
        self._raw = raw
        self._client: Connection | None = None
        self._id = endpoint.shared.new_session_id()
        self._nonce = secrets.token_urlsafe(15).encode()
        self._sequence = 1

    async def run(self) -> None:
        try:
            async with asyncio.timeout(LOGIN_S):
                client, request = await self._greet()
                key = request.key
                login = self._endpoint.shared.credentials.login_of(key.user, tls=key.tls)
                await self._authenticate(client, login, request)
            server = cast("MysqlServer", await self._endpoint.example_server(key, client))
            self._send(client, wire.ok(server.initial_status))
            session = MysqlSession(self._endpoint, self._id, client, key, server.initial_status)
            session.start(server)
            self._client = None
        except Rejection as rejection:
            self._endpoint.note_failed_login(self._id, rejection)
            self._client = self._client or await self._raw.into_client(None)
            self._send(self._client, wire.error_payload(rejection))
        finally:
            if self._client:
                self._client.close()

    async def _greet(self) -> tuple[Connection, _Request]:
        shared = self._endpoint.shared
        offered = wire.BASIC | wire.PASSED_ON | wire.WITH_DATABASE | (wire.TLS if shared.tls else 0)
        fixed = struct.pack(
            "<I8sxHBHHB10x",
            *(self._id, self._nonce, offered & 0xFFFF, wire.UTF8MB4),
            *(wire.AUTOCOMMIT, offered >> 16, len(self._nonce) + 1),
        )
        version = shared.server_version or _VERSION
        plugin = wire.NATIVE if version.startswith(b"8.0.") else wire.CACHING_SHA2  # as the server
        parts = (version, fixed, self._nonce[8:], plugin)
        await self._raw.write(wire.packet(0, b"\n%b\0%b%b\0%b\0" % parts))
        payload = await self._receive(self._raw.read)
        tls = bool(int.from_bytes(payload[:4], "little") & offered & wire.TLS)
        client = self._client = await self._raw.into_client(shared.tls if tls else None)
        if tls:
            payload = await self._receive(client.read)
        return client, _parse_request(payload, tls=tls)

    async def _authenticate(self, client: Connection, login: ProxyLogin, request: _Request) -> None:
        plugin = wire.NATIVE if login.method == "MYSQL_NATIVE_PASSWORD" else wire.CACHING_SHA2
        plugin, proof = wire.CLEAR_PASSWORD if login.needs_token else plugin, request.proof
        if plugin != request.plugin or not proof:
            self._send(client, b"%c%b\0%b\0" % (wire.EOF, plugin, self._nonce))
            proof = await self._receive(client.read)
        if login.needs_token:
            await self._endpoint.shared.credentials.check_token(login, proof.removesuffix(b"\0"))
        elif not hmac.compare_digest(proof, wire.scramble(plugin, login.password, self._nonce)):
            raise wrong_password(login)
        elif plugin == wire.CACHING_SHA2:
            self._send(client, wire.FAST_AUTH)

    async def _receive(self, read: Read) -> bytes:
        self._sequence += 1
        return (await wire.read_packet(read, _MAX_PACKET_BYTES))[1]

    def _send(self, client: Connection, payload: bytes) -> None:
        client.write(wire.packet(self._sequence, payload))
        self._sequence += 1


async def serve(endpoint: Endpoint, raw: RawSocket) -> None:
    """Log a client in and start its session. Raises OSError."""
    await _Login(endpoint, raw).run()


def _parse_request(payload: bytes, *, tls: bool) -> _Request:
    if len(payload) <= wire.LOGIN_HEAD.size:
        raise malformed("Bad handshake")
    flags, _, collation = wire.LOGIN_HEAD.unpack_from(payload)
    if ~flags & (wire.PROTOCOL_41 | wire.SECURE_CONNECTION):
        raise Rejection(NOT_SUPPORTED, "The client's protocol is older than MySQL 4.1's")
    user, _, rest = payload[wire.LOGIN_HEAD.size :].partition(b"\0")
    length, at = wire.read_integer(rest, 0)
    if at + length > len(rest):
        raise malformed("Bad handshake")
    proof, rest, database = rest[at : at + length], rest[at + length :], b""
    if flags & wire.WITH_DATABASE:
        database, _, rest = rest.partition(b"\0")
    plugin = rest.partition(b"\0")[0] if flags & wire.PLUGIN_AUTH else wire.NATIVE
    key = Key(
        user, database, tls, flags=flags & wire.PASSED_ON, collation=collation or wire.UTF8MB4
    )
    return _Request(key=key, plugin=plugin, proof=proof)
