"""Undoes what Windows and editors do to a dump's text: a byte order mark, and CRLF."""

from __future__ import annotations

import codecs
import io
from collections.abc import Iterator
from dataclasses import dataclass
from typing import IO

from boreal.errors import BadUsage
from boreal_cli.imports.files.compression import CHUNK_BYTES, as_file, chunks_of

_CODE_PAGES = ("cp437", "cp850", "cp852", "cp866", "cp1252")


@dataclass(frozen=True, slots=True, kw_only=True)
class Text:
    """A dump with LF line ends and no byte order mark."""

    content: io.BufferedReader
    had_crlf: bool


def normalized(stream: IO[bytes]) -> Text:
    """The first line decides: in a file with LF, a CR belongs to a value and is kept."""
    first = stream.readline(CHUNK_BYTES)
    had_crlf = first.endswith(b"\r\n")
    if first.endswith(b"\r\r\n"):
        raise BadUsage("the dump's line ends were converted twice (CR CR LF). Dump again")

    def original() -> Iterator[bytes]:
        yield first.removeprefix(codecs.BOM_UTF8)
        yield from chunks_of(stream)

    chunks = _as_utf8(original()) if first.startswith(codecs.BOM_UTF8) else original()
    return Text(content=as_file(_with_lf(chunks) if had_crlf else chunks), had_crlf=had_crlf)


def _with_lf(chunks: Iterator[bytes]) -> Iterator[bytes]:
    held = b""
    for chunk in chunks:
        text = held + chunk
        held = b"\r" if text.endswith(b"\r") else b""
        yield text[: len(text) - len(held)].replace(b"\r\n", b"\n")
    yield held


def _as_utf8(chunks: Iterator[bytes]) -> Iterator[bytes]:
    """A program that adds the mark has decoded the dump first, perhaps with the wrong encoding."""
    decoder = codecs.getincrementaldecoder("utf-8")("replace")
    for chunk in chunks:
        text = decoder.decode(chunk)
        lines = () if text.isascii() else text.split("\n")
        if any(_is_garbled(line) for line in lines if not line.isascii()):
            raise BadUsage(
                "the dump has a byte order mark, and characters that were decoded with the wrong "
                "code page, as by Windows PowerShell. Dump again with `pg_dump --file` or "
                "`mysqldump --result-file`; if the characters are right, remove the mark"
            )
        yield chunk


def _is_garbled(line: str) -> bool:
    """Text in a code page is rarely valid UTF-8, unless it was UTF-8 to begin with."""
    if "\N{REPLACEMENT CHARACTER}" in line:
        return True
    for code_page in _CODE_PAGES:
        try:
            line.encode(code_page).decode()
        except UnicodeError:
            continue
        return True
    return False
