"""Where a client's notes for the user go. It is apart, so that a front end imports it quickly."""

from __future__ import annotations

from collections.abc import Callable
from contextvars import ContextVar

show_note: ContextVar[Callable[[str], None]] = ContextVar("show_note", default=lambda _: None)
"""The function that shows a note, which a front end with a terminal sets."""
