"""A PostgreSQL client's session: its messages to the database, and the responses back."""

from __future__ import annotations

import secrets
from typing import Final

from db_proxy.connection import Connection, Key
from db_proxy.endpoint import Endpoint
from db_proxy.errors import Rejection, malformed
from db_proxy.postgres import pinning, wire
from db_proxy.postgres.pipeline import MAX_STATEMENTS, Pipeline
from db_proxy.postgres.server import PostgresServer, with_custom_names
from db_proxy.session import MAX_STATEMENT_BYTES, TOO_LONG, Session

_LARGE_BYTES: Final = (1 << 30) - 2
_NAMES_BYTES: Final = 2048
_SQL_BYTES: Final = MAX_STATEMENT_BYTES + 5
_LIMITS: Final = {
    **dict.fromkeys((wire.QUERY, wire.PARSE), (_LARGE_BYTES, _SQL_BYTES)),
    wire.BIND: (_LARGE_BYTES, _NAMES_BYTES),
    **dict.fromkeys((wire.FUNCTION_CALL, wire.COPY_DATA), (_LARGE_BYTES, 4)),
    **dict.fromkeys((wire.DESCRIBE, wire.CLOSE), (wire.MAX_SMALL_BYTES, _NAMES_BYTES)),
    **dict.fromkeys((wire.EXECUTE, wire.COPY_FAIL), (wire.MAX_SMALL_BYTES, 4)),
    **dict.fromkeys((wire.SYNC, wire.FLUSH, wire.COPY_DONE, wire.TERMINATE), (4, 4)),
}
"""The maximum length of each type of client message, and how much of it is examined. The rest is
streamed.
"""
_WITH_SQL: Final = frozenset((wire.QUERY, wire.PARSE))
_NEED_NO_CONNECTION: Final = frozenset(
    (wire.SYNC, wire.FLUSH, wire.COPY_DATA, wire.COPY_DONE, wire.COPY_FAIL)
)
_ABOUT_SESSION: Final = frozenset((wire.PARAMETER_STATUS, wire.ERROR))
_MAX_WATCHED_BYTES: Final = 512 * 1024
"""The longest response that is buffered to be examined. Only an error can be longer, and is then
passed on unread.
"""
_UNCOUNTED: Final = "The client ran COPY FROM in the extended query protocol"
_READY: Final = wire.message(wire.READY, wire.IDLE)


class PostgresSession(Session[PostgresServer]):
    """A PostgreSQL client's session, which relays messages to and from a borrowed connection.

    A message is sent if the session has a connection when it begins, and is otherwise dropped.
    """

    def __init__(
        self,
        endpoint: Endpoint,
        session_id: int,
        client: Connection,
        key: Key,
        parameters: dict[bytes, bytes],
    ) -> None:
        """Create a session. `parameters` are the server parameters that the client was told at
        login.
        """
        super().__init__(endpoint, session_id, client, key)
        self.secret = secrets.token_bytes(4)
        """The secret key that a cancel request for this session must carry."""
        self._pipeline = Pipeline()
        self._output: list[bytes] = []
        self._request_rest = self._response_rest = 0
        """The bytes of the current request or response message that have not arrived yet."""
        self._response_start = b""
        """The bytes received so far of a response message that is incomplete and not passed on
        yet.
        """
        self._rejects_until = 0
        """The type of the message that ends a request which the proxy has rejected; 0 if there is
        none. Messages up to that one are dropped.
        """
        self._parameters = parameters
        self._changed_parameters: dict[bytes, bytes] = {}
        """The server parameters that changed during this transaction. `_parameters` has what the
        client was told before it.
        """
        self._has_sent_fatal = False

    def _attached(self, server: PostgresServer) -> None:
        self._pipeline.on_server = server.statements
        if not self._continues:
            server.has_foreign_sequences |= server.has_sequences
            server.statements.change_client()
        if len(server.statements.by_name) > MAX_STATEMENTS:
            server.is_reusable = False

    def _is_between_transactions(self) -> bool:
        is_streaming = self._request_rest or self._response_rest or self._response_start
        return self._pipeline.is_idle and not is_streaming

    def _awaits_database(self) -> bool:
        return self._pipeline.awaits_server and not self._request_rest

    def _will_get_response(self) -> bool:
        return self._awaits_database() and not self._pipeline.has_lost_count

    def _send_fatal(self, rejection: Rejection) -> None:
        if not (self._response_rest or self._has_sent_fatal):
            self._client.write(wire.error_message(rejection, "FATAL"))

    def _reject_request(self, rejection: Rejection) -> None:
        data, at = self._input, 0
        last = data[0] if data[0] in {wire.QUERY, wire.FUNCTION_CALL} else wire.SYNC
        is_followed = not self._client.is_reading  # there is more than it has buffered
        while at + 5 <= len(data):
            kind, length = wire.HEADER.unpack_from(data, at)
            at += 1 + length
            is_followed |= kind == last and at < len(data)
        if is_followed:
            self.fail(rejection)
        else:
            self._rejects_until = last
            self._client.write(wire.error_message(rejection, "ERROR"))

    # --- requests ----------------------------------------------------------------------------

    def _forward_requests(self) -> None:
        try:
            is_leaving = self._take_messages()
        finally:  # what the pipeline was told of must be sent
            if self._output and self._server:
                self._server.write(b"".join(self._output))
                self._output.clear()
        if is_leaving:
            self.close()

    def _take_messages(self) -> bool:
        """Process the client's buffered messages as far as possible; return whether it sent
        Terminate.
        """
        data, size = self._input, len(self._input)
        if at := self._request_rest and min(self._request_rest, size):
            self._request_rest -= at
            if self._server:
                self._output.append(data[:at])
        while at + 5 <= size:
            kind, length = wire.HEADER.unpack_from(data, at)
            most, examined = _LIMITS.get(kind, (0, 0))
            if not 4 <= length <= most:
                raise malformed(f"invalid frontend message of type {kind} and length {length}")
            if kind == wire.TERMINATE:
                return True
            end = at + 1 + length
            if end > size and at + 1 + examined > size:
                break
            if not self._take(kind, data[at:end], is_long=length > _SQL_BYTES):
                break
            if end > size:
                self._request_rest, end = end - size, size
            at = end
        self._input = data[at:]
        return False

    def _take(self, kind: int, message: bytes, *, is_long: bool) -> bool:
        """Process a client's message, or the beginning of one; return False if it has to wait."""
        if self._server is None and (self._rejects_until or kind in _NEED_NO_CONNECTION):
            if kind == (self._rejects_until or wire.SYNC):
                self._rejects_until = 0
                self._client.write(_READY)
            return True
        if (server := self._borrow()) is None:
            return False
        if server.parameters is not self._parameters:
            self._tell_parameters(server.parameters)
        if server.has_foreign_sequences:  # or `lastval` would return another client's value
            server.has_foreign_sequences = server.has_sequences = False
            self._output.append(self._pipeline.discard_sequences())
        if kind in _WITH_SQL:
            is_taken = self._take_sql(server, kind, message, is_long=is_long)
        elif is_taken := self._announce(kind, message):
            self._output.append(message)
        return is_taken

    def _tell_parameters(self, parameters: dict[bytes, bytes]) -> None:
        """Tell the client of the server parameters that differ from those that it knows.

        The server reports a changed default only once on each connection, to whichever client has
        it.
        """
        if parameters != self._parameters:
            for changed in parameters.items() - self._parameters.items():
                if changed[0] != wire.APPLICATION_NAME:
                    self._client.write(wire.message(wire.PARAMETER_STATUS, b"%b\0%b\0" % changed))
        self._parameters = parameters

    def _take_sql(
        self, server: PostgresServer, kind: int, message: bytes, *, is_long: bool
    ) -> bool:
        pipeline, name, sql = self._pipeline, b"", message[5:]
        if kind == wire.PARSE:
            name, sql = _name(sql)
            sql = sql.partition(b"\0")[0]
        if is_long:  # it may name any statement
            effect = pinning.Effect(pin=TOO_LONG, names=pipeline.foreign_names())
        else:
            effect = pinning.effect_of(sql, standard_strings=server.has_standard_strings)
        if name and pipeline.must_wait(name):
            return False
        if effect.pin and not self._take_effect(effect, sql):
            return False
        if kind == wire.QUERY:
            self.endpoint.queries += 1
            self._output += (pipeline.query(), message)
            return True
        if name and not self.is_pinned and pipeline.is_full:
            self._pin("The client has too many prepared statements")
        if name and pinning.may_fix_time(sql, standard_strings=server.has_standard_strings):
            self._pin("The client prepared a statement with a literal such as 'now'", sql)
        before, after = pipeline.parse(name, message)
        self._output += (before, message, after)
        return True

    def _take_effect(self, effect: pinning.Effect, sql: bytes) -> bool:
        names = effect.names + (self._pipeline.all_names() if effect.lists_all else ())
        if any(map(self._pipeline.must_wait, names)):
            return False
        self._pin(effect.pin, sql)
        self._output.append(self._pipeline.mention(names))
        if effect.deallocates_all:
            self._pipeline.deallocate_all()
        return True

    def _announce(self, kind: int, message: bytes) -> bool:
        """Track a client's message that has no SQL text, such as Bind or Sync, in the `Pipeline`.

        Return False if the message has to wait.
        """
        pipeline, is_statement = self._pipeline, message[5:6] == b"S"
        if kind == wire.BIND:
            return self._use(_name(_name(message[5 : _NAMES_BYTES + 1])[1])[0])
        if kind == wire.DESCRIBE and is_statement:
            return self._use(_name(message[6:])[0])
        if kind == wire.SYNC:
            pipeline.sync()
            if pipeline.has_lost_count:
                self._pin(_UNCOUNTED)
        elif kind in {wire.EXECUTE, wire.DESCRIBE}:
            self.endpoint.queries += kind == wire.EXECUTE
            pipeline.execute()
        elif kind == wire.CLOSE:
            pipeline.close(_name(message[6:])[0] if is_statement else None)
        elif kind == wire.FUNCTION_CALL:
            self._output.append(pipeline.query())
        elif kind in {wire.COPY_DONE, wire.COPY_FAIL}:
            pipeline.end_copy()
        return True

    def _use(self, name: bytes) -> bool:
        if self._pipeline.must_wait(name):
            return False
        self._output.append(self._pipeline.use(name))
        return not self._pipeline.must_wait(name)

    def _pin(self, reason: str, statement: bytes = b"") -> None:
        self._pipeline.is_pinned = True
        super()._pin(reason, statement)

    # --- responses ---------------------------------------------------------------------------

    def _forward_responses(self, data: bytes) -> None:
        data, pipeline, unpack = (
            self._response_start + data,
            self._pipeline,
            wire.HEADER.unpack_from,
        )
        size, start, at = len(data), 0, self._response_rest
        pieces = []
        while at + 5 <= size:
            kind, length = unpack(data, at)
            end = at + 1 + length
            if kind in pipeline.watched:
                if end > size and length <= _MAX_WATCHED_BYTES:
                    break
                respond = self._respond if kind in _ABOUT_SESSION else pipeline.respond
                replacement = respond(kind, data[at + 5 : end])
                if replacement is not None and end <= size:
                    pieces += [data[start:at], replacement]
                    start = end
                if end < size and pipeline.is_idle and self._server and not self.is_pinned:
                    self._server.is_reusable = False  # what follows announces its end
                    at = size = end
                    break
            at = end
        self._response_rest, self._response_start = at - size if at > size else 0, data[at:size]
        self._client.write(b"".join([*pieces, data[start:at]]) if pieces else data[:at])
        if pipeline.has_lost_count:
            self._pin(_UNCOUNTED)
        if self._changed_parameters and self._server and self._may_release():
            self._parameters = self._server.parameters = self._parameters | self._changed_parameters
            self._changed_parameters = {}

    def _respond(self, kind: int, body: bytes) -> bytes | None:
        """Handle an error or a ParameterStatus; return the bytes that replace it, or None to pass
        it on.
        """
        if kind == wire.ERROR:
            replacement = self._pipeline.respond(kind, body)
            self._has_sent_fatal = wire.is_fatal(body)
            return None if self._has_sent_fatal else replacement
        name, _, value = body[:-1].partition(b"\0")
        if name == wire.PIN:
            self._pin(value.decode())
        elif name == wire.CUSTOM_NAMES and self._server:
            self.settings = self._server.settings = with_custom_names(self.settings, value)
        if self._server and self._server.take_report(name, value):
            return b""
        if name != wire.APPLICATION_NAME:
            self._changed_parameters[name] = value
        return None


def _name(data: bytes) -> tuple[bytes, bytes]:
    """Split a zero-terminated name from `data`; return its first 63 bytes, and what follows it.

    PostgreSQL tells names apart by those bytes only.
    """
    end = data.find(b"\0", 0, _NAMES_BYTES // 2 - 8)
    if end < 0:
        raise malformed("invalid or overlong name in a frontend message")
    return data[: min(end, 63)], data[end + 1 :]
