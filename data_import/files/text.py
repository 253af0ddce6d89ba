"""Removes the byte order mark and the CRLF line ends that Windows leaves in a dump."""

from __future__ import annotations

import codecs
import itertools
from collections.abc import Iterator
from typing import IO

from boreal.errors import BadUsage
from data_import.files.compression import CHUNK_BYTES, as_file, chunks_of


class Text:
    """A dump's byte stream, without a byte order mark, and with LF line ends unless `keep_crlf`."""

    def __init__(self, stream: IO[bytes], *, keep_crlf: bool = False) -> None:
        """Wrap a stream.

        CRLF is converted only if the first line has it; otherwise a CR is data.
        """
        first = stream.readline(CHUNK_BYTES)
        if first.endswith(b"\r\r\n"):
            raise BadUsage("the dump's line ends were converted twice (CR CR LF). Dump again")
        self.converts_crlf = first.endswith(b"\r\n") and not keep_crlf
        chunks = itertools.chain([first.removeprefix(codecs.BOM_UTF8)], chunks_of(stream))
        self.content = as_file(_with_lf(chunks) if self.converts_crlf else chunks)


def _with_lf(chunks: Iterator[bytes]) -> Iterator[bytes]:
    held = b""
    for chunk in chunks:
        text = held + chunk
        held = b"\r" if text.endswith(b"\r") else b""
        yield text[: len(text) - len(held)].replace(b"\r\n", b"\n")
    yield held
