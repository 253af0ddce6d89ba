"""A database server's log file under the log key, which can be read from any offset.

Layout: `_HEADER`, which has the format's number, and then a message for each `_TEXT_BYTES` of text,
bound to its place. Only the last one may be shorter, and an append rewrites it. So the sizes and
offsets of the text follow from those of the file. A reader must hold a shared `flock`.

Text that cannot be decrypted reads as `UNREADABLE`, padded to the same length. The functions raise
OSError, and never follow a symbolic link: the directory belongs to the server's account.
"""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from boreal.security.log_key import OVERHEAD_BYTES, UNREADABLE, LogKey
from boreal.system.files import remove_with_drafts, write_atomic

_HEADER: Final = b"boreal-encrypted-log-1\n"
_TEXT_BYTES: Final = 4096
_BLOCK_BYTES: Final = _TEXT_BYTES + OVERHEAD_BYTES


def text_bytes(file_bytes: int) -> int:
    """The size of the text in a file of that size."""
    blocks, rest = divmod(max(0, file_bytes - len(_HEADER)), _BLOCK_BYTES)
    return blocks * _TEXT_BYTES + max(0, rest - OVERHEAD_BYTES)


def read(descriptor: int, most_bytes: int, offset: int, key: LogKey) -> bytes:
    """Read up to `most_bytes` of the text from `offset` on."""
    first, skipped = divmod(offset, _TEXT_BYTES)
    count = -(-(skipped + most_bytes) // _TEXT_BYTES)
    stored = os.pread(descriptor, count * _BLOCK_BYTES, _place(first))
    blocks = (stored[at : at + _BLOCK_BYTES] for at in range(0, len(stored), _BLOCK_BYTES))
    text = b"".join(_decrypted(block, number, key) for number, block in enumerate(blocks, first))
    return text[skipped : skipped + most_bytes]


def read_all(path: Path, key: LogKey | None) -> bytes:
    """The whole text of a log file, whether it is encrypted or not."""
    with open(path, "rb", opener=_not_following) as file:
        fcntl.flock(file, fcntl.LOCK_SH)
        if key and file.peek().startswith(_HEADER):
            return read(file.fileno(), os.fstat(file.fileno()).st_size, 0, key)
        return file.read()


def append(path: Path, text: bytes, key: LogKey) -> None:
    """Append text to the file, which is created if it is missing.

    A full disk or a power failure can tear the last block, and so lose the text that it had.
    """
    with open(path, "r+b", opener=_creating) as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        descriptor = file.fileno()
        size_bytes = os.fstat(descriptor).st_size
        number = text_bytes(size_bytes) // _TEXT_BYTES
        last = read(descriptor, _TEXT_BYTES, number * _TEXT_BYTES, key)
        if size_bytes < len(_HEADER):
            file.write(_HEADER)
        file.seek(_place(number))
        file.write(b"".join(_encrypted(last + text, number, key)))


def encrypt_files(directory: Path, key: LogKey) -> None:
    """Encrypt the plain log files of a server that does not run. They keep their times."""
    for path in _files(directory, encrypted=False):
        with open(path, "rb", opener=_not_following) as file:
            status, text = os.fstat(file.fileno()), file.read()
        write_atomic(path, b"".join((_HEADER, *_encrypted(text, 0, key))))
        os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns), follow_symlinks=False)


def delete_encrypted_files(directory: Path) -> None:
    """Delete a server's encrypted log files, so that it can write plain ones in their place."""
    for path in _files(directory, encrypted=True):
        remove_with_drafts(path)


def _files(directory: Path, *, encrypted: bool) -> Iterator[Path]:
    for path in sorted(directory.glob("[!.]*.log*")):
        if path.is_file(follow_symlinks=False):
            with open(path, "rb", opener=_not_following) as file:
                has_header = file.read(len(_HEADER)) == _HEADER
            if has_header == encrypted:
                yield path


def _encrypted(text: bytes, first: int, key: LogKey) -> Iterator[bytes]:
    for number, at in enumerate(range(0, len(text), _TEXT_BYTES), first):
        yield key.encrypt(text[at : at + _TEXT_BYTES], _aad(number))


def _decrypted(block: bytes, number: int, key: LogKey) -> bytes:
    size_bytes = len(block) - OVERHEAD_BYTES
    if size_bytes <= 0:
        return b""
    text = key.decrypt(block, _aad(number))
    return text or UNREADABLE.encode().ljust(size_bytes)[: size_bytes - 1] + b"\n"


def _place(number: int) -> int:
    return len(_HEADER) + number * _BLOCK_BYTES


def _aad(number: int) -> bytes:
    return b"server log %d" % number


def _not_following(path: str, flags: int) -> int:
    return os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600)


def _creating(path: str, flags: int) -> int:
    return _not_following(path, flags | os.O_CREAT)
