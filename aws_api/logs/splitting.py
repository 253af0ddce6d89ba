"""Splits the pieces of a server's log into events. Pure."""

from __future__ import annotations

import re
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final

from aws_api.logs.tables import Event

MAX_EVENT_BYTES: Final = 256 << 10
GAP: Final = (
    "Boreal: part of the log may be missing here. The instance rotated it away, or lost its "
    "disk, before it was exported."
)
_LOOKAHEAD_BYTES: Final = 1024
"""How much buffered log text is searched again for an event's start when more text arrives. It is
more than any pattern of `_STARTS` needs.
"""
_TIME: Final = rb"\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d{3,6})?"
_OPENED: Final = rb"/[^\n,]{1,900}+, Version: "
"""The pattern of the heading that MySQL writes each time it opens a query log."""
_STARTS: Final = {
    "postgresql": rb"[^\t]",
    "error": _TIME + rb"Z |boreal shim: |An IAM token was not accepted: ",
    "slowquery": rb"# Time: " + _TIME + rb"Z\n# User@Host: |" + _OPENED,
    "general": _TIME + rb"Z\t|" + _OPENED,
}
"""The pattern with which the first line of an event begins, by log type."""
EXPORTED_TYPES: Final = frozenset(_STARTS)
"""The log types that instances write. An export of another type has no events."""
_EVENT_TIME: Final = re.compile(rb"(?:# Time: )?(" + _TIME + rb")")


class Splitter:
    """Splits a server's log into events, as its pieces arrive.

    The last event is held back until the next one begins or the server has stopped writing. An
    event is cut at `MAX_EVENT_BYTES`, so memory is bounded whatever the length of a statement.
    """

    def __init__(self, log_type: str) -> None:
        self._boundary = re.compile(rb"\n(?=" + _STARTS[log_type] + rb")")
        self._held = b""
        self._omitted_bytes = 0
        """How many bytes were cut from the middle of `_held`, because the event is too long."""
        self._end = 0

    @property
    def position(self) -> int:
        """The log position of the first byte that is in no event yet, from which to resume."""
        return self._end - len(self._held) - self._omitted_bytes

    def feed(self, position: int, data: bytes, *, after_gap: bool, settled: bool) -> list[Event]:
        """Take the next chunk of a server's log, and return the log events that it completes.

        proto/logs.proto defines the arguments.
        """
        finished = self._flush() if position != self._end or after_gap else []
        searched = max(0, len(self._held) - _LOOKAHEAD_BYTES)
        text, start, events = self._held + data, 0, []
        for found in self._boundary.finditer(text, searched):
            events += self._event(text[start : found.start()])
            start = found.end()
        self._held, self._end = text[start:], position + len(data)
        if settled and text.endswith(b"\n"):
            events += self._flush()
        elif (excess := len(self._held) - MAX_EVENT_BYTES - _LOOKAHEAD_BYTES) > 0:
            self._held = self._held[:MAX_EVENT_BYTES] + self._held[-_LOOKAHEAD_BYTES:]
            self._omitted_bytes += excess
        gap = [Event(0, GAP)] if after_gap else []
        return [*finished, *gap, *events]

    def _flush(self) -> list[Event]:
        held, self._held = self._held, b""
        return self._event(held.removesuffix(b"\n"))

    def _event(self, text: bytes) -> list[Event]:
        """Convert one event's text to a list with that event, or to an empty list if it is empty.

        An event without a time of its own, such as a heading, gets the time 0.
        """
        cut_bytes = max(0, len(text) - MAX_EVENT_BYTES) + self._omitted_bytes
        self._omitted_bytes = at_ms = 0
        if found := _EVENT_TIME.match(text):
            with suppress(ValueError):
                moment = datetime.fromisoformat(found[1].decode()).replace(tzinfo=UTC)
                at_ms = int(moment.timestamp() * 1000)
        message = text[:MAX_EVENT_BYTES].decode(errors="replace")
        if cut_bytes:
            message += f" [{cut_bytes} bytes truncated]"
        return [Event(at_ms, message)] if message else []
