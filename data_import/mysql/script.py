"""Splits a stream of MySQL's SQL into statements, as the `mysql` client does. Pure.

Of that client's commands DELIMITER, USE, `\\g` and `\\G` are followed, and SOURCE is refused. Any
other reaches the server, as a syntax error.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator
from dataclasses import dataclass
from functools import lru_cache

from boreal.errors import BadUsage
from boreal.mysql_inspection.syntax import MAX_STATEMENT_BYTES
from data_import.truncation import looks_complete, missing_end

_COMMENT = rb"/\*(?!!).*?\*/|(?:--(?=\s)|\#)[^\n]*+\n"
"""A pattern for a comment. `/*!` begins code for certain versions, and is no comment."""
_GAP = re.compile(rb"(?:\s++|%s|--[^\n]*+\n|/\*!999999\\-[^\n*]*\*/)*" % _COMMENT, re.DOTALL)
"""A pattern for the spaces and comments between statements, where `--` needs no space after it.

Its last alternative is a command for MariaDB's client.
"""
_DELIMITER = re.compile(rb"""(?i)delimiter[ \t]+(['"`]?)(\S{1,16})\1[^\n]*\n""")
_USE_LINE = re.compile(rb"(?i)use[ \t]+(?:`[^`\n]+`|[\w\x80-\xff-]+)(?=[ \t\r]*\n)")
_SOURCE = re.compile(rb"(?i)(?:source|\\\.)[ \t]")


@dataclass(frozen=True, slots=True, kw_only=True)
class Statement:
    """One statement, without its delimiter."""

    text: bytes
    """The statement's SQL. It is empty only in a last item, which has the comments at the end."""
    line: int
    comments: bytes
    """The comments between the previous statement and this one."""


class Script:
    """An iterable of a stream's statements. It raises BadUsage if the stream ends within one."""

    def __init__(self, chunks: Iterable[bytes]) -> None:
        self.backslash_escapes = True
        """Whether backslashes escape. The caller updates it when the session's mode changes."""
        self._chunks = iter(chunks)
        self._text = b""
        """The buffered text. It has only whole lines, so that no lookahead stops short."""
        self._partial_line = b""
        self._at = 0
        self._line = 1
        self._ends_with_newline = False

    def __iter__(self) -> Iterator[Statement]:
        delimiter, comments = b";", b""
        while True:
            start = _end_of(_GAP, self._text, self._at)
            if command := _DELIMITER.match(self._text, start):
                delimiter = command[2]
                comments += self._take(start) + b"\n"
                self._take(command.end())
            elif ends := self._end_of_statement(start, delimiter):
                comments += self._take(start)
                line, text = self._line, self._take(ends[0])
                self._take(ends[1])
                if text:
                    yield Statement(text=text, line=line, comments=comments)
                    comments = b""
            elif not self._read_more():
                break
        comments += self._take(_end_of(_GAP, self._text, self._at))
        if rest := self._text[self._at :]:
            is_closed = _end_of(_body(delimiter, self.backslash_escapes), rest, 0) == len(rest)
            if not (is_closed and self._ends_with_newline and looks_complete(rest)):
                raise BadUsage(missing_end(self._line, delimiter.decode(errors="replace")))
            yield Statement(text=rest.rstrip(), line=self._line, comments=comments)
            comments = b""
        yield Statement(text=b"", line=self._line, comments=comments)

    def _end_of_statement(self, start: int, delimiter: bytes) -> tuple[int, int] | None:
        """The end offsets of a statement and of its delimiter; None if more text is needed."""
        if _SOURCE.match(self._text, start):
            self._take(start)
            raise BadUsage(
                f"line {self._line} has the client's command SOURCE, and an import reads no other "
                "files. Join them into one, or run the script with `boreal mysql`"
            )
        if found := _USE_LINE.match(self._text, start):
            return found.end(), found.end()
        end = _end_of(_body(delimiter, self.backslash_escapes), self._text, start)
        for mark in (delimiter, b"\\g", b"\\G"):
            if self._text.startswith(mark, end):
                return end, end + len(mark)
        return None

    def _take(self, end: int) -> bytes:
        taken, self._at = self._text[self._at : end], end
        self._line += taken.count(b"\n")
        return taken

    def _read_more(self) -> bool:
        """Read more of the stream into the buffer; False at its end.

        The unread text at least doubles, so that scanning a long statement takes linear time.
        """
        unread = self._text[self._at :]
        parts, size_bytes = [unread, self._partial_line], len(unread) + len(self._partial_line)
        for chunk in self._chunks:
            parts.append(chunk)
            self._ends_with_newline = chunk.endswith(b"\n") if chunk else self._ends_with_newline
            size_bytes += len(chunk)
            if size_bytes > 2 * len(unread) and b"\n" in chunk:
                break
            if size_bytes > MAX_STATEMENT_BYTES:
                raise BadUsage(f"the statement at line {self._line} of the dump is over 1 GiB long")
        else:
            if size_bytes == len(unread):
                return False
            parts.append(b"\n")
        lines, newline, self._partial_line = b"".join(parts).rpartition(b"\n")
        self._text, self._at = lines + newline, 0
        return True


def _end_of(pattern: re.Pattern[bytes], text: bytes, start: int) -> int:
    found = pattern.match(text, start)
    return found.end() if found else start


@lru_cache(maxsize=8)
def _body(delimiter: bytes, backslash_escapes: bool) -> re.Pattern[bytes]:
    """A pattern that matches up to the delimiter, or up to an unclosed string or comment."""
    string = rb"Q[^Q\\]*+(?:\\.[^Q\\]*+)*Q" if backslash_escapes else rb"Q[^Q]*+Q"
    alternatives = (
        rb"""[^'"`/\\\#\-%s]++""" % re.escape(delimiter[:1]),
        string.replace(b"Q", b"'"),
        string.replace(b"Q", b'"'),
        rb"`[^`]*+`",
        rb"(?!%s|\\[gG])(?:%s|(?!/\*(?!!))[^'\"`])" % (re.escape(delimiter), _COMMENT),
    )
    return re.compile(rb"(?:%s)*" % b"|".join(alternatives), re.DOTALL)
