"""A MySQL client's session: its commands to the database, one at a time, and the responses back."""

from __future__ import annotations

import asyncio
from functools import partial
from typing import Final

from db_proxy.connection import Connection, Key
from db_proxy.endpoint import SESSION_IDS, Endpoint
from db_proxy.errors import CONNECTION_LOST, NOT_SUPPORTED, ErrorCode, Rejection, malformed
from db_proxy.mysql import pinning, wire
from db_proxy.mysql.response import FIRST_PHASE, HEAD_BYTES, REPORT_PACKET, Phase, Report, Response
from db_proxy.mysql.server import MysqlServer
from db_proxy.session import MAX_STATEMENT_BYTES, TOO_LONG, Session

_WARNINGS_S: Final = 0.05
"""How long a session keeps its connection after a warning, as drivers then send SHOW WARNINGS."""
_EXAMINED_BYTES: Final = MAX_STATEMENT_BYTES + 1
_SESSION_STATUS: Final = wire.IN_TRANSACTION | wire.AUTOCOMMIT | wire.NO_BACKSLASH_ESCAPES
_UNKNOWN_DATABASE: Final = 1049
_PINNING_COMMANDS: Final = {
    wire.PREPARE: pinning.Effect(pin="The client prepared a statement"),
    wire.SET_OPTION: pinning.Effect(pin="The client changed the option for several statements"),
}
_CHANGED_STATE: Final = "A statement left a variable, a lock or another object in the session"
_NO_SUCH_THREAD: Final = ErrorCode("", 1094)
_NOT_KEPT: Final = Rejection(
    NOT_SUPPORTED,
    "The previous statement's database connection has served another client since. Through RDS "
    "Proxy, ask for its warnings or counts within a transaction.",
)


class MysqlSession(Session[MysqlServer]):
    """A MySQL client's session. Each command is passed to the database, or answered by the
    proxy.
    """

    def __init__(
        self, endpoint: Endpoint, session_id: int, client: Connection, key: Key, status: int
    ) -> None:
        super().__init__(endpoint, session_id, client, key)
        self._initial_status = status
        self._response = Response(status)
        self._request_rest = self._response_rest = 0
        """The bytes of the current request or response packet that have not arrived yet."""
        self._request_is_continued = False
        self._request_sequence = 0
        self._response_start = b""
        """The bytes received so far of a packet whose head is incomplete, or of the state
        report.
        """
        self._own_reply: bytes | None = None
        """The proxy's own reply to the current command: None if the command is passed on, and empty
        if it gets no reply.
        """
        self._effect, self._statement = pinning.NONE, b""
        """The effect and the text of the command whose response is under way."""
        self._awaits_end = False
        """Whether a response, or the state report after it, has yet to arrive in full."""
        self._withheld = b""
        """The last bytes of a response, held back until its state report arrives. A client that has
        the whole response is therefore idle.
        """
        self._report = Report()
        """The server's report of the session's state after the client's last command."""
        self._has_warnings = False
        self._holding: asyncio.TimerHandle | None = None

    def _is_between_transactions(self) -> bool:
        is_busy = self._request_rest or self._request_is_continued or self._awaits_end
        return not (is_busy or self._report.in_transaction)

    def _may_release(self) -> bool:
        return self._holding is None and super()._may_release()

    def _awaits_database(self) -> bool:
        is_sending = self._request_rest or self._request_is_continued or self._response.wants_file
        return self._awaits_end and not is_sending

    def _send_fatal(self, rejection: Rejection) -> None:
        if self._withheld:
            self._client.write(self._withheld)
        elif not self._response_rest:
            is_asked = self._response.phase is not Phase.NONE
            sequence = self._response.next_sequence if is_asked else int(bool(self._input))
            self._client.write(wire.packet(sequence, wire.error_payload(rejection)))

    def _reject_request(self, rejection: Rejection) -> None:
        length = int.from_bytes(self._input[:3], "little")
        if self._server is None:
            self._last_server = None  # it may have been borrowed, and returned without a statement
        if rejection.error.number == _UNKNOWN_DATABASE and self.key.database:
            self.key = self.key._replace(database=b"")  # it was dropped; the request is tried again
        elif len(self._input) > 4 + length or not self._client.is_reading:
            self.fail(rejection)
        else:
            self._own_reply = wire.error_payload(rejection)

    # --- requests ----------------------------------------------------------------------------

    def _forward_requests(self) -> None:
        data, at = self._input, 0
        while at < len(data):
            if not self._request_rest and not self._begin_packet(data, at):
                break
            end = min(len(data), at + self._request_rest)
            self._request_rest -= end - at
            if self._own_reply is None and self._server:
                self._server.write(data[at:end])
            at = end
            if self._own_reply is not None and not (
                self._request_rest or self._request_is_continued
            ):
                if self._own_reply:
                    self._client.write(wire.packet(self._request_sequence + 1, self._own_reply))
                self._own_reply = None
        self._input = data[at:]

    def _begin_packet(self, data: bytes, at: int) -> bool:
        """Begin to handle the client's packet at offset `at`; return False if it has to wait."""
        if len(data) < at + 4:
            return False
        length, sequence = int.from_bytes(data[at : at + 3], "little"), data[at + 3]
        response = self._response
        if self._request_is_continued or response.wants_file:
            response.wants_file &= bool(length) or self._request_is_continued
        elif self._awaits_end or not self._is_ready():
            return False
        elif sequence or not length:
            raise malformed("Got packets out of order")
        else:
            end = at + 4 + min(length, _EXAMINED_BYTES)
            if len(data) < end or not self._begin_command(data[at + 4], data[at + 5 : end], length):
                return False
        self._request_rest, self._request_sequence = 4 + length, sequence
        self._request_is_continued = length == wire.MAX_PACKET_BYTES
        return True

    def _begin_command(self, command: int, data: bytes, length: int) -> bool:
        if self._own_reply is not None:
            return True
        if command == wire.QUIT:
            self.close()
            return False
        effect = self._effect_of(command, data, length, self._report.sql_mode)
        if effect.kills in SESSION_IDS:
            self._own_reply = b""
            self._prepare(partial(self._kill, effect))
            return True
        if (reply := self._local_reply(command)) is not None:
            self._own_reply = reply
            return True
        if (server := self._borrow()) is None:
            return False
        if server.report.sql_mode != self._report.sql_mode:
            effect = self._effect_of(command, data, length, server.report.sql_mode)
        return self._pass_on(server, command, effect, data)

    def _pass_on(
        self, server: MysqlServer, command: int, effect: pinning.Effect, data: bytes
    ) -> bool:
        """Prepare to send a command to the database, pinning the session if necessary.

        Returns False if the proxy must first restore state that the client's last statement left.
        """
        if effect.pin:
            self._pin(effect.pin, data)
        if not self._continues:
            if effect.reads_counts or (effect.reads_warnings and self._has_warnings):
                self._own_reply, self._last_server = wire.error_payload(_NOT_KEPT), None
                return True
            insert_id = self._report.last_insert_id
            if effect.reads_warnings or insert_id != server.report.last_insert_id:
                self._continues = True  # the statement also clears another client's warnings
                self._prepare(partial(server.run, b"set last_insert_id = %d" % insert_id))
                return False
        self._send(command, effect, data)
        return True

    def _send(self, command: int, effect: pinning.Effect, data: bytes) -> None:
        """Begin to track the response to a command that is about to be sent to the database."""
        self._stop_holding()
        self._response.expect(command, data)
        self._awaits_end = self._response.phase is not Phase.NONE
        self._effect, self._statement, self._continues = effect, data, True
        self.endpoint.queries += command in {wire.QUERY, wire.EXECUTE}

    def _effect_of(self, command: int, data: bytes, length: int, sql_mode: int) -> pinning.Effect:
        if length > _EXAMINED_BYTES:
            return pinning.Effect(pin=TOO_LONG)
        if command == wire.QUERY:
            return pinning.effect_of(
                data,
                sql_mode=sql_mode,
                any_variable=self.endpoint.shared.config.exclude_variable_sets,
            )
        if command == wire.INIT_DB:
            is_plain = data.isascii() and b"\0" not in data
            pin = "" if is_plain else "The name of the default database is not ASCII"
            return pinning.Effect(pin=pin, database=data if is_plain else b"")
        return _PINNING_COMMANDS.get(command, pinning.NONE)

    def _local_reply(self, command: int) -> bytes | None:
        """The proxy's own reply to a command; empty for no reply, and None to pass the command
        on.
        """
        if command not in FIRST_PHASE:  # COM_CHANGE_USER would bypass the proxy's logins
            text = f"RDS Proxy does not support command {command}; use the cluster's endpoint"
            return wire.error_payload(Rejection(NOT_SUPPORTED, text))
        if self.is_pinned:
            return None
        if command == wire.RESET_CONNECTION:
            self._reset()
        elif command != wire.PING or self._server:
            return b"" if FIRST_PHASE[command] is Phase.NONE else None
        return wire.ok(self._response.status & _SESSION_STATUS)

    def _reset(self) -> None:
        was_in_transaction = self._report.in_transaction
        self._response, self.settings = Response(self._initial_status), ()
        self._report, self._last_server, self._has_warnings = Report(), None, False
        self._stop_holding()
        if self._server:
            self._server.is_reusable &= not was_in_transaction
            self._release()

    async def _kill(self, effect: pinning.Effect) -> None:
        """Carry out a KILL whose id is one of the proxy's session ids, and reply to the client."""
        target = self.endpoint.shared.sessions.get(effect.kills)
        reply = wire.ok(self._response.status & _SESSION_STATUS)
        if target is None or target.key.user != self.key.user:
            unknown = Rejection(_NO_SUCH_THREAD, f"Unknown thread id: {effect.kills}")
            reply = wire.error_payload(unknown)
        else:
            await target.cancel()
            if not effect.kills_query_only:
                target.fail(Rejection(CONNECTION_LOST, "The connection was killed."))
        self._client.write(wire.packet(1, reply))

    # --- responses ---------------------------------------------------------------------------

    def _forward_responses(self, data: bytes) -> None:
        data, response, server = self._response_start + data, self._response, self._server
        size, at = len(data), self._response_rest
        while at + 4 <= size and response.phase is not Phase.NONE:
            length = int.from_bytes(data[at : at + 3], "little")
            head_end = at + 4 + min(length, HEAD_BYTES)
            if head_end > size:
                break
            response.take(length, data[at + 3], data[at + 4 : head_end])
            at += 4 + length
        self._response_rest, self._response_start = max(0, at - size), data[at:]
        if server is None or response.phase is not Phase.NONE or self._response_rest:
            self._client.write(data[:at])
        elif not self._awaits_end:  # the database is about to end the connection
            server.close()
        else:
            self._withheld += data[:at]
            if size - at >= REPORT_PACKET.size:
                self._end_response(server)

    def _end_response(self, server: MysqlServer) -> None:
        if self._response_start:
            server.take_report(self._response_start)
        if not server.is_closed:
            self._client.write(self._withheld)
            self._withheld = self._response_start = b""
            self._awaits_end, self._report = False, server.report
            if not self.is_pinned:
                self._note_state(server)

    def _note_state(self, server: MysqlServer) -> None:
        """Record the session state that a command changed, so that another connection can get it.

        If the state cannot be restored elsewhere, the session keeps its present connection.
        """
        response, effect = self._response, self._effect
        self._has_warnings &= effect.reads_warnings
        if response.has_failed or response.has_warnings:
            self._has_warnings = True
            self._holding = asyncio.get_running_loop().call_later(_WARNINGS_S, self._end_holding)
        if self._report.has_changed_state and not (effect.database or effect.variables):
            self._pin(_CHANGED_STATE, self._statement)
        elif response.has_failed:  # an error has no status, but may begin or end a transaction
            response.status &= ~wire.IN_TRANSACTION
            response.status |= wire.IN_TRANSACTION * self._report.in_transaction
        elif effect.database:
            self.key = self.key._replace(database=effect.database)
            self.endpoint.pool.rekey(server, self.key)
        elif effect.variables:
            changed = pinning.with_setting(self.settings, effect.variables, self._statement)
            self.settings = server.settings = changed
            if len(changed) > pinning.MAX_SETTINGS:
                self._pin("The client has set too many variables")

    def _stop_holding(self) -> None:
        if self._holding:
            self._holding.cancel()
            self._holding = None

    def _end_holding(self) -> None:
        self._holding = None
        self._advance()
