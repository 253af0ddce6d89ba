"""Turns the files that users bring into text: keys, passwords, certificates, experiments, queries.

They are UTF-8, or what Windows writes: UTF-8 with a byte order mark, and UTF-16. No code page is
guessed. No message quotes the content, which may be a secret.
"""

from __future__ import annotations

import json
from pathlib import Path

from boreal.errors import BadUsage

_MAX_BYTES = 1 << 20


def encoding_of(content: bytes) -> str:
    """Name the Unicode encoding that the first bytes of a file show, such as `utf-8-sig`."""
    return json.detect_encoding(content)


def decode(content: bytes, source: object, *, strict: bool = True) -> str:
    """Return a file's text without a byte order mark. Raises BadUsage, with `source` and the line.

    A format that is all ASCII, such as PEM, has better messages of its own. Without `strict`, what
    is not text therefore becomes U+FFFD.
    """
    encoding = encoding_of(content)
    try:
        text = content.decode(encoding, "strict" if strict else "replace").lstrip("\ufeff")
    except UnicodeDecodeError as error:
        raise _not_text(source, error.object[: error.start].decode(encoding, "replace")) from None
    if strict and "\0" in text:
        raise _not_text(source, text.partition("\0")[0])
    return text


def read(path: Path, max_bytes: int = _MAX_BYTES, *, strict: bool = True) -> str:
    """Read and `decode` a file. Raises OSError, and BadUsage also if it is too large."""
    with path.open("rb") as file:
        content = file.read(max_bytes + 1)
    if len(content) > max_bytes:
        raise BadUsage(f"{path} is larger than {max_bytes} bytes, which is the limit")
    return decode(content, path, strict=strict)


def read_password(path: Path) -> str:
    """Read a password, without the white space around it. Raises BadUsage."""
    try:
        password = read(path).strip()
    except OSError as error:
        raise BadUsage(f"cannot read the password file {path}: {error.strerror}") from error
    if not password:
        raise BadUsage(f"the password file {path} is empty; write the password into it")
    return password


def _not_text(source: object, before: str) -> BadUsage:
    line = before.count("\n") + 1
    return BadUsage(f"{source}, line {line}: this is not UTF-8 text; save it as UTF-8")
