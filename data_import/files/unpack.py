"""Private copies of directories and tar files. Only files and directories are ever created."""

from __future__ import annotations

import os
import shutil
import tarfile
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path, PurePosixPath

from boreal.errors import BadUsage, CorruptData, Failed
from data_import.files.compression import CHUNK_BYTES, chunks_of, with_progress
from data_import.progress import progress

_TABLESPACES = "pg_tblspc"


def tablespaces_refused(names: list[str]) -> BadUsage:
    """The error for a base backup with tablespaces."""
    return BadUsage(
        f"the base backup has tablespaces ({', '.join(names)}), which cannot be imported from a "
        "base backup. Import a pg_dump, or the running server"
    )


def extract(path: Path, into: Path) -> None:
    """Unpack a tar file, compressed or not. Raises CorruptData if it is truncated or damaged."""
    with _writing(into), with_progress(f"unpacking {path.name}", path) as content:
        try:
            with tarfile.open(fileobj=content, mode="r|", bufsize=tarfile.BLOCKSIZE * 128) as tar:
                while member := tar.next():
                    _extract_member(tar, member, into)
                    tar.members.clear()  # type: ignore[attr-defined]  # it would keep them all
                # tarfile takes a missing or damaged header for the end. The real end is zeros.
                rest = tar.fileobj.read(tarfile.BLOCKSIZE)
                whole = len(rest) == tarfile.BLOCKSIZE and not any(rest)
        except tarfile.TarError as error:
            raise CorruptData(f"{path} is truncated or damaged (tar: {error})") from None
        if not whole or any(chunk.strip(b"\0") for chunk in chunks_of(content)):
            raise CorruptData(f"{path} is truncated or damaged (tar: no end-of-archive marker)")


def _extract_member(tar: tarfile.TarFile, member: tarfile.TarInfo, into: Path) -> None:
    name = PurePosixPath(member.name)
    if name.is_absolute() or ".." in name.parts:
        raise BadUsage(f"the tar file has a member outside its directory: {member.name!r}")
    if name.name.startswith("._"):  # the attributes that macOS's tar adds
        return
    if member.isdir():
        (into / name).mkdir(parents=True, exist_ok=True)
    elif member.isfile() and (content := tar.extractfile(member)):
        (into / name).parent.mkdir(parents=True, exist_ok=True)
        with (into / name).open("wb") as file:
            shutil.copyfileobj(content, file, CHUNK_BYTES)
    elif name.parent.name == _TABLESPACES:
        raise tablespaces_refused([repr(member.linkname)])
    else:
        raise BadUsage(f"the tar file has a link or a special file: {member.name!r}")


def copy_directory(path: Path, into: Path) -> None:
    """Copy a data directory. Only pg_wal may be a link, as `pg_basebackup --waldir` makes it."""
    with _writing(into):
        entries = list(_entries(path, path))
        done_bytes = 0
        with progress(f"copying {path.name}", sum(size or 0 for _, size in entries)) as advance:
            for name, size_bytes in entries:
                if size_bytes is None:
                    (into / name).mkdir()
                else:
                    shutil.copyfile(path / name, into / name)
                    advance(done_bytes := done_bytes + size_bytes)


def _entries(root: Path, directory: Path) -> Iterator[tuple[str, int | None]]:
    """Yield relative paths with their sizes, None for a directory, parents first."""
    for path in sorted(directory.iterdir()):
        name = os.path.relpath(path, root)
        if path.is_symlink() and directory.name == _TABLESPACES:
            raise tablespaces_refused([repr(str(path.readlink()))])
        if (path.is_symlink() and name != "pg_wal") or not (path.is_dir() or path.is_file()):
            raise BadUsage(f"the base backup has a link or a special file: {name!r}")
        if path.is_dir():
            yield name, None
            yield from _entries(root, path)
        else:
            yield name, path.stat().st_size


@contextmanager
def _writing(into: Path) -> Iterator[None]:
    try:
        into.mkdir(parents=True, exist_ok=True)
        yield
    except OSError as error:
        raise Failed(
            f"cannot make a temporary copy: {error}. It needs read access to the files, and room "
            "for their uncompressed size in $TMPDIR"
        ) from None
