"""A lexer that splits a psql script into statements, COPY data, comments and psql commands.

Boreal sends the statements itself because psql would also run the commands in a dump (`\\!`,
`\\copy`) and substitute variables. The rules are those of PostgreSQL's fe_utils/psqlscan.l. The
lexer works on bytes, so the dump's encoding reaches the server unchanged.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import IO

from boreal.errors import CorruptData
from data_import.truncation import looks_complete, missing_end

_CHUNK_BYTES = 256 * 1024
_MAX_STATEMENT_BYTES = 1024**3
"""The size limit of a statement, which is the server's limit for a message."""
_TOKEN = re.compile(
    rb"""(?P<comment>--[^\n]*) | (?P<nested>/\*)
    | (?P<quote>[eE]?' | " | \$(?:[A-Za-z_\x80-\xff][\w\x80-\xff]*)?\$)
    | (?P<word>[A-Za-z_\x80-\xff][\w$\x80-\xff]*) | [();\\]""",
    re.VERBOSE,
)
_COMMENT_MARK = re.compile(rb"/\*|\*/")
_ESCAPE_OR_QUOTE = re.compile(rb"\\.|''|'", re.DOTALL)
_COPY = re.compile(rb'(?i)COPY\b(?:[^"\']|"[^"]*+")*?\bFROM\s+stdin\b')
_STRINGS = re.compile(rb"(?i)SET\s+standard_conforming_strings\s*(?:=|TO)\s*'?(on|off)'?\s*;")
_ENCODING = re.compile(rb"\\encoding\s+'?([\w-]+)'?;?")
_QUIT = re.compile(rb"\\q(uit)?;?\s*")
_END_OF_DATA = (b"\\.\n", b"\\.\r\n", b"\\.")


@dataclass(frozen=True, slots=True, kw_only=True)
class Statement:
    """An SQL statement with its semicolon."""

    text: bytes
    line: int
    data: Iterator[bytes] | None = None
    """The rows of a COPY FROM stdin, in chunks. Valid until the next item is requested."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Comment:
    """A line comment between statements."""

    text: bytes
    line: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Command:
    """A psql command, from its backslash to the end of the line."""

    text: bytes
    line: int


Item = Statement | Comment | Command


def items(stream: IO[bytes]) -> Iterator[Item]:
    """Yield a script's statements, comments and commands.

    Raises CorruptData if it ends inside one.
    """
    return _Lexer(stream).items()


class _Lexer:
    """Splits a psql script into items, keeping only the current statement's lines in memory."""

    def __init__(self, stream: IO[bytes]) -> None:
        self._stream = stream
        self._line, self._position, self._number = b"", 0, 0
        self._earlier = bytearray()
        self._backslash_escapes = False
        self._first = 0

    def items(self) -> Iterator[Item]:
        while True:
            self._line, self._position = self._line[self._position :].lstrip(), 0
            self._first = self._number
            if not self._line:
                if not self._read_line():
                    return
            elif _QUIT.fullmatch(self._line):
                return
            elif found := _ENCODING.match(self._line):
                self._line = b"SET client_encoding = '%b';" % found[1]
            elif self._line.startswith(b"\\") and _COPY.match(self._line, 1):
                self._line = self._line[1:].rstrip(b"; \t\r\n") + b";"
            elif self._line.startswith((b"--", b"\\")):
                kind = Comment if self._line.startswith(b"--") else Command
                yield kind(text=self._line.rstrip(), line=self._number)
                self._line = b""
            elif self._line.startswith(b"/*"):
                self._position = 2
                self._skip_comment()
                self._earlier.clear()
            else:
                statement = self._statement()
                yield statement
                for _unread in statement.data or ():
                    pass

    def _read_line(self) -> bool:
        self._line = self._stream.readline(_MAX_STATEMENT_BYTES + 1 - len(self._earlier))
        self._position = 0
        self._number += 1
        if len(self._earlier) + len(self._line) > _MAX_STATEMENT_BYTES:
            raise CorruptData(f"the statement at line {self._number} is longer than 1 GB")
        if b"\0" in self._line:  # libpq would silently drop what follows it
            raise CorruptData(f"the dump is damaged: line {self._number} has a zero byte")
        return bool(self._line)

    def _find(self, pattern: re.Pattern[bytes], *, may_end: bool = False) -> re.Match[bytes]:
        """Advance the lexer past the next match of `pattern`, on this line or a later one, and
        return the match.
        """
        while not (found := pattern.search(self._line, self._position)):
            self._earlier += self._line
            if not self._read_line():
                if not (may_end and looks_complete(bytes(self._earlier))):
                    raise CorruptData(missing_end(self._first, ";"))
                self._line = b";"
        self._position = found.end()
        return found

    def _statement(self) -> Statement:
        self._skip_to_semicolon()
        text = bytes(self._earlier) + self._line[: self._position]
        self._earlier.clear()
        if setting := _STRINGS.fullmatch(text):
            self._backslash_escapes = setting[1].lower() == b"off"
        return Statement(
            text=text, line=self._first, data=self._rows() if _COPY.match(text) else None
        )

    def _skip_to_semicolon(self) -> None:
        """Advance to the statement's end.

        Semicolons in parentheses or BEGIN ATOMIC blocks do not count.
        """
        parentheses = blocks = 0
        previous = b""
        while True:
            token = self._find(_TOKEN, may_end=parentheses <= 0 and not blocks)
            text = token[0].lower()
            if token.lastgroup == "quote":
                self._skip_quoted(token[0])
            elif token.lastgroup == "nested":
                self._skip_comment()
            elif text == b"\\":
                raise CorruptData(
                    f"line {self._number} has a psql command inside a statement, such as \\gexec, "
                    "which an import does not run. Replace it with SQL"
                )
            elif text in {b"(", b")"}:
                parentheses += 1 if text == b"(" else -1
            elif parentheses > 0:
                continue
            elif (previous, text) == (b"begin", b"atomic") or (blocks and text == b"case"):
                blocks += 1
            elif blocks and text == b"end":
                blocks -= 1
            elif text == b";" and not blocks:
                return
            previous = text

    def _skip_quoted(self, opening: bytes) -> None:
        if opening in {b"e'", b"E'"} or (opening == b"'" and self._backslash_escapes):
            while self._find(_ESCAPE_OR_QUOTE)[0] != b"'":
                pass
        else:  # a doubled quote reads as two adjacent strings
            self._find(re.compile(re.escape(opening)))

    def _skip_comment(self) -> None:
        depth = 1
        while depth:
            depth += 1 if self._find(_COMMENT_MARK)[0] == b"/*" else -1

    def _rows(self) -> Iterator[bytes]:
        read, chunk, at_start = self._stream.readline, bytearray(), True
        while piece := read(_CHUNK_BYTES):
            self._number += at_start
            if at_start and piece in _END_OF_DATA:
                yield bytes(chunk)
                return
            if at_start and piece[0] == 0x5C and piece.rstrip() == b"\\.":
                raise CorruptData(
                    f"line {self._number} has white space after `\\.`, and the rows before it may "
                    "have got some too. Remove it"
                )
            at_start = piece[-1] == 0x0A
            chunk += piece
            if len(chunk) >= _CHUNK_BYTES:
                yield bytes(chunk)
                chunk.clear()
        raise CorruptData(missing_end(self._first, "\\."))
