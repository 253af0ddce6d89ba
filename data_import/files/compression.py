"""Streaming decompression, chosen by a file's first bytes."""

from __future__ import annotations

import bz2
import gzip
import io
import lzma
import re
import zipfile
import zlib
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO, Any, cast

from boreal.errors import BadUsage, CorruptData
from data_import.progress import progress

CHUNK_BYTES = 256 * 1024
_MAX_LAYERS = 3
"""The most nested layers of compression. A download may wrap a compressed dump in a zip file."""
_ZSTD_WINDOW_LOG = 31
"""The largest zstd window, as `zstd --long=31` needs. The memory is taken only for such a file."""
_DAMAGE = (OSError, EOFError, RuntimeError, zlib.error, lzma.LZMAError, zipfile.BadZipFile)
"""The exceptions that decompressors raise for damaged data: lz4's is RuntimeError, bz2's
OSError.
"""


class _Chunks(io.RawIOBase):
    """An iterator of byte strings as a file."""

    def __init__(self, chunks: Iterator[bytes]) -> None:
        self._chunks, self._rest = chunks, memoryview(b"")

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int:
        while not self._rest:
            if (chunk := next(self._chunks, None)) is None:
                return 0
            self._rest = memoryview(chunk)
        size = min(len(buffer), len(self._rest))
        buffer[:size], self._rest = self._rest[:size], self._rest[size:]
        return size


def as_file(chunks: Iterator[bytes]) -> io.BufferedReader:
    """A buffered file that reads from `chunks`."""
    return io.BufferedReader(_Chunks(chunks), CHUNK_BYTES)


def chunks_of(stream: IO[bytes]) -> Iterator[bytes]:
    """Iterate over the rest of a stream in chunks."""
    return iter(lambda: stream.read(CHUNK_BYTES), b"")


@contextmanager
def decompressed(
    path: Path,
    advance: Callable[[int], None] = lambda _done_bytes: None,
    *,
    max_layers: int = _MAX_LAYERS,
) -> Iterator[io.BufferedReader]:
    """Open a file's content. Reads raise CorruptData if it is truncated or fails its checksum.

    The checksum is at the end, so only a caller that reads everything has verified anything.
    `advance` gets the progress in reading the file.
    """
    with ExitStack() as stack:
        try:
            stream = stack.enter_context(path.open("rb", buffering=CHUNK_BYTES))
        except OSError as error:
            raise BadUsage(f"cannot read {path}: {error.strerror}") from None
        content = cast("io.BufferedReader", stream)
        for _layer in range(max_layers):
            if (name := _format_of(content.peek(16))) is None:
                break
            chunks = _checked(path, name, content, stack)
            content = stack.enter_context(as_file(chunks))

        def counted() -> Iterator[bytes]:
            for chunk in chunks_of(content):
                advance(stream.tell())
                yield chunk

        yield stack.enter_context(as_file(counted()))


@contextmanager
def with_progress(what: str, path: Path) -> Iterator[io.BufferedReader]:
    """Open a file's decompressed content, and show a progress bar while it is read."""
    with progress(what, path.stat().st_size) as advance, decompressed(path, advance) as content:
        yield content


def _format_of(head: bytes) -> str | None:
    return next((name for name, (magic, _) in _FORMATS.items() if re.match(magic, head)), None)


def _checked(path: Path, name: str, packed: IO[bytes], stack: ExitStack) -> Iterator[bytes]:
    try:
        yield from chunks_of(stack.enter_context(_FORMATS[name][1](packed)))
    except _DAMAGE as error:
        raise CorruptData(
            f"{path} is truncated or damaged ({name}: {error}). Copy or download it again"
        ) from None


def _zstd(packed: IO[bytes]) -> IO[bytes]:
    from compression import zstd

    def chunks() -> Iterator[bytes]:
        options = {int(zstd.DecompressionParameter.window_log_max): _ZSTD_WINDOW_LOG}
        try:
            with zstd.ZstdFile(packed, options=options) as content:
                yield from chunks_of(cast("IO[bytes]", content))
        except zstd.ZstdError as error:
            raise OSError(str(error)) from None

    return as_file(chunks())


def _lz4(packed: IO[bytes]) -> IO[bytes]:
    import lz4.frame

    return cast("IO[bytes]", lz4.frame.LZ4FrameFile(packed))


def _zip(packed: IO[bytes]) -> IO[bytes]:
    if not packed.seekable():
        raise BadUsage("the file is a zip archive inside another compressed file. Unpack it first")
    archive = zipfile.ZipFile(packed)
    # macOS adds a file of attributes for each file.
    members = [
        each
        for each in archive.infolist()
        if not each.is_dir() and not each.filename.startswith("__MACOSX/")
    ]
    if len(members) != 1:
        raise BadUsage(
            f"the file is a zip archive of {len(members)} files. Unpack it, and name the dump or "
            "its directory"
        )
    if members[0].flag_bits & 1:
        raise BadUsage("the file is an encrypted zip archive. Unpack it first")
    try:
        return archive.open(members[0])
    except NotImplementedError:  # Deflate64, which Windows uses for large files
        raise BadUsage("the zip archive uses an unsupported method. Unpack it first") from None


_FORMATS: dict[str, tuple[bytes, Callable[[IO[bytes]], Any]]] = {
    "gzip": (rb"\x1f\x8b", gzip.open),
    "bzip2": (rb"BZh[1-9]", bz2.open),
    "xz": (rb"\xfd7zXZ\0", lzma.open),
    "zstd": (rb"\x28\xb5\x2f\xfd|[\x50-\x5f]\x2a\x4d\x18", _zstd),  # pzstd opens with a skip frame
    "lz4": (rb"\x04\x22\x4d\x18", _lz4),
    "zip": (rb"PK\x03\x04|PK\x05\x06", _zip),
}
