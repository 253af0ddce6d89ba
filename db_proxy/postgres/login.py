"""The login of a PostgreSQL client, from its first byte to the start of its session."""

from __future__ import annotations

import asyncio
import hashlib
import hmac
import secrets
from collections.abc import Iterable
from typing import Final, cast

from boreal.rpc.generated.proxy_pb2 import ProxyLogin
from db_proxy.certificates import POSTGRES_ALPN
from db_proxy.connection import Connection, Key, RawSocket, Read
from db_proxy.credentials import wrong_password
from db_proxy.endpoint import LOGIN_S, Endpoint
from db_proxy.errors import NOT_SUPPORTED, Rejection, malformed
from db_proxy.postgres import passwords, wire
from db_proxy.postgres.server import PostgresServer, application_name
from db_proxy.postgres.session import PostgresSession

_SALT_SEED: Final = secrets.token_bytes()
"""The seed of the SCRAM salts. A user's salt stays the same, so each password is hashed once."""
_APPLICATION: Final = b"application_name"
_TLS_HANDSHAKE: Final = b"\x16"
"""The first byte of a TLS handshake, which a client with sslnegotiation=direct begins with."""
_FALSE: Final = (b"false", b"off", b"no", b"0")
_SUPPORTED: Final = frozenset(
    {
        *(b"user", b"database", _APPLICATION, b"client_encoding"),
        *(b"datestyle", b"timezone", b"extra_float_digits", b"search_path"),
    }
)
"""The startup parameters that AWS's proxy takes, in lower case. `aws_api.refusals.access` has the
source.
"""
_REMEDY: Final = "Use ALTER ROLE ... SET or the proxy's InitQuery."
_MAX_LOGGED_REFUSALS: Final = 100


async def serve(endpoint: Endpoint, raw: RawSocket) -> None:
    """Log a client in and start its session, or pass on its cancel request. Raises OSError."""
    session_id, client = endpoint.shared.new_session_id(), None
    deadline = asyncio.get_running_loop().time() + LOGIN_S
    try:
        async with asyncio.timeout_at(deadline):
            offers_tls = endpoint.shared.tls is not None
            tls = is_direct = offers_tls and await raw.peek() == _TLS_HANDSHAKE
            if not is_direct:
                code, body = await _decline_encryption(raw, offers_tls=offers_tls)
                if tls := code == wire.SSL_REQUEST:
                    await raw.write(b"S")
            client = await raw.into_client(endpoint.shared.tls if tls else None)
            if is_direct and client.alpn_protocol() != POSTGRES_ALPN:
                raise malformed(f'direct TLS needs the ALPN protocol "{POSTGRES_ALPN}"')
            if tls:
                code, body = await _read_startup(client.read)
            if code == wire.CANCEL_REQUEST:
                return await _cancel(endpoint, body)
            parameters = _parameters(client, code, body)
            _check_settings(endpoint, session_id, parameters)
            user = parameters.pop(b"user")
            await _authenticate(
                endpoint, client, endpoint.shared.credentials.login_of(user, tls=tls)
            )
        await _start_session(endpoint, session_id, client, Key(user, user, tls), parameters)
        client = None
    except Rejection as rejection:
        endpoint.note_failed_login(session_id, rejection)
        client = client or await raw.into_client(None)
        client.write(wire.error_message(rejection, "FATAL"))
    finally:
        if client:
            client.close()


async def _read_startup(read: Read) -> tuple[int, bytes]:
    length = int.from_bytes(await read(4))
    if not 8 <= length <= wire.MAX_SMALL_BYTES:
        raise malformed("invalid length of startup packet")
    packet = await read(length - 4)
    return int.from_bytes(packet[:4]), packet[4:]


async def _decline_encryption(raw: RawSocket, *, offers_tls: bool) -> tuple[int, bytes]:
    """Decline requests for encryption that the proxy lacks; return the first other startup
    packet.
    """
    declined = {wire.GSS_REQUEST} if offers_tls else {wire.GSS_REQUEST, wire.SSL_REQUEST}
    for _ in range(len(declined) + 1):
        code, body = await _read_startup(raw.read)
        if code not in declined:
            return code, body
        await raw.write(b"N")
    raise malformed("repeated request for encryption")


async def _cancel(endpoint: Endpoint, body: bytes) -> None:
    session = endpoint.shared.sessions.get(int.from_bytes(body[:4]))
    if isinstance(session, PostgresSession) and hmac.compare_digest(session.secret, body[4:]):
        await session.cancel()


def _parameters(client: Connection, code: int, body: bytes) -> dict[bytes, bytes]:
    """Parse the startup packet. A later protocol version is negotiated down to 3.0."""
    if code >> 16 != 3:
        raise Rejection(NOT_SUPPORTED, "unsupported frontend protocol: the proxy supports 3.0")
    words = body.split(b"\0")
    if len(words) % 2 or words[-2:] != [b"", b""] or not all(words[:-2:2]):
        raise malformed("invalid startup packet layout")
    parameters = dict(zip(words[:-2:2], words[1:-2:2], strict=True))
    if not parameters.get(b"user"):
        raise malformed("no PostgreSQL user name specified in startup packet")
    if parameters.pop(b"replication", b"0").lower() not in _FALSE:
        raise Rejection(NOT_SUPPORTED, "RDS Proxy has no replication; use the cluster's endpoint")
    unknown = [name for name in parameters if name.startswith(b"_pq_.")]
    if unknown or code != wire.PROTOCOL_3:
        listed = len(unknown).to_bytes(4) + b"".join(name + b"\0" for name in unknown)
        client.write(wire.message(wire.NEGOTIATE_VERSION, wire.PROTOCOL_3.to_bytes(4) + listed))
    return {name: value for name, value in parameters.items() if name not in unknown}


def _check_settings(endpoint: Endpoint, session_id: int, names: Iterable[bytes]) -> None:
    """Raise Rejection for a startup parameter that AWS's proxy refuses, or only log it once if the
    cluster has boreal.like_aurora=0.
    """
    logged, opt_out = endpoint.shared.logged_refusals, endpoint.shared.config.opt_out
    for name in (each for each in names if each.lower() not in _SUPPORTED):
        shown = name[:63].decode(errors="replace")
        what = "command-line options" if name == b"options" else f"the option {shown}"
        # AWS's words and apostrophe, which some programs match before they retry without options.
        message = f"Feature not supported: RDS Proxy currently doesn\u2019t support {what}."
        if endpoint.shared.config.like_aurora:
            raise Rejection(NOT_SUPPORTED, f"{message} {_REMEDY} {opt_out}")
        if what not in logged and len(logged) < _MAX_LOGGED_REFUSALS:
            logged.add(what)
            endpoint.log("WARN", session_id, f"Aurora would refuse this login. {message}")


async def _ask(client: Connection, step: int, data: bytes = b"") -> bytes:
    client.write(wire.authentication(step, data))
    kind, body = await wire.read_message(client.read, wire.MAX_SMALL_BYTES)
    if kind != wire.PASSWORD:
        raise malformed("expected a password response")
    return body


async def _authenticate(endpoint: Endpoint, client: Connection, login: ProxyLogin) -> None:
    if login.needs_token:
        token = await _ask(client, wire.CLEARTEXT)
        await endpoint.shared.credentials.check_token(login, token.removesuffix(b"\0"))
    elif login.method == "POSTGRES_MD5":
        salt = secrets.token_bytes(4)
        expected = passwords.md5_response(login.user.encode(), login.password, salt)
        if not hmac.compare_digest(await _ask(client, wire.MD5, salt), expected):
            raise wrong_password(login)
    else:
        await _check_scram(client, login)


async def _check_scram(client: Connection, login: ProxyLogin) -> None:
    initial = await _ask(client, wire.SASL, passwords.MECHANISM + b"\0\0")
    mechanism, _, rest = initial.partition(b"\0")
    if mechanism != passwords.MECHANISM:
        raise malformed("the client chose a SASL mechanism that was not offered")
    salt = hashlib.sha256(_SALT_SEED + login.user.encode()).digest()[:16]
    scram = passwords.ScramServer(rest[4:], login.password, salt, secrets.token_hex(12).encode())
    final = scram.final(await _ask(client, wire.SASL_CONTINUE, scram.first))
    if final is None:
        raise wrong_password(login)
    client.write(wire.authentication(wire.SASL_FINAL, final))


async def _start_session(
    endpoint: Endpoint,
    session_id: int,
    client: Connection,
    key: Key,
    parameters: dict[bytes, bytes],
) -> None:
    database, name = parameters.pop(b"database", b""), parameters.pop(_APPLICATION, None)
    key = key._replace(database=database or key.user, options=tuple(sorted(parameters.items())))
    server = cast("PostgresServer", await endpoint.example_server(key, client))
    reported = server.parameters
    session = PostgresSession(endpoint, session_id, client, key, reported)
    if name:
        session.settings = application_name(name)
        reported = {**reported, _APPLICATION: name}
    greeting = (
        wire.authentication(wire.OK),
        *(wire.message(wire.PARAMETER_STATUS, b"%b\0%b\0" % each) for each in reported.items()),
        wire.message(wire.BACKEND_KEY, session_id.to_bytes(4) + session.secret),
        wire.message(wire.READY, wire.IDLE),
    )
    client.write(b"".join(greeting))
    session.start(server)
