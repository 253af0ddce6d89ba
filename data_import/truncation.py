"""Tells a truncated SQL file from a complete one, by the last lines that its writer adds. Pure."""

from __future__ import annotations

import re
from dataclasses import dataclass

UNVERIFIED = "the file has no end marker, so a truncation between statements would go unnoticed"


@dataclass(frozen=True, slots=True)
class Markers:
    """Patterns for the comments or statements that begin and end a section of an SQL file."""

    first: bytes
    last: bytes
    shown: str
    """An example of the end marker, for messages."""


ADMINER = Markers(rb"-- Adminer [4-9]\.\S+ .* dump", rb"-- \d{4}-\d\d-\d\d", "-- 2000-01-01")


class Sections:
    """Tracks which sections of a file have begun and not ended. Anything may follow a section."""

    def __init__(self, *markers: Markers) -> None:
        self.has_any = False
        self._patterns = {each: (re.compile(each.first), re.compile(each.last)) for each in markers}
        self._open: dict[Markers, list[int]] = {each: [] for each in markers}

    def read(self, text: bytes, line: int) -> None:
        """Process the next comment line or statement, which may begin or end a section."""
        for markers, (first, last) in self._patterns.items():
            if first.match(text):
                self.has_any = True
                self._open[markers].append(line)
            elif self._open[markers] and last.match(text):
                self._open[markers].pop()

    def is_open(self, markers: Markers) -> bool:
        """Whether a section with these markers has begun and not ended."""
        return bool(self._open[markers])

    def problem(self) -> str:
        """Say why the file would be incomplete if it ended now; empty if no section is open."""
        found = (missing_end(lines[0], each.shown) for each, lines in self._open.items() if lines)
        return next(found, "")


def looks_complete(statement: bytes) -> bool:
    """Whether to run a last statement that lacks its delimiter, as psql and mysql always do."""
    is_continued = statement.rstrip()[-6:].upper().endswith((b",", b"(", b"VALUES"))
    return statement.endswith(b"\n") and not is_continued


def missing_end(line: int, end: str) -> str:
    """The message for a section, transaction or statement that begins at `line` and has no end."""
    return (
        f"the dump is truncated or was edited: what begins at line {line} lacks `{end}` at its "
        "end. Copy or dump it again; if you know that nothing else is missing, add that"
    )
