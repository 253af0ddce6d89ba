"""Names and strings in PostgreSQL's SQL."""

from __future__ import annotations

import re

from boreal.errors import BadUsage

NAME = rb'(?:"(?:[^"]|"")+"|[\w$\x80-\xff]+)'
STRING = rb"E?'(?:[^']|'')*'"
_SHOWN_CHARACTERS = 80


def pattern(template: bytes) -> re.Pattern[bytes]:
    """Compile a regular expression in which <name> and <string> stand for those."""
    expanded = re.sub(rb"(?<!\?P)<name>", lambda _: NAME, template).replace(b"<string>", STRING)
    return re.compile(expanded, re.DOTALL)


def loose(template: bytes) -> re.Pattern[bytes]:
    """A `pattern` for SQL as people write it: in any case, and with any white space for a space."""
    return pattern(b"(?i)" + template.replace(b" ", rb"\s++"))


def name_of(identifier: bytes) -> str:
    """The name of a role, a database or an extension."""
    if identifier.startswith(b'"'):
        return decoded(identifier[1:-1].replace(b'""', b'"'))
    return decoded(identifier.lower())


def string_of(literal: bytes) -> str:
    """pg_dump escapes nothing but quotes and backslashes."""
    text = literal.removeprefix(b"E")[1:-1].replace(b"''", b"'")
    return shown(text.replace(b"\\\\", b"\\") if literal.startswith(b"E") else text, limit=None)


def decoded(name: bytes) -> str:
    """BadUsage unless it is UTF-8."""
    try:
        return name.decode()
    except UnicodeDecodeError:
        raise BadUsage(f"the name {name!r} is not UTF-8. Dump with --encoding=UTF8") from None


def shown(text: bytes, limit: int | None = _SHOWN_CHARACTERS) -> str:
    """For a message."""
    return text[:limit].decode(errors="replace")
