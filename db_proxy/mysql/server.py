"""A connection to MySQL: the login, and the proxy's own statements."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import closing
from itertools import cycle
from typing import Final, cast

from boreal.names import MAX_INSTANCES
from db_proxy.connection import Destination, Key, RawSocket, Server, Settings
from db_proxy.errors import (
    NO_CONNECTION,
    DatabaseFull,
    Rejection,
    Unavailable,
    WrongPassword,
    changed_since_login,
    malformed,
)
from db_proxy.mysql import pinning, variables, wire
from db_proxy.mysql.response import REPORT_PACKET, REPORTS_ON, Phase, Report, Response

_MAX_PACKET_BYTES: Final = 1 << 20
_ABOUT: Final = b"select concat_ws(' ', @@max_connections, @@innodb_read_only, @@aurora_server_id)"
_DEFAULTS: Final = b"""
    select /*+ set_var(sql_big_selects = 1) */ sum(hash) from (
        select crc32(concat(variable_name, variable_value)) hash
        from performance_schema.session_variables
        where variable_name not in ('timestamp', 'pseudo_thread_id', 'statement_id')
            and variable_name not like 'gtid%'
        union all select crc32(current_role())
        union all select crc32(concat(grantee, privilege_type))
        from information_schema.user_privileges
        union all select crc32(concat(grantee, table_schema, privilege_type))
        from information_schema.schema_privileges) parts"""
"""The query that hashes a new session's variables, roles and privileges. A session keeps its roles,
and its global and database privileges, after a REVOKE.
"""
_LOGIN_VARIABLES: Final = frozenset({b"defaults"})
"""The marker of the `Settings` entry that holds the session variables' values at login (a result of
`variables.READ`) instead of a SET statement.
"""
_SET_COLLATION: Final = (
    b"set character_set_client = %d, character_set_results = %d, collation_connection = %d"
)
_TRANSIENT: Final = (1053, 1203, 1226, 3032, 3168)
"""The numbers of transient errors: the server stops, is offline or starts, or the user has too many
connections.
"""
_REFUSALS: Final = {
    1040: DatabaseFull,
    1045: WrongPassword,
    **dict.fromkeys(_TRANSIENT, Unavailable),
}
"""The kind of Rejection to raise for a failed login, by MySQL's error number."""
_PUBLIC_KEY_REQUEST: Final = b"\2"
_SHA256: Final = b"sha256_password"
"""The name of the SHA-256 authentication plugin. The server also asks a third of all unknown users
for it, to hide that they are unknown.
"""
_SHA256_KEY_REQUEST: Final = b"\1"


class MysqlServer(Server):
    """A connection from the proxy to MySQL. Use `connect` to open one."""

    def __init__(self, key: Key, destination: Destination, greeting: bytes) -> None:
        super().__init__(key, destination)
        self.version, _, rest = greeting[1:].partition(b"\0")
        self.initial_status = 0
        """The server's status flags after the InitQuery, with which a client's session begins."""
        self.reports_state = False
        self.report = Report()
        """The last report of the session's state that the server sent."""
        self._thread_id = int.from_bytes(rest[:4], "little")
        self._nonce = rest[4:12] + rest[31:43]
        self._response = Response(0)
        self._survives_reset = True

    async def log_in(self, password: str) -> None:
        """Log in to the database, read the connection's defaults, and run the proxy's InitQuery."""
        plugin, key = wire.CACHING_SHA2, self.key
        proof = wire.with_length(wire.scramble(plugin, password, self._nonce))
        database = key.database and key.database + b"\0"
        login = b"%b%b\0%b%b%b\0" % (_login_head(key), key.user, proof, database, plugin)
        self.write(wire.packet(1 + key.tls, login))
        while True:
            sequence, payload = await wire.read_packet(self.read, _MAX_PACKET_BYTES)
            if payload[:1] == bytes([wire.OK]):
                break
            if payload[:1] == bytes([wire.ERROR]):
                raise wire.parse_error(payload)
            if payload != wire.FAST_AUTH:
                self.write(wire.packet(sequence + 1, self._answer(payload, password)))
        self.defaults = await self.run(_DEFAULTS)
        most, read_only, self.instance = (await self.run(_ABOUT)).split(b" ", 2)
        self.max_connections, self.is_read_only = int(most), read_only == b"1"
        init_connect = await self.run(b"select cast(coalesce(@@init_connect, '') as binary)")
        self._survives_reset = not init_connect or bool(pinning.effect_of(init_connect).variables)
        self.login_state["init_connect"] = init_connect
        self.login_state["the default roles"] = await self.run(b"select current_role()")
        await self._request_reports()
        await self._initialize()
        self.initial_status = self._response.status & (wire.AUTOCOMMIT | wire.NO_BACKSLASH_ESCAPES)
        self.login_settings = ((_LOGIN_VARIABLES, await self.run(variables.READ)),)

    def _answer(self, request: bytes, password: str) -> bytes:
        """Build the reply to the server's authentication `request`.

        The password itself is sent only over TLS or encrypted with RSA.
        """
        clear = password.encode() + b"\0"
        if request == wire.FULL_AUTH:
            return clear if self.key.tls else _PUBLIC_KEY_REQUEST
        if request[:1] == bytes([wire.MORE_DATA]):
            masked = bytes(a ^ b for a, b in zip(clear, cycle(self._nonce)))
            return _encrypt(masked, public_key=request[1:])
        plugin, _, data = request[1:].partition(b"\0")
        self._nonce = data[:20]
        if plugin in {wire.NATIVE, wire.CACHING_SHA2}:
            return wire.scramble(plugin, password, self._nonce)
        if plugin == _SHA256:
            return clear if self.key.tls else _SHA256_KEY_REQUEST
        if plugin == wire.CLEAR_PASSWORD and self.key.tls:
            return clear
        raise malformed(f"the database asks for the authentication plugin {plugin!r}")

    async def _request_reports(self) -> None:
        """Ask the server to report the session's state after each response, from this one on."""
        self.reports_state = True
        await self.run(REPORTS_ON)

    def take_report(self, packet: bytes) -> None:
        """Parse the state report that follows a response. Any other packet closes the
        connection.
        """
        if len(packet) == REPORT_PACKET.size == 4 + int.from_bytes(packet[:3], "little"):
            self.report = Report._make(REPORT_PACKET.unpack(packet))
        else:
            self.close()

    async def _initialize(self) -> None:
        if not (query := self.destination.init_query):
            return
        await self.command(wire.SET_OPTION, b"\0\0")  # it may have several statements
        try:
            await self.run(query)
        except Rejection as error:
            raise Rejection(error.error, f"The InitQuery failed: {error.message}") from error
        if self._response.status & wire.IN_TRANSACTION:
            raise Rejection(NO_CONNECTION, "The InitQuery failed: it leaves a transaction open")
        if not self.key.flags & wire.MULTI_STATEMENTS:
            await self.command(wire.SET_OPTION, b"\1\0")

    async def run(self, sql: bytes) -> bytes:
        """Run a statement. Returns the last row, if that has one column."""
        return await self.command(wire.QUERY, sql)

    async def command(self, command: int, data: bytes = b"") -> bytes:
        """Send a command and read its response. Returns the last row, if that has one column."""
        response, value = self._response, b""
        self.write(wire.packet(0, bytes([command]) + data))
        response.expect(command)
        while response.phase is not Phase.NONE:
            was_in_rows = response.phase is Phase.ROWS
            sequence, payload = await wire.read_packet(self.read, _MAX_PACKET_BYTES)
            response.take(len(payload), sequence, payload)
            if was_in_rows and response.phase is Phase.ROWS:
                value = payload[wire.read_integer(payload, 0)[1] :]
        error = wire.parse_error(payload) if response.has_failed else None
        if error and error.error.number in _TRANSIENT:
            self.close()
        elif self.reports_state:
            self.take_report(await self.read(REPORT_PACKET.size))
        if error:
            raise error
        return value

    async def apply(self, settings: Settings) -> None:
        """Apply a client's session `settings` to this idle connection.

        The connection is reset first, unless its present settings are a prefix of `settings`.
        """
        missing = settings[len(self.settings) :]
        if settings[: len(self.settings)] != self.settings:
            if not self._survives_reset:  # the session then borrows another connection
                self.quit()
                raise ConnectionResetError("a reset would undo init_connect")
            await self.command(wire.RESET_CONNECTION)
            await self.run(_SET_COLLATION % ((self.key.collation,) * 3))
            await self._initialize()
            has_own = _LOGIN_VARIABLES in dict(settings)
            missing = settings if has_own else self.login_settings + settings
        for names, text in missing:
            await (self._restore_variables if names == _LOGIN_VARIABLES else self.run)(text)
        self.settings = settings

    async def _restore_variables(self, wanted: bytes) -> None:
        present = await self.run(variables.READ)
        for name, statement in variables.assignments(present=present, wanted=wanted).items():
            try:
                await self.run(statement)
            except Rejection as error:
                raise changed_since_login(name) from error

    async def cancel(self, connect: Callable[[Key], Awaitable[Server]]) -> None:
        """Cancel the running statement with KILL QUERY, from a new connection to the same instance.

        The reader endpoint leads to each instance in turn, so that may take several connections.
        """
        for _ in range(2 * MAX_INSTANCES):
            other = cast("MysqlServer", await connect(self.key))
            try:
                if self.is_closed:
                    return
                if other.instance == self.instance:
                    await other.run(b"kill query %d" % self._thread_id)
                    return
            finally:
                other.quit()
        raise Unavailable(NO_CONNECTION, "the endpoint does not lead to the statement's instance")

    def quit(self) -> None:
        """Send COM_QUIT and close the connection, so that the database logs no error."""
        self.write(wire.packet(0, bytes([wire.QUIT])))
        self.close()


def _login_head(key: Key) -> bytes:
    optional = (wire.TLS if key.tls else 0) | (wire.WITH_DATABASE if key.database else 0)
    return wire.LOGIN_HEAD.pack(wire.BASIC | key.flags | optional, 1 << 30, key.collation)


def _encrypt(data: bytes, public_key: bytes) -> bytes:
    # Imported late: it takes 10 MiB, and only a first login without TLS needs it.
    from cryptography.hazmat.primitives import hashes, serialization
    from cryptography.hazmat.primitives.asymmetric import padding, rsa

    digest = hashes.SHA1()  # noqa: S303
    try:
        key = cast("rsa.RSAPublicKey", serialization.load_pem_public_key(public_key))
        return key.encrypt(data, padding.OAEP(padding.MGF1(digest), digest, None))
    except ValueError as error:
        raise malformed(f"the password cannot be sent without TLS: {error}") from error


async def connect(key: Key, destination: Destination, password: str) -> MysqlServer:
    """Open a connection to MySQL and log in. Raises Rejection or OSError."""
    with closing(await RawSocket.connect(destination)) as raw:
        _, greeting = await wire.read_packet(raw.read, _MAX_PACKET_BYTES)
        if greeting[:1] == bytes([wire.ERROR]):
            refusal = wire.parse_error(greeting)
            raise _REFUSALS.get(refusal.error.number, Unavailable)(refusal.error, refusal.message)
        if key.tls:
            await raw.write(wire.packet(1, _login_head(key)))
        tls = destination.tls if key.tls else None
        server = await raw.into_server(MysqlServer(key, destination, greeting), tls)
    try:
        await server.log_in(password)
    except BaseException as error:
        server.close()
        if isinstance(error, Rejection) and (kind := _REFUSALS.get(error.error.number)):
            raise kind(error.error, error.message) from error
        raise
    return server
