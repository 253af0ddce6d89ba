"""Reads the text files that people write for experiments, as editors on any system save them."""

from __future__ import annotations

import codecs
from pathlib import Path

from boreal.errors import BadUsage


def read_text(path: Path, max_bytes: int) -> str:
    """The content, without a byte order mark: UTF-8, or UTF-16 if the mark says so.

    BadUsage, with the line, if it is neither; OSError.
    """
    with path.open("rb") as file:
        content = file.read(max_bytes + 1)
    if len(content) > max_bytes:
        raise BadUsage(f"{path} is too large; {max_bytes} bytes are the limit")
    is_utf16 = content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    encoding = "utf-16" if is_utf16 else "utf-8"
    try:
        text = content.decode(encoding)
    except UnicodeDecodeError as error:
        before = content[: error.start].decode(encoding)
    else:
        before, nul, _ = text.partition("\0")
        if not nul:
            return text.lstrip("\ufeff")
    line = before.count("\n") + 1
    raise BadUsage(f"{path}, line {line}: this is no text in UTF-8; save the file as UTF-8")
