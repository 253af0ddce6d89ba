"""Finds the statements that leave state in a PostgreSQL session, by their keywords. Pure.

As on AWS, the bodies of functions and DO blocks are not examined.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final, NamedTuple

from db_proxy.keywords import Keywords

_HINTS: Final = Keywords(
    b"""set reset prepare execute deallocate discard declare listen load temp temporary advisory
    nextval setval currval lastval insert delete truncate merge copy call do"""
)
"""One is in every statement that pins, or that may use a column's sequence."""
_LITERAL_OR_COMMENT: Final = re.compile(
    rb""""(?:[^"]++|"")*+"?|(?P<comment>--[^\r\n]*+|/\*)
    |(?P<string>(?<![\w$\x80-\xff])e'|')
    |(?P<dollars>(?<![\w$\x80-\xff])\$(?:[a-z_\x80-\xff][\w\x80-\xff]*+)?\$)""",
    re.VERBOSE | re.IGNORECASE,
)
"""Also matches a quoted identifier, within which none begins."""
_PLAIN: Final = re.compile(rb"""['"$]|--|/\*""")
_STRING_END: Final = re.compile(rb"(?:[^']++|'')*+'?")
_ESCAPE_STRING_END: Final = re.compile(rb"(?:[^'\\]++|''|\\.?)*+'?", re.DOTALL)
_COMMENT_MARK: Final = re.compile(rb"/\*|\*/")

_COMMAND: Final = re.compile(
    rb"""(?:\A|;)\s*+(?:
    (?P<command>set(?!\s++(?:local|transaction|constraints)\s++[^.=])|reset|listen|load|declare|discard)\b
    |(?:(?:explain|create\s++(?:\w++\s++){0,2}?table)\b[^;]*?\b(?=execute\s))?
     (?P<prepared>prepare(?!\s++transaction\s*+'')|execute|deallocate)\b(?:\s++prepare\b(?=\s*+[\w"]))?
     \s*+(?P<name>"(?:[^"]++|"")++"|[\w$\x80-\xff]++)?)""",
    re.VERBOSE | re.IGNORECASE,
)
_FUNCTION: Final = re.compile(
    rb"""\b(set_config|nextval|setval|currval|lastval|pg_(?:try_)?advisory_lock(?:_shared)?)
    "?\s*+\(""",
    re.VERBOSE | re.IGNORECASE,
)
_TEMPORARY: Final = re.compile(
    rb"""\bpg_temp\b|\b(?:create|replace|into)\s++(?:(?:local|global)\s++)?temp(?:orary)?\s++
    (?!values\b|select\b|default\b|as\b|with\b|overriding\b)[\w"]""",
    re.VERBOSE | re.IGNORECASE,
)


class Effect(NamedTuple):
    """What SQL text does to its session."""

    pin: str = ""
    """The reason to pin it, if there is one."""
    names: tuple[bytes, ...] = ()
    """The prepared statements that it names."""
    deallocates_all: bool = False


NONE: Final = Effect()
"""Only of text that cannot take a value from a sequence, except within a function."""


def effect_of(sql: bytes, *, standard_strings: bool = True) -> Effect:
    """`standard_strings` is `standard_conforming_strings`."""
    if not _HINTS.occur_in(sql):
        return NONE
    code = b"".join(_code(sql, standard_strings)) if _PLAIN.search(sql) else sql
    commands = list(_COMMAND.finditer(code))
    functions = [each.lower().decode() for each in _FUNCTION.findall(code)]
    words = [(each["command"] or each["prepared"]).upper().decode() for each in commands]
    if words:
        reason = f"The client ran {words[0]}"
    elif functions:
        reason = f"The client called {functions[0]}"
    elif _TEMPORARY.search(code):
        reason = "The client created a temporary object"
    else:
        return Effect()
    names = [each["name"] for each in commands if each["name"]]
    return Effect(
        pin=reason,
        names=tuple(_identifier(each) for each in names if each.lower() != b"all"),
        deallocates_all=bool(re.search(rb"(?i)\b(discard|deallocate(\s+prepare)?)\s+all\b", code)),
    )


def _identifier(text: bytes) -> bytes:
    return (text[1:-1].replace(b'""', b'"') if text.startswith(b'"') else text.lower())[:63]


def _code(sql: bytes, standard_strings: bool) -> Iterator[bytes]:
    """The pieces of the text, with every string made empty and every comment a space."""
    start = at = 0
    while found := _LITERAL_OR_COMMENT.search(sql, at):
        at = found.end()
        if found["string"]:
            is_plain = standard_strings and found[0] == b"'"
            rest = (_STRING_END if is_plain else _ESCAPE_STRING_END).match(sql, at)
            at = rest.end() if rest else len(sql)
        elif found["dollars"]:
            end = sql.find(found[0], at)
            at = len(sql) if end < 0 else end + len(found[0])
        elif found[0] == b"/*":
            at = _comment_end(sql, at)
        elif not found["comment"]:
            continue
        yield sql[start : found.start()] + (b" " if found["comment"] else b"''")
        start = at
    yield sql[start:]


def _comment_end(sql: bytes, at: int) -> int:
    depth = 1
    for mark in _COMMENT_MARK.finditer(sql, at):
        depth += 1 if mark[0] == b"/*" else -1
        if not depth:
            return mark.end()
    return len(sql)
