"""Removes literals and comments from SQL text, in linear time.

The text may be truncated anywhere: a literal or comment without an end extends to the text's end.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from enum import Enum
from functools import cache
from typing import Final

PLACEHOLDER: Final = "?"

_SENSITIVE: Final = (
    *("password", "passwd", "pwd", "passphrase", "secret", "identified", "crypt", "://"),
    *("subscription", "conninfo", "mapping", "dblink", "external_source", "external_master"),
)
"""A statement that contains one of these may have a credential in any literal or comment."""

_NUMBER: Final = r"(?:\d|\.\d)(?:[eE][+-]\d|[\w.])*"
_LETTER: Final = r"[^\x00-@\[-^`{-\x7f]"
"""A-Z, a-z, the underscore and all that is not ASCII."""
_COMMENT_MARK: Final = re.compile(r"/\*|\*/")


def _quoted(quote: str, *, escapes: bool) -> str:
    """The closing quote is optional, so the match never backtracks."""
    content = rf"[^{quote}\\]+|\\.?" if escapes else rf"[^{quote}]+"
    return rf"{quote}(?:{content}|{quote}{quote})*{quote}?"


_STRING: Final = _quoted("'", escapes=False)
_ESCAPE_STRING: Final = _quoted("'", escapes=True)
_DOUBLE_QUOTED_NAME: Final = _quoted('"', escapes=False)
_DOUBLE_QUOTED_STRING: Final = _quoted('"', escapes=True)
_BACKQUOTED_NAME: Final = _quoted("`", escapes=False)


class Dialect(Enum):
    """An engine's lexical rules under its default settings, as a pattern for one token."""

    POSTGRES = (
        rf"(?P<literal>[eE]{_ESCAPE_STRING}|(?:[bBxXnN]|[uU]&)?{_STRING}|{_NUMBER}|\$\d+)"
        rf"|(?P<dollars>\$(?:{_LETTER}(?:{_LETTER}|\d)*)?\$)"
        r"|(?P<space>\s+|--[^\r\n]*)|(?P<nested>/\*)"
        rf"|{_LETTER}(?:{_LETTER}|[\d$])*|{_DOUBLE_QUOTED_NAME}|."
    )
    MYSQL = (
        rf"(?P<literal>[bBxXnN]?{_ESCAPE_STRING}|{_DOUBLE_QUOTED_STRING}"
        rf"|0b[01]+|0x\w+|(?!\d+(?![eE][+-]?\d){_LETTER}){_NUMBER})"  # a name may begin with digits
        r"|(?P<space>\s+|(?:#|--(?=\s|\Z))[^\n]*"
        r"|/\*!\d*|\*/(?!\*)"  # the server executes what is between these
        r"|/\*(?:[^*]+|\*(?!/))*(?:\*/)?)"
        rf"|(?:{_LETTER}|[\d$])+|{_BACKQUOTED_NAME}|."
    )


@cache
def _pattern(dialect: Dialect) -> re.Pattern[str]:
    return re.compile(dialect.value, re.ASCII | re.DOTALL)


def is_sensitive(text: str) -> bool:
    """Whether only the tokenized form of the statement may leave the instance."""
    lower = text.lower()
    return any(word in lower for word in _SENSITIVE)


def tokenized(text: str, dialect: Dialect) -> str:
    """The text with `?` for each literal and parameter, without comments, on one line."""
    parts: list[str] = []
    sensitive = is_sensitive(text)
    for kind, token in _tokens(text, dialect):
        if kind == "space":
            if parts and parts[-1] != " ":
                parts.append(" ")
        elif kind is None:
            parts.append(token)
        else:
            parts.append(PLACEHOLDER)
            if sensitive and ("\\'" in token or '\\"' in token):
                break  # where it ends depends on the session's settings, which are unknown
    return "".join(parts).rstrip(" ;")


def _tokens(text: str, dialect: Dialect) -> Iterator[tuple[str | None, str]]:
    """Each token with its kind: "literal", "space" (also a comment), or None."""
    position, match = 0, _pattern(dialect).match
    while found := match(text, position):
        kind, end = found.lastgroup, found.end()
        if kind == "dollars":
            closing = text.find(found[0], end)
            kind, end = "literal", len(text) if closing < 0 else closing + len(found[0])
        elif kind == "nested":
            kind, end = "space", _nested_comment_end(text, end)
        yield kind, text[position:end]
        position = end


def _nested_comment_end(text: str, position: int) -> int:
    depth = 1
    for mark in _COMMENT_MARK.finditer(text, position):
        depth += 1 if mark[0] == "/*" else -1
        if depth == 0:
            return mark.end()
    return len(text)
