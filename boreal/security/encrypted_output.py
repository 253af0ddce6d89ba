"""Encrypts a process's standard error under the log key, and decrypts the log that receives it.

Each write becomes one line: `MARK`, which has the format's number, and a message in base64. Lines
in plain text may lie between them, such as those from before the fleet had a log key, or a C
library's last words. So the log is rotated and followed like any other.
"""

from __future__ import annotations

import binascii
import io
import re
import sys
from base64 import b64decode, b64encode
from pathlib import Path
from typing import Final, TextIO

from boreal.errors import BadUsage
from boreal.security.log_key import UNREADABLE, LogKey
from boreal.system.files import write_atomic

MARK: Final = b"boreal-encrypted-1:"
# Not anchored: a full disk can cut the line before it.
_LINE: Final = re.compile(re.escape(MARK) + rb"([A-Za-z0-9+/=]+)\n")
_AAD: Final = b"output"


def encrypt_stderr() -> None:
    """Encrypt all that Python writes to standard error, from when the local fleet has a log key.

    Every process that sees users' statements or rows, or errors that quote them, calls this first.
    """
    if key := LogKey.of_process():
        sys.stderr = _EncryptingStream(sys.stderr, key)


class _EncryptingStream(io.TextIOBase):
    """A text stream that writes to another: encrypted lines if the key exists, else as it is."""

    def __init__(self, stream: TextIO, key: LogKey) -> None:
        self._stream = stream
        self._key = key

    def write(self, text: str) -> int:
        if not (text and self._key.exists()):
            return self._stream.write(text)
        try:
            line = _encrypted(text.encode(errors="backslashreplace"), self._key).decode()
        except BadUsage as error:  # the text is lost, and the process goes on
            line = f"{error.message}\n"
        self._stream.write(line)
        return len(text)

    def flush(self) -> None:
        self._stream.flush()

    def fileno(self) -> int:
        return self._stream.fileno()


def decrypt_lines(lines: bytes, key: LogKey) -> bytes:
    """Return whole lines of a log as the process wrote them, or `UNREADABLE` in their place."""

    def decrypted(line: re.Match[bytes]) -> bytes:
        try:
            text = key.decrypt(b64decode(line[1]), _AAD)
        except binascii.Error:
            text = None
        return text or f"{UNREADABLE}\n".encode()

    return _LINE.sub(decrypted, lines) if MARK in lines and key.exists() else lines


def encrypt_log(path: Path, key: LogKey) -> None:
    """Encrypt the plain lines of a log that no process writes to. Raises OSError."""
    lines = path.read_bytes().splitlines(keepends=True)
    write_atomic(path, b"".join(x if _LINE.fullmatch(x) else _encrypted(x, key) for x in lines))


def _encrypted(text: bytes, key: LogKey) -> bytes:
    return MARK + b64encode(key.encrypt(text, _AAD)) + b"\n"
