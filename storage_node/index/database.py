"""An LMDB environment whose map grows on demand, and whose file can shrink.

Both replace the map, which no transaction may be using. So read transactions belong to the event
loop's thread and contain no `await`, and writes take turns in one dedicated thread.
"""

from __future__ import annotations

import asyncio
import errno
import gc
import mmap
import os
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any, BinaryIO, Final, Protocol

import lmdb

from boreal.errors import DiskFull
from boreal.model.disk_space import Space
from boreal.system.files import sync_directory
from storage_node.disk import raising_disk_full

MIN_MAP_BYTES: Final = 64 << 20
_MAX_TABLES: Final = 8
_SHRINK_FACTOR: Final = 4
"""The ratio of file size to used size above which the file is shrunk. Copy-on-write alone may leave
twice as many pages free as are in use.
"""
_SLACK_BYTES: Final = 2 << 20


class Snapshot(Protocol):
    """A read transaction on the database's file, by code that takes no slot in LMDB's reader table.

    A write transaction never overwrites the pages of the last commit. So it is enough to move the
    snapshot forward after each commit, before the next write begins.
    """

    def renew(self) -> None:
        """Move the snapshot to the last commit. No write transaction is open during this call."""

    def close(self) -> None:
        """Close the snapshot's handle on the database file. `renew` opens it again."""


class Database:
    """An LMDB environment in an existing directory, with a dedicated thread for its writes."""

    def __init__(
        self, directory: Path, names: Sequence[bytes], *, sync: bool = True, readonly: bool = False
    ) -> None:
        """Open the database and the tables `names`, creating what is missing unless `readonly`.

        Raises lmdb.Error if it is damaged, and DiskFull or OSError if it may open later.
        """
        self.directory = directory
        self.sync = sync
        """Whether each commit is durable."""
        self._names = names
        self._readonly = readonly
        self._file = directory / "data.mdb"
        self._copy = directory / "data.mdb.new"
        self._thread = ThreadPoolExecutor(1, thread_name_prefix="index")
        self._turn = asyncio.Lock()
        self._environment: Any = None
        self._snapshot: Snapshot | None = None
        self.tables: dict[bytes, Any] = {}
        """The table handles, by table name. `shrink` replaces them."""
        if not readonly:
            self._copy.unlink(missing_ok=True)
        with raising_no_space(directory):
            self._open()

    def begin(self, *, write: bool = False) -> Any:
        """Begin a transaction. Begin a write transaction only in the `work` of `write` or
        `write_now`.
        """
        try:
            return self._environment.begin(write=write)
        except lmdb.ReadersFullError:
            # An ended transaction keeps its reader slot for as long as the object lives, and the
            # traceback of a failed read can keep that in a reference cycle.
            gc.collect()
            return self._environment.begin(write=write)

    def keep_current(self, snapshot: Snapshot) -> None:
        """Renew the snapshot soon, and after every write, until the database is closed."""
        self._snapshot = snapshot
        self._thread.submit(snapshot.renew)

    async def write[T](self, work: Callable[[], T]) -> T:
        """Run `work` in the writing thread, and return its result. Raises DiskFull.

        If `work` fills the map, the map grows and `work` runs again, so it may commit one
        transaction at most.
        """
        async with self._turn:
            while True:
                try:
                    with raising_no_space(self.directory):
                        return await self._in_thread(lambda: self._commit(work))
                except lmdb.MapFullError:
                    self._grow()

    def write_now[T](self, work: Callable[[], T]) -> T:
        """Run `work` in the calling thread, growing the map and retrying if that fills up.

        Nothing else may be using the database. `work` may commit one transaction at most.
        """
        while True:
            try:
                with raising_no_space(self.directory):
                    return self._commit(work)
            except lmdb.MapFullError:
                self._grow()

    def enable_sync(self) -> None:
        """Make every later commit durable. No transaction may be open."""
        if not self.sync:
            self._environment.close()
            self.sync = True
            self._open()

    def flush(self) -> None:
        """Make all commits durable."""
        self._environment.sync(True)

    @property
    def used_bytes(self) -> int:
        """The bytes of the database file that the tables occupy, excluding free pages."""
        with self.begin() as transaction:
            stats = [transaction.stat(table) for table in self.tables.values()]
        used_bytes: int = sum(
            each["psize"] * (each["branch_pages"] + each["leaf_pages"] + each["overflow_pages"])
            for each in stats
        )
        return used_bytes

    @property
    def oversized(self) -> bool:
        """Whether most of the file is free pages, which LMDB never returns to the file system."""
        return self._file.stat().st_size > _SHRINK_FACTOR * self.used_bytes + _SLACK_BYTES

    async def shrink(self) -> None:
        """Replace the file with a copy that has no free pages. Writes wait meanwhile."""
        async with self._turn:
            await self._in_thread(self._write_copy)
            # Freeing a large file takes long, and happens when it is last closed.
            with self._file.open("rb") as old:
                self._copy.replace(self._file)
                self._environment.close()
                self._open()
                try:
                    sync_directory(self.directory)
                finally:
                    await self._in_thread(lambda: self._leave(old))

    def close(self) -> None:
        """Wait for the current write, then close."""
        self._thread.shutdown()
        if self._snapshot is not None:
            self._snapshot.close()
        self._environment.close()

    def _commit[T](self, work: Callable[[], T]) -> T:
        try:
            return work()
        finally:
            if self._snapshot is not None:
                self._snapshot.renew()

    def _leave(self, replaced: BinaryIO) -> None:
        """Stop using the file that `shrink` has replaced."""
        if self._snapshot is not None:
            self._snapshot.close()
            self._snapshot.renew()
        replaced.close()

    async def _in_thread[T](self, work: Callable[[], T]) -> T:
        return await asyncio.get_running_loop().run_in_executor(self._thread, work)

    def _open(self) -> None:
        size_bytes = self._file.stat().st_size if self._file.exists() else 0
        try:
            self._environment = lmdb.open(
                str(self.directory),
                map_size=max(2 * (size_bytes - size_bytes % mmap.PAGESIZE), MIN_MAP_BYTES),
                max_dbs=_MAX_TABLES,
                sync=self.sync,
                readonly=self._readonly,
                lock=not self._readonly,
                create=False,
            )
        except lmdb.MemoryError as error:  # the file is fine and must not be rebuilt
            raise OSError(errno.ENOMEM, f"no address space for {self._file}") from error
        try:
            for name in self._names:
                with suppress(lmdb.NotFoundError):  # only if `readonly`
                    self.tables[name] = self._environment.open_db(name, create=not self._readonly)
        except BaseException:
            self._environment.close()
            raise

    def _grow(self) -> None:
        self._environment.set_mapsize(2 * self._environment.info()["map_size"])

    def _write_copy(self) -> None:
        try:
            with self._copy.open("wb") as file:
                self._environment.copyfd(file.fileno(), compact=True)
                os.fsync(file.fileno())
        except BaseException:
            self._copy.unlink(missing_ok=True)
            raise


@contextmanager
def raising_no_space(directory: Path) -> Iterator[None]:
    """Turn an out-of-space error of LMDB or the system, on the disk of `directory`, into
    DiskFull.
    """
    try:
        with raising_disk_full():
            yield
    except lmdb.Error as error:
        # LMDB reports a short write as EIO (mdb_page_flush), which py-lmdb has no class for.
        is_short = str(error).endswith(os.strerror(errno.EIO)) and Space.of(directory).is_full()
        if not (is_short or isinstance(error, lmdb.DiskError)):
            raise
        raise DiskFull(f"no space on this node's disk for the pages ({error})") from error
