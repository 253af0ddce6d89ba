"""A client's session after its login: when it borrows a database connection, and returns it."""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable
from enum import Enum, auto
from functools import partial
from typing import Final, cast

from db_proxy.connection import BUFFER_BYTES, Connection, Key, Server, Settings
from db_proxy.credentials import text_of
from db_proxy.endpoint import Endpoint
from db_proxy.errors import CANCELLED, CONNECTION_LOST, IDLE_TIMEOUT, Rejection, changed_since_login

MAX_STATEMENT_BYTES: Final = 16 * 1024
"""The longest statement that is scanned. A longer one pins its session, as on AWS."""
TOO_LONG: Final = "The statement is longer than 16 KB"
_PREPARE_S: Final = 30.0
_CANCEL_S: Final = 10.0
_LOGGED_BYTES: Final = 1000
_LOST: Final = (
    "The proxy lost its database connection, as in a failover. Whether a running statement took "
    "effect is unknown; it was not repeated."
)

_CANCELLED: Final = Rejection(CANCELLED, "canceling statement due to user request")


class State(Enum):
    """The state of a client's session.

    READY goes to each of the others. WAITING and PREPARING return to it, or go to CLOSED.
    """

    READY = auto()
    """The client's input is processed, with a borrowed connection or without one."""
    WAITING = auto()
    """The session waits for a connection from the pool."""
    PREPARING = auto()
    """The proxy runs statements of its own, on the borrowed connection or another."""
    CLOSED = auto()


class Session[S: Server](ABC):
    """The part of a client's session that both protocols share: it borrows a pooled connection for
    each transaction. It is a `Borrower`.

    Invariant: a pinned session has a connection, which no other session ever gets.
    """

    def __init__(self, endpoint: Endpoint, session_id: int, client: Connection, key: Key) -> None:
        self.endpoint = endpoint
        self.id = session_id
        self.key = key
        self.settings: Settings = ()
        self._login_settings: Settings = ()
        self._login_state: dict[str, bytes] = {}
        self.is_pinned = False
        self._client = client
        self._server: S | None = None
        self._last_server: S | None = None
        self._continues = False
        """Whether the borrowed connection ran this session's last statement, and no other session's
        since.
        """
        self._state = State.READY
        self._input = b""
        self._active_at = endpoint.shared.now
        self._preparing: asyncio.Task[None] | None = None
        self._is_cancelled = False
        """Whether a cancel request arrived while the proxy ran its own statements (PREPARING), so
        that the client's next request is rejected.
        """

    # --- what a protocol provides ------------------------------------------------------------

    @abstractmethod
    def _forward_requests(self) -> None:
        """Process `_input` as far as possible. Raises Rejection, which ends the session."""

    @abstractmethod
    def _forward_responses(self, data: bytes) -> None:
        """Process bytes from the borrowed connection."""

    @abstractmethod
    def _is_between_transactions(self) -> bool:
        """Whether no transaction, request or response is under way."""

    @abstractmethod
    def _awaits_database(self) -> bool:
        """Whether the database has to act next, and not the client."""

    @abstractmethod
    def _reject_request(self, rejection: Rejection) -> None:
        """Answer the request at the start of `_input` with an error, and drop it.

        If another follows it, the session ends: the rejected one may have been its BEGIN.
        """

    @abstractmethod
    def _send_fatal(self, rejection: Rejection) -> None:
        """Tell the client why it is disconnected, if an error can be sent now."""

    def _attached(self, server: S) -> None:  # noqa: B027
        """Prepare a connection that the session has just borrowed. A protocol may override this
        hook.
        """

    def _will_get_response(self) -> bool:
        return self._awaits_database()

    def _may_release(self) -> bool:
        return not self.is_pinned and self._is_between_transactions()

    # --- the client --------------------------------------------------------------------------

    def start(self, example: Server) -> None:
        """Start to process the client's requests, with the login defaults of the connection
        `example`.
        """
        self._login_settings, self._login_state = example.login_settings, example.login_state
        client = self._client
        if not client.is_closed:
            self.endpoint.shared.sessions[self.id] = self
            self.endpoint.shared.logins += 1
            client.on_data, client.on_lost = self._from_client, self.close
            client.on_drained = self._client_drained
            self._from_client(client.take_buffered())

    def _from_client(self, data: bytes) -> None:
        self._input += data
        self._active_at = self.endpoint.shared.now
        self._advance()

    def _client_drained(self) -> None:
        self._active_at = self.endpoint.shared.now
        if self._server:
            self._server.set_reading(wanted=True)
        self._advance()

    def _advance(self) -> None:
        """Forward waiting requests, release the connection if possible, and adjust flow control."""
        server, client = self._server, self._client
        is_blocked = client.is_congested or (server is not None and server.is_congested)
        if self._input and self._state is State.READY and not is_blocked:
            try:
                self._forward_requests()
            except Rejection as rejection:
                self.fail(rejection)
        if self._server and self._state is State.READY and self._may_release():
            self._release()
        if (has_room := len(self._input) < BUFFER_BYTES) != client.is_reading:
            client.set_reading(wanted=has_room)

    def check_idle(self) -> None:
        """End the session if its client has neither sent nor read for too long."""
        shared = self.endpoint.shared
        if shared.now - self._active_at <= shared.config.idle_client_timeout_s:
            return
        is_served = self._state is not State.READY or self._awaits_database()
        if is_served and not self._client.is_congested:
            self._active_at = shared.now
        else:
            text = "The client connection was closed after the proxy's IdleClientTimeout."
            self.fail(Rejection(IDLE_TIMEOUT, text))

    def fail(self, rejection: Rejection) -> None:
        """End the session with an error."""
        if self._state is not State.CLOSED:
            self.endpoint.log(
                "WARN", self.id, f"The connection closed. Reason: {rejection.message}"
            )
            self._send_fatal(rejection)
            self.close()

    def close(self) -> None:
        """End the session. The database rolls back its transaction."""
        state, self._state = self._state, State.CLOSED
        if state is State.CLOSED:
            return
        del self.endpoint.shared.sessions[self.id]
        self.endpoint.pool.withdraw(self)
        if self._preparing:
            self._preparing.cancel()
        if server := self._server:
            if state is State.READY and self._is_between_transactions():
                server.is_reusable &= not self.is_pinned
                self._release()
            elif state is State.READY and self._will_get_response():
                server.is_reusable = False
                server.set_reading(wanted=True)
                self.endpoint.pool.abandon(server)
            else:
                server.close()
        self._client.close()

    async def cancel(self) -> None:
        """Cancel the running statement, or its wait for a connection."""
        if self._state is State.WAITING:
            self.endpoint.pool.withdraw(self)
            self.denied(_CANCELLED)
        elif self._state is State.PREPARING:
            self._is_cancelled = bool(self._input)
        elif (server := self._server) and not self._is_between_transactions():
            server.is_reusable = False  # the request may arrive late, and must hit no other client
            try:
                async with asyncio.timeout(_CANCEL_S):
                    await server.cancel(self.endpoint.pool.connect)
            except (Rejection, OSError) as error:
                self.endpoint.log(
                    "WARN", self.id, f"The statement could not be canceled: {error!r}"
                )

    # --- the database connection -------------------------------------------------------------

    def _borrow(self) -> S | None:
        """Return the session's connection, borrowing one if necessary.

        If it returns None, the session must wait, and `_forward_requests` is called again later.
        """
        if self._server is None:
            if server := self.endpoint.pool.borrow(self, self._last_server):
                self._attach(cast("S", server))
            else:
                self._state = State.WAITING
        return self._server if self._state is State.READY else None

    def granted(self, server: Server) -> None:
        """Take the connection that the session waited for, and continue with its requests."""
        self._state = State.READY
        self._attach(cast("S", server))
        self._advance()

    def denied(self, rejection: Rejection) -> None:
        """Answer the waiting request with an error, because the pool has no connection for it."""
        self.endpoint.log("WARN", self.id, rejection.message)
        self._state = State.READY
        self._reject_request(rejection)
        self._advance()

    def _attach(self, server: S) -> None:
        self._continues = server is self._last_server and server.last_session == self.id
        self._server = self._last_server = server
        server.last_session = self.id
        server.on_data, server.on_lost = self._from_server, self._server_lost
        server.on_drained = self._advance
        self._attached(server)
        if server.login_state != self._login_state:
            what, _ = min(server.login_state.items() ^ self._login_state.items())
            self.fail(changed_since_login(what))
            return
        if server.login_settings != self._login_settings != self.settings[:1]:
            self.settings = self._login_settings + self.settings  # the defaults have changed
        if server.settings != self.settings:
            self._prepare(partial(server.apply, self.settings))

    def _release(self) -> None:
        server, self._server = self._server, None
        if server:
            if not server.is_reading:
                server.set_reading(wanted=True)
            self.endpoint.pool.release(server)

    def _from_server(self, data: bytes) -> None:
        self._active_at = self.endpoint.shared.now
        self._forward_responses(data)
        if self._client.is_congested and self._server and self._state is State.READY:
            self._server.set_reading(wanted=False)
        self._advance()

    def _server_lost(self) -> None:
        server, self._server = self._server, None
        if server:
            self.endpoint.pool.forget(server)
        if self.is_pinned or not self._is_between_transactions():
            self.fail(Rejection(CONNECTION_LOST, _LOST))

    def _is_ready(self) -> bool:
        return self._state is State.READY

    def _prepare(self, work: Callable[[], Awaitable[object]]) -> None:
        """Suspend the client's session while `work` runs the proxy's own statements.

        No response from the database may be under way.
        """
        self._state = State.PREPARING
        if self._server:
            self._server.on_data = self._server.buffer
        self._preparing = asyncio.create_task(self._run_own(self._server, work))

    async def _run_own(self, server: S | None, work: Callable[[], Awaitable[object]]) -> None:
        try:
            async with asyncio.timeout(_PREPARE_S):
                await work()
        except Rejection as rejection:
            if not (server and server.is_closed):
                self.fail(rejection)
        except OSError:
            if server:
                server.close()
        if self._state is State.PREPARING:
            self._state, self._preparing = State.READY, None
            if server:
                server.on_data = self._from_server
                if server.take_buffered():  # the database is about to end it
                    server.close()
            if self._is_cancelled and self._state is State.READY:
                self._is_cancelled = False
                if self._may_release():
                    self._release()
                self._reject_request(_CANCELLED)
            self._advance()

    def _pin(self, reason: str, statement: bytes = b"") -> None:
        """Pin the session: keep its connection until the client leaves, and log the reason."""
        if self.is_pinned:
            return
        self.is_pinned = True
        shown = text_of(statement[:_LOGGED_BYTES].rstrip(bytes(1)))
        self.endpoint.shared.count_pin(reason, shown)
        text = (
            "The client session was pinned to its database connection for the remainder of the "
            f"session. Reason: {reason}."
        )
        if statement and self.endpoint.shared.config.debug_logging:
            text += f" Statement: {shown!r}"
        self.endpoint.log("WARN", self.id, text)
