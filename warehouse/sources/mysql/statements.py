"""What a statement in the binlog does to tables. Pure.

The server has run the statement, so it is valid. Only the tables' names are parsed: their new
definitions come from the catalog. What is not known to be harmless counts as a change.
"""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from enum import Enum, auto
from functools import cache
from itertools import islice
from typing import Final, NamedTuple

from warehouse.sources.mysql.catalog import Name

_ANSI_QUOTES, _NO_BACKSLASH_ESCAPES = 1 << 2, 1 << 20
_NAME_CHANGED_TABLES: Final = (
    "DROP TABLE",
    "DROP TABLES",
    "RENAME TABLE",
    "RENAME TABLES",
    "DROP INDEX `PRIMARY ON",
)
"""The beginnings of statements that go on with a list of the tables that they change."""
_HARMLESS: Final = frozenset(
    {"CREATE", "ALTER", "DROP", "RENAME", "GRANT", "REVOKE", "SET", "FLUSH", "ANALYZE", "OPTIMIZE"}
    | {"REPAIR", "BEGIN", "COMMIT", "SAVEPOINT"}
)
"""The first words of statements that change no table, unless `effect_of` knows the next ones."""
_HARMLESS_CLAUSE: Final = re.compile(
    r"""(ADD\ (CONSTRAINT\ (\S+\ )?)?(UNIQUE|CHECK|FOREIGN\ KEY(?!.*\ (CASCADE|SET)\ ))
    | ADD\ (INDEX|KEY|FULLTEXT|SPATIAL|PARTITION)
    | DROP\ ((INDEX|KEY|CONSTRAINT)(?!\ `?PRIMARY\ )|FOREIGN\ KEY|CHECK)
    | (ALTER|RENAME)\ (INDEX|KEY) | ALTER\ (CHECK|CONSTRAINT)
    | ALTER\ (COLUMN\ )?\S+\ (SET|DROP)\ DEFAULT
    | (ANALYZE|OPTIMIZE|REBUILD)\ PARTITION | (ENABLE|DISABLE)\ KEYS
    | ALGORITHM | LOCK | FORCE | COMMENT | AUTO_INCREMENT)\ """,
    re.VERBOSE,
)
"""The clauses of ALTER TABLE that keep the columns, the primary key and every value."""


class Action(Enum):
    """What a statement does to the tables that it names."""

    NOTHING = auto()
    KEEP = auto()
    """Their columns, key and rows stay."""
    CREATE_IF_MISSING = auto()
    TRUNCATE = auto()
    CHANGE = auto()
    """They may be created, dropped, or changed in any way."""
    DROP_SCHEMA = auto()
    """Its one name has no table."""
    UNKNOWN = auto()
    """Any table may have changed."""


class Effect(NamedTuple):
    """The result of `effect_of`."""

    action: Action
    names: Sequence[Name] = ()


class _Token(NamedTuple):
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
    # The server runs what is in a comment with `!`. It has removed that from those it did not run.
    ignored = r"/\*!(?:\d{6}(?=\s)|\d{5})?|\*/|/\*.*?(?:\*/|\Z)|(?:\#|--(?![!-~]))[^\n]*|\s+"
    return re.compile(
        rf"{ignored}|(?P<name>{'|'.join(names)})|(?P<string>{'|'.join(strings)})"
        r"|(?P<word>[\w$\x80-\U0010ffff]+)|(?P<symbol>.)",
        re.DOTALL | re.ASCII,
    )


def _tokens(sql: str, sql_mode: int) -> Iterator[_Token]:
    for match in _token_pattern(sql_mode & (_ANSI_QUOTES | _NO_BACKSLASH_ESCAPES)).finditer(sql):
        text = match[0]
        if match.lastgroup == "word":
            yield _Token(text.upper() if text.isascii() else "`", text)
        elif match.lastgroup == "name":
            name = text[1:-1].replace(text[0] * 2, text[0])
            yield _Token("`PRIMARY" if name.upper() == "PRIMARY" else "`", name)
        elif match.lastgroup:
            yield _Token(text[0], None)


class _Parser:
    """Takes tokens in order. ValueError if a name is missing."""

    def __init__(self, tokens: Iterator[_Token], schema: str) -> None:
        self._tokens = tokens
        self._ahead: list[_Token] = []
        self.schema = schema

    def _peek(self, count: int) -> list[_Token]:
        self._ahead += islice(self._tokens, max(0, count - len(self._ahead)))
        return self._ahead[:count]

    @property
    def keyword(self) -> str:
        return "".join(each.keyword for each in self._peek(1))

    def accept(self, *phrases: str) -> bool:
        for words in map(str.split, phrases):
            if [each.keyword for each in self._peek(len(words))] == words:
                del self._ahead[: len(words)]
                return True
        return False

    def identifier(self) -> str:
        if not self._peek(1) or (name := self._ahead.pop(0).name) is None:
            raise ValueError("a name is expected")
        return name

    def table(self) -> Name:
        first = self.identifier()
        return Name(first, self.identifier()) if self.accept(".") else Name(self.schema, first)

    def tables(self) -> list[Name]:
        names = [self.table()]
        while self.accept(",", "TO"):
            names.append(self.table())
        return names

    def clauses(self) -> list[list[_Token]]:
        """The rest, split at the commas outside parentheses."""
        clauses: list[list[_Token]] = [[]]
        depth = 0
        for token in (*self._ahead, *self._tokens):
            depth += (token.keyword == "(") - (token.keyword == ")")
            if token.keyword == "," and not depth:
                clauses.append([])
            else:
                clauses[-1].append(token)
        return clauses


def effect_of(sql: str, schema: str, sql_mode: int) -> Effect:
    """`schema` and `sql_mode` are those of the session that ran it."""
    try:
        return _statement(_Parser(_tokens(sql, sql_mode), schema))
    except ValueError:
        return Effect(Action.UNKNOWN)


def _statement(parser: _Parser) -> Effect:
    if parser.accept("ALTER TABLE"):
        return _alter_table(parser)
    if parser.accept("CREATE TABLE"):
        action = Action.CREATE_IF_MISSING if parser.accept("IF NOT EXISTS") else Action.CHANGE
        return Effect(action, [parser.table()])
    if parser.accept(*_NAME_CHANGED_TABLES):
        parser.accept("IF EXISTS")
        return Effect(Action.CHANGE, parser.tables())
    if parser.accept("TRUNCATE TABLE", "TRUNCATE"):
        return Effect(Action.TRUNCATE, [parser.table()])
    if parser.accept("DROP DATABASE", "DROP SCHEMA"):
        parser.accept("IF EXISTS")
        return Effect(Action.DROP_SCHEMA, [Name(parser.identifier(), "")])
    return Effect(Action.NOTHING if parser.keyword in _HARMLESS else Action.UNKNOWN)


def _alter_table(parser: _Parser) -> Effect:
    names, action = [parser.table()], Action.KEEP
    for clause in filter(None, parser.clauses()):
        if _HARMLESS_CLAUSE.match("".join(f"{each.keyword} " for each in clause)):
            continue
        action, rest = Action.CHANGE, _Parser(iter(clause), parser.schema)
        if rest.accept("EXCHANGE PARTITION"):
            rest.identifier()
            rest.accept("WITH TABLE")
            names.append(rest.table())
        elif not rest.accept("RENAME COLUMN") and rest.accept("RENAME"):
            rest.accept("TO", "AS", "=")
            names.append(rest.table())
    return Effect(action, names)
