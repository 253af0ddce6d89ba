"""An archive in a directory.

obstore's LocalStore neither syncs a file nor restricts its permissions, and a backup needs both.
"""

from __future__ import annotations

import asyncio
import errno
import os
import secrets
import shlex
import shutil
from collections.abc import AsyncIterator, Callable, Iterator, Sequence
from contextlib import suppress
from itertools import islice
from pathlib import Path
from typing import Final

from boreal.archive.layout import BACKUPS, VOLUMES
from boreal.archive.store.backend import StoredObject, check_size
from boreal.errors import ArchiveDenied, ArchiveFull, ArchiveUnreachable, MissingObject
from boreal.system.files import PRIVATE, sync_directory, write_atomic

PARTIAL: Final = ".partial"
"""The suffix of a file that is being written. Retention deletes those that a crash left."""
RESERVE_BYTES: Final = 3 * 1024**3
"""The disk space that the archive leaves free, because the storage nodes may share the disk. On a
small disk it leaves an eighth.

That is more than the nodes' WAL retention leaves free, so a full archive does not at once cause a
gap.
"""
_IN_USE: Final = "archive-in-use"
"""The file in a `state_dir` that records the archive directory in which backups were last seen."""
_PAGE_ENTRIES: Final = 1000
_FULL: Final = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)
_DENIED: Final = (errno.EACCES, errno.EPERM, errno.EROFS, errno.ENOTDIR, errno.EEXIST)


class Directory:
    """A `Backend` whose objects are files that only their owner can read, unless `shared`."""

    def __init__(self, root: Path, *, shared: bool = False, state_dir: Path | None = None) -> None:
        self._root = root
        self._state_dir = state_dir
        self._had_backups = False
        self._file_mode, self._directory_mode = (0o666, 0o777) if shared else (PRIVATE, 0o700)

    async def put(self, name: str, data: bytes) -> None:
        """Create or replace an object's file, atomically and durably."""
        await self._run(lambda: self._write(name, data), f"write {name}")

    async def get(self, name: str) -> bytes:
        """Read an object's file. Raises MissingObject."""
        return await self._run(lambda: self._read(name), f"read {name}")

    async def list(self, prefix: str) -> AsyncIterator[Sequence[StoredObject]]:
        """Yield the files under `prefix` in pages, in the order of their names."""
        files = self._walk(prefix)
        while page := await self._run(lambda: [*islice(files, _PAGE_ENTRIES)], f"list {prefix}/"):
            yield page

    async def delete(self, names: Sequence[str]) -> None:
        """Delete the objects' files. One that does not exist is no error."""
        await self._run(lambda: self._unlink(names), f"delete {names[0]}")

    async def _run[T](self, work: Callable[[], T], what: str) -> T:
        def checked() -> T:
            self._check_mounted()
            return work()

        try:
            return await asyncio.to_thread(checked)
        except OSError as error:
            why = f"cannot {what} in {self._root}: {error.strerror}"
            if error.errno in _FULL:
                raise ArchiveFull(f"{why}. Free some space, or shorten the retention") from error
            if error.errno in _DENIED:
                raise ArchiveDenied(f"{why}. It must be a directory of Boreal's user") from error
            raise ArchiveUnreachable(f"{why}. Check its disk") from error

    def _check_mounted(self) -> None:
        """Raise ArchiveUnreachable if the directory once had backups and now seems to be unmounted.

        Nothing deletes the directory of backup records, so its absence means another file system.
        """
        if self._state_dir is None:
            return
        marker, records, url = self._state_dir / _IN_USE, self._root / BACKUPS, self._root.as_uri()
        if not self._had_backups:
            self._had_backups = marker.exists() and marker.read_bytes() == url.encode()
        try:
            records.stat()
        except FileNotFoundError:
            if self._had_backups:
                raise ArchiveUnreachable(
                    f"{self._root} no longer has the archive: mount its disk again. To begin a "
                    f"new archive there instead, run `mkdir -p {shlex.quote(str(records))}`"
                ) from None
            return
        if not self._had_backups:
            self._had_backups = True
            with suppress(OSError):  # a full local disk must not stop backups; a restart retries
                _make_directory(self._state_dir, self._directory_mode)
                write_atomic(marker, url)

    def _write(self, name: str, data: bytes) -> None:
        path = self._root / name
        _make_directory(path.parent, self._directory_mode)
        if name.startswith(f"{VOLUMES}/"):  # not records: retention writes them to free space
            disk = shutil.disk_usage(path.parent)
            reserve = min(RESERVE_BYTES, disk.total // 8)
            if disk.free - len(data) < reserve:
                raise OSError(errno.ENOSPC, f"the last {reserve >> 20} MiB of its disk stay free")
        _replace(path, data, self._file_mode)

    def _read(self, name: str) -> bytes:
        try:
            with (self._root / name).open("rb") as file:
                check_size(name, os.fstat(file.fileno()).st_size)
                return file.read()
        except FileNotFoundError:
            raise MissingObject(f"{name} is missing") from None

    def _walk(self, prefix: str) -> Iterator[StoredObject]:
        try:
            with os.scandir(self._root / prefix) as scan:
                entries = sorted(scan, key=lambda entry: entry.name)
        except FileNotFoundError:
            return
        for entry in entries:
            name = f"{prefix}/{entry.name}"
            if entry.is_dir():
                yield from self._walk(name)
                continue
            with suppress(FileNotFoundError):  # renamed or deleted since the scan
                status = entry.stat()
                yield StoredObject(name, status.st_size, status.st_mtime_ns // 1000)

    def _unlink(self, names: Sequence[str]) -> None:
        paths = [self._root / name for name in names]
        for path in paths:
            path.unlink(missing_ok=True)
        for directory in {path.parent for path in paths}:
            with suppress(FileNotFoundError):
                sync_directory(directory)  # the order of two deletions must survive a crash
            for empty in (directory, directory.parent):
                if self._root not in (empty, empty.parent):
                    with suppress(OSError):  # not empty
                        empty.rmdir()


def _replace(path: Path, data: bytes, mode: int) -> None:
    draft = path.with_name(f"{path.name}.{secrets.token_hex(4)}{PARTIAL}")
    descriptor = os.open(draft, os.O_WRONLY | os.O_CREAT | os.O_EXCL, mode)
    try:
        with os.fdopen(descriptor, "wb") as file:
            file.write(data)
            file.flush()
            os.fsync(descriptor)
        draft.rename(path)
    except BaseException:
        draft.unlink(missing_ok=True)
        raise
    sync_directory(path.parent)


def _make_directory(directory: Path, mode: int) -> None:
    if not directory.is_dir():
        _make_directory(directory.parent, mode)
        directory.mkdir(mode=mode, exist_ok=True)
        sync_directory(directory.parent)
