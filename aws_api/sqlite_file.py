"""A SQLite file of monitoring data, used from a thread of its own.

Unlike `records`, it may lose its last transactions when the machine crashes.
"""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Final

from boreal.errors import BadUsage, NotNow
from boreal.observability import logs

_WAL_LIMIT_BYTES: Final = 4 << 20

_log = logs.Log()


class SqliteFile:
    """A SQLite file whose transactions run one at a time in a thread, off the event loop."""

    def __init__(self, path: Path, *, schema: str, version: int) -> None:
        """Open the file, or create it with `schema`. Raises BadUsage for another format.

        An unreadable file is renamed to NAME.damaged: the other services must start without it.
        """
        self._path = path
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        try:
            self._connection = _open(path, schema, version)
        except sqlite3.OperationalError as error:  # locked, or the disk is full
            raise BadUsage(f"{path} cannot be opened: {error}") from error
        except sqlite3.DatabaseError as error:
            kept = path.replace(path.with_suffix(".damaged"))
            _log.error("a damaged file was replaced", kept=str(kept), why=str(error))
            self._connection = _open(path, schema, version)
        self._thread = ThreadPoolExecutor(1, thread_name_prefix=path.stem)

    async def run[T](self, work: Callable[[sqlite3.Connection], T]) -> T:
        """Run `work` as one transaction. Raises NotNow if the disk is full or fails."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, self._run, work)

    def _run[T](self, work: Callable[[sqlite3.Connection], T]) -> T:
        try:
            with self._connection:
                self._connection.execute("begin")
                return work(self._connection)
        except sqlite3.DatabaseError as error:
            name = getattr(error, "sqlite_errorname", "")
            if name.startswith(("SQLITE_FULL", "SQLITE_IOERR", "SQLITE_CORRUPT")):
                raise NotNow(f"{self._path} cannot be used: {error}") from error
            raise

    def close(self) -> None:
        """Finish the running transaction, and close the file."""
        self._thread.shutdown(cancel_futures=True)
        self._connection.close()


def used_bytes(connection: sqlite3.Connection) -> int:
    """The size of a SQLite file's pages in use. Free ones are reused before the file grows."""
    (size,) = connection.execute(
        "select (page_count - freelist_count) * page_size"
        " from pragma_page_count, pragma_freelist_count, pragma_page_size"
    ).fetchone()
    return int(size)


def _open(path: Path, schema: str, version: int) -> sqlite3.Connection:
    path.touch(mode=0o600)
    connection = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
    try:
        (found,) = connection.execute("pragma user_version").fetchone()
        if found not in {0, version}:
            raise BadUsage(f"{path} has format {found}, and this version of Boreal knows {version}")
        connection.execute("pragma journal_mode = wal")
        connection.execute("pragma synchronous = normal")
        connection.execute(f"pragma journal_size_limit = {_WAL_LIMIT_BYTES}")
        if not found:
            connection.executescript(f"begin; {schema}; pragma user_version = {version}; commit")
    except BaseException:
        connection.close()
        raise
    return connection
