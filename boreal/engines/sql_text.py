"""Removes literals and comments from SQL text, in linear time.

The text may be truncated anywhere: a literal or comment without an end extends to the text's end.
"""

from __future__ import annotations

import re
from enum import Enum, auto
from itertools import pairwise
from typing import Final

from boreal.engines.mysql import lexer as mysql
from boreal.engines.postgres import lexer as postgres
from boreal.engines.sql_spans import Kind

PLACEHOLDER: Final = "?"

_SENSITIVE: Final = (
    *("password", "passwd", "pwd", "passphrase", "secret", "identified", "crypt", "://"),
    *("subscription", "conninfo", "mapping", "dblink", "external_source", "external_master"),
)
"""The words which show that a statement may have a credential in any literal or comment."""

_NUMBER: Final = r"(?:\d|\.\d)(?:[eE][+-]\d|[\w.])*"
_LETTER: Final = r"[^\x00-@\[-^`{-\x7f]"
"""A regular expression for a letter of an identifier: A-Z, a-z, the underscore, or non-ASCII."""


class Dialect(Enum):
    """An engine's lexical rules, under its default settings."""

    POSTGRES = auto()
    MYSQL = auto()


_CODE_TOKEN: Final = {
    Dialect.POSTGRES: re.compile(
        rf"(?P<literal>{_NUMBER}|\$\d+)|(?P<space>\s+)|[uU]&\Z|{_LETTER}(?:{_LETTER}|[\d$])*|.",
        re.ASCII,
    ),
    Dialect.MYSQL: re.compile(  # a name may begin with digits
        rf"(?P<literal>0b[01]+|0x\w+|(?!\d+(?![eE][+-]?\d){_LETTER}){_NUMBER})"
        rf"|(?P<space>\s+)|(?:{_LETTER}|[\d$])+|.",
        re.ASCII,
    ),
}
_REPLACEMENTS: Final = {"literal": PLACEHOLDER, "space": " "}
_STRING_PREFIXES: Final = {
    Dialect.POSTGRES: {"b", "x", "n", "e", "u&"},
    Dialect.MYSQL: {"b", "x", "n"},
}


def is_sensitive(text: str) -> bool:
    """Whether a statement may hold a credential, so that only its tokenized form may be
    reported.
    """
    lower = text.lower()
    return any(word in lower for word in _SENSITIVE)


def tokenized(text: str, dialect: Dialect) -> str:
    """The text with `?` for each literal and parameter, without comments, on one line."""
    parts = [" "]
    sensitive = is_sensitive(text)
    for kind, span in postgres.spans(text) if dialect is Dialect.POSTGRES else mysql.spans(text):
        if kind is Kind.CODE:
            tokens = _CODE_TOKEN[dialect].finditer(span)
            parts += (_REPLACEMENTS[x.lastgroup] if x.lastgroup else x[0] for x in tokens)
        elif kind is Kind.STRING:
            if span[0] == "'" and parts[-1].lower() in _STRING_PREFIXES[dialect]:
                parts.pop()
            parts.append(PLACEHOLDER)
            if sensitive and ("\\'" in span or '\\"' in span):
                break  # where it ends depends on the session's settings, which are unknown
        else:
            parts.append(span if kind is Kind.NAME else " ")
    return "".join(b for a, b in pairwise(parts) if not a == b == " ").rstrip(" ;")
