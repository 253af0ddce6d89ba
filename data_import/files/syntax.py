"""Matches and decodes identifiers and string literals in PostgreSQL's SQL."""

from __future__ import annotations

import re

from boreal.errors import BadUsage

NAME = rb'(?:"(?:[^"]|"")+"|[\w$\x80-\xff]+)'
STRING = rb"E?'(?:[^']|'')*'"
_SHOWN_CHARACTERS = 80


def pattern(template: bytes) -> re.Pattern[bytes]:
    """Compile a regular expression in which <name> and <string> match SQL identifiers and
    strings.
    """
    expanded = re.sub(rb"(?<!\?P)<name>", lambda _: NAME, template).replace(b"<string>", STRING)
    return re.compile(expanded, re.DOTALL)


def loose(template: bytes) -> re.Pattern[bytes]:
    """Compile a `pattern` that ignores case, and in which a space matches any white space."""
    return pattern(b"(?i)" + template.replace(b" ", rb"\s++"))


def name_of(identifier: bytes) -> str:
    """Return the name that an SQL identifier stands for: unquoted, or else in lower case."""
    if identifier.startswith(b'"'):
        return decoded(identifier[1:-1].replace(b'""', b'"'))
    return decoded(identifier.lower())


def string_of(literal: bytes) -> str:
    """Return the text of a string literal from pg_dump, which escapes only quotes and
    backslashes.
    """
    text = literal.removeprefix(b"E")[1:-1].replace(b"''", b"'")
    return shown(text.replace(b"\\\\", b"\\") if literal.startswith(b"E") else text, limit=None)


def decoded(name: bytes) -> str:
    """Decode a name as UTF-8. Raises BadUsage if it is not."""
    try:
        return name.decode()
    except UnicodeDecodeError:
        raise BadUsage(f"the name {name!r} is not UTF-8. Dump with --encoding=UTF8") from None


def shown(text: bytes, limit: int | None = _SHOWN_CHARACTERS) -> str:
    """Decode a script's bytes for a message, cut off at `limit`."""
    return text[:limit].decode(errors="replace")
