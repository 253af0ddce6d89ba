"""A statement of the binlog as tokens, and a cursor over them. Pure.

Source: "Language Structure" in MySQL's reference manual.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from functools import cache
from itertools import islice
from typing import Final, NamedTuple

_ANSI_QUOTES: Final = 1 << 2
_NO_BACKSLASH_ESCAPES: Final = 1 << 20


def quote_name(name: str) -> str:
    """The name as an identifier, in any SQL mode."""
    return "`" + name.replace("`", "``") + "`"


class TableName(NamedTuple):
    """A table's full name."""

    schema: str
    table: str

    @property
    def quoted(self) -> str:
        """The name for a query."""
        return f"{quote_name(self.schema)}.{quote_name(self.table)}"


class Token(NamedTuple):
    """A word, a quoted name, a string or a symbol."""

    keyword: str
    """A word in upper case, or a symbol. A string or a quoted name has just a quote here, and
    the quoted name of the primary key has `PRIMARY."""
    name: str | None


@cache
def _token_pattern(sql_mode: int) -> re.Pattern[str]:
    escapes = not sql_mode & _NO_BACKSLASH_ESCAPES

    def quoted(quote: str, has_escapes: bool) -> str:
        inside = rf"[^{quote}\\]++|\\." if has_escapes else f"[^{quote}]++"
        return f"{quote}(?:{inside}|{quote}{quote})*+{quote}"

    names, strings = [quoted("`", False)], [quoted("'", escapes)]
    if sql_mode & _ANSI_QUOTES:
        names.append(quoted('"', False))
    else:
        strings.append(quoted('"', escapes))
    return re.compile(
        r"(?P<versioned>/\*!(?:\d{6}(?=\s)|\d{5})?)"
        r"|/\*.*?(?:\*/|\Z)|(?:\#|--(?![^\0- \x7f]))[^\n]*|\s+"
        rf"|(?P<name>{'|'.join(names)})|(?P<string>{'|'.join(strings)})"
        r"|(?P<word>[\w$\x80-\U0010ffff]+)|(?P<symbol>.)",
        re.DOTALL | re.ASCII,
    )


def tokenize(sql: str, sql_mode: int) -> Iterator[Token]:
    """The tokens of a statement that ran under `sql_mode`.

    A comment with `!` is code: the server removes that mark from those that it did not run.
    """
    pattern = _token_pattern(sql_mode & (_ANSI_QUOTES | _NO_BACKSLASH_ESCAPES))
    position, in_versioned_comment = 0, False
    while match := pattern.match(sql, position):
        text, position = match[0], match.end()
        if match.lastgroup == "versioned":
            in_versioned_comment = True
        elif in_versioned_comment and sql.startswith("*/", match.start()):
            position, in_versioned_comment = position + 1, False
        elif match.lastgroup == "word":
            yield Token(text.upper() if text.isascii() else "`", text)
        elif match.lastgroup == "name":
            name = text[1:-1].replace(text[0] * 2, text[0])
            yield Token("`PRIMARY" if name.upper() == "PRIMARY" else "`", name)
        elif match.lastgroup:
            yield Token(text[0], None)


class Parser:
    """Takes tokens in order. ValueError if a name is missing."""

    def __init__(self, tokens: Iterable[Token], schema: str = "") -> None:
        """`schema` is that of the tables whose names have none."""
        self._tokens = iter(tokens)
        self._ahead: list[Token] = []
        self.schema = schema

    def _peek(self, count: int) -> list[Token]:
        self._ahead += islice(self._tokens, max(0, count - len(self._ahead)))
        return self._ahead[:count]

    @property
    def keyword(self) -> str:
        """That of the next token; empty at the end."""
        return "".join(each.keyword for each in self._peek(1))

    def take(self) -> str:
        """Consume the next token, and return its keyword."""
        return self._ahead.pop(0).keyword if self._peek(1) else ""

    def accept(self, *phrases: str) -> bool:
        """Consume the first of these sequences of keywords that comes next, if any."""
        for words in map(str.split, phrases):
            if [each.keyword for each in self._peek(len(words))] == words:
                del self._ahead[: len(words)]
                return True
        return False

    def identifier(self) -> str:
        """Consume a name."""
        if not self._peek(1) or (name := self._ahead.pop(0).name) is None:
            raise ValueError("a name is expected")
        return name

    def table(self) -> TableName:
        """Consume a table's name."""
        first = self.identifier()
        return (
            TableName(first, self.identifier())
            if self.accept(".")
            else TableName(self.schema, first)
        )

    def tables(self) -> list[TableName]:
        """Consume the names of DROP TABLE or RENAME TABLE."""
        names = [self.table()]
        while self.accept(",", "TO"):
            names.append(self.table())
        return names

    def clauses(self) -> list[list[Token]]:
        """Consume the rest, or that of an open parenthesis, split at its own commas."""
        clauses: list[list[Token]] = [[]]
        depth = 0
        while self._peek(1):
            token = self._ahead.pop(0)
            depth += (token.keyword == "(") - (token.keyword == ")")
            if depth < 0:
                break
            if token.keyword == "," and not depth:
                clauses.append([])
            else:
                clauses[-1].append(token)
        return clauses
