"""Turns pg_dump's archives into SQL with pg_restore, which connects to nothing."""

from __future__ import annotations

import re
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import IO, cast

from boreal.errors import BadUsage, CorruptData
from boreal.operations.printable import printable
from data_import.files.compression import CHUNK_BYTES, as_file, chunks_of, decompressed
from data_import.progress import progress

_READERS = (((1, 15), 16), ((1, 16), 18))
"""The newest archive version that each major version's pg_restore reads, as pairs.

See K_VERS_MAX in pg_backup_archiver.h.
"""
_MAGIC_BYTES = 4
"""The size below which a file is too short to be recognized as compressed."""
_DATA_FILE = re.compile(r"(blob_)?\d+\.dat(\.\w+)?")
_END_OF_ROWS = re.compile(rb"(\\\.\n|;\n|\A)\n\n\Z")
"""The ending of a complete data file: after COPY's rows, after INSERT statements, or with no
rows.
"""


def reader_version(path: Path) -> int:
    """Return the major version of a pg_restore that can read this archive file or directory."""
    with decompressed(path / "toc.dat" if path.is_dir() else path) as content:
        head = content.read(7)
    if len(head) < 7 or not head.startswith(b"PGDMP"):
        raise CorruptData("the dump is truncated or damaged: it has no archive header")
    for newest, major in _READERS:
        if (head[5], head[6]) <= newest:
            return major
    raise BadUsage(
        f"the dump has archive version {head[5]}.{head[6]}, which is newer than PostgreSQL "
        f"{_READERS[-1][1]}. Convert it with its own `pg_restore --create --file=dump.sql`"
    )


def check_data_files(directory: Path) -> None:
    """Raise CorruptData if a directory dump has a truncated file, which pg_restore may not
    notice.
    """
    paths = [path for path in directory.iterdir() if _DATA_FILE.fullmatch(path.name)]
    done_bytes = 0
    with progress("checking the dump's files", sum(p.stat().st_size for p in paths)) as advance:
        for path in paths:
            is_compressed, tail = path.suffix != ".dat", b""
            # A large object may itself be a compressed file, so the name has to decide.
            with decompressed(path, max_layers=int(is_compressed)) as content:
                for chunk in chunks_of(content):
                    tail = (tail + chunk)[-8:]
            lacks_end = not path.name.startswith("blob_") and not _END_OF_ROWS.search(tail)
            if lacks_end or (is_compressed and path.stat().st_size < _MAGIC_BYTES):
                raise CorruptData(f"the dump's file {path.name} is truncated")
            advance(done_bytes := done_bytes + path.stat().st_size)


@contextmanager
def as_sql(pg_restore: Path, path: Path, advance: Callable[[int], None]) -> Iterator[IO[bytes]]:
    """Yield an archive's SQL script as a stream.

    Its end raises CorruptData if pg_restore failed.
    """
    source = ["--format=directory", str(path)] if path.is_dir() else ["--format=custom"]
    with (
        tempfile.TemporaryFile() as messages,
        subprocess.Popen(
            [str(pg_restore), "--create", "--file=-", *source],
            env={"LC_ALL": "C"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=messages,
        ) as process,
        ThreadPoolExecutor(1) as thread,
    ):
        feeding = thread.submit(_feed, path, process, advance)

        def script() -> Iterator[bytes]:
            done_bytes = 0
            for chunk in chunks_of(cast("IO[bytes]", process.stdout)):
                if path.is_dir():
                    advance(done_bytes := done_bytes + len(chunk))
                yield chunk
            feeding.result()
            if status := process.wait():
                messages.seek(0)
                cause = messages.read(2000).decode(errors="replace").strip() or f"status {status}"
                raise CorruptData(f"the dump is truncated or damaged: {printable(cause)}")

        try:
            yield as_file(script())
        finally:
            process.kill()


def _feed(path: Path, process: subprocess.Popen[bytes], advance: Callable[[int], None]) -> None:
    with suppress(BrokenPipeError), cast("IO[bytes]", process.stdin) as pipe:
        if path.is_dir():
            return
        with decompressed(path, advance) as content:
            try:
                while chunk := content.read(CHUNK_BYTES):
                    pipe.write(chunk)
            except BrokenPipeError:
                if process.wait() == 0:  # it needs no more, but a checksum may follow
                    for _chunk in chunks_of(content):
                        pass
