"""Finds the places at which the first statement of a MySQL script can end. Pure."""

from __future__ import annotations

from collections.abc import Iterator

from boreal.engines.mysql import lexer
from boreal.engines.mysql.tokens import Parser, tokenize
from boreal.engines.sql_spans import Kind


def mode_bits(sql_mode: str) -> int:
    """The bits of a value of `@@sql_mode` that decide where a quoted text ends."""
    bits = {"ANSI_QUOTES": lexer.ANSI_QUOTES, "NO_BACKSLASH_ESCAPES": lexer.NO_BACKSLASH_ESCAPES}
    return sum(bits.get(name, 0) for name in sql_mode.split(","))


def may_set_mode(statement: str, sql_mode: int) -> bool:
    """Whether a statement can change the session's `sql_mode`."""
    keyword = Parser(tokenize(statement, sql_mode)).keyword
    return keyword == "EXECUTE" or (keyword == "SET" and "sql_mode" in statement.lower())


def from_first_statement(script: str) -> str:
    """A script without the empty statements at its start; empty if it has no others."""
    while first := next(tokenize(script, 0), None):
        if first.keyword != ";":
            return script
        script = script.removeprefix(next(first_statements(script, 0)))
    return ""


def first_statements(script: str, sql_mode: int) -> Iterator[str]:
    """Yield the beginnings of a script that can be its first statement, the shortest first.

    There are several only for CREATE and ALTER, because the body of a stored program has
    semicolons. The statement is the first one that the server can parse.
    """
    may_have_body = Parser(tokenize(script, sql_mode)).keyword in {"CREATE", "ALTER"}
    start, in_versioned_comment = 0, False
    for kind, text in lexer.spans(script, sql_mode):
        if kind is Kind.VERSION_MARK:
            in_versioned_comment = text != "*/"
        elif kind is Kind.CODE and not in_versioned_comment:
            for offset in (n for n, character in enumerate(text) if character == ";"):
                yield script[: start + offset + 1]
                if not may_have_body:
                    return
        start += len(text)
    yield script
