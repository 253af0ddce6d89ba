"""A SQLite file of monitoring data, used from a thread of its own.

Unlike `records`, it may lose its last transactions when the machine crashes.

A column may hold users' statements or log lines. SQL stores those as `encrypted(TEXT)`, and reads
them as `decrypted(COLUMN)`. Once the log key exists, such a value is a blob under that key, so its
text reaches neither the file nor its WAL. The file then has the format `EncryptedColumn.version`.
"""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from boreal.errors import BadUsage, NotNow
from boreal.observability import logs
from boreal.security.log_key import UNREADABLE, LogKey

_WAL_LIMIT_BYTES: Final = 4 << 20

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class EncryptedColumn:
    """The column of a file that is encrypted from when `key` exists."""

    table: str
    name: str
    key: LogKey | None
    version: int
    """The file's format once the column is encrypted."""

    def is_due(self) -> bool:
        """Whether new values must be encrypted."""
        return self.key is not None and self.key.exists()

    def encrypted(self, text: str | None) -> str | bytes | None:
        """The value to store for a text."""
        if self.key is None or text is None or not self.key.exists():
            return text
        return self.key.encrypt(text.encode(), self.table.encode())

    def decrypted(self, value: str | bytes | None) -> str | None:
        """The text of a stored value."""
        if not isinstance(value, bytes):
            return value
        text = self.key.decrypt(value, self.table.encode()) if self.key else None
        return UNREADABLE if text is None else text.decode()


class SqliteFile:
    """A SQLite file whose transactions run one at a time in a thread, off the event loop."""

    def __init__(
        self, path: Path, *, schema: str, version: int, column: EncryptedColumn | None = None
    ) -> None:
        """Open the file, or create it with `schema`. Raises BadUsage for another format.

        An unreadable file is renamed to NAME.damaged: the other services must start without it.
        """
        self._path = path
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        newest = column.version if column else version
        try:
            self._connection = _open(path, schema, version, newest)
        except sqlite3.OperationalError as error:  # locked, or the disk is full
            raise BadUsage(f"{path} cannot be opened: {error}") from error
        except sqlite3.DatabaseError as error:
            kept = path.replace(path.with_suffix(".damaged"))
            _log.error("a damaged file was replaced", kept=str(kept), why=str(error))
            self._connection = _open(path, schema, version, newest)
        self._thread = ThreadPoolExecutor(1, thread_name_prefix=path.stem)
        self._plain = column if _format(self._connection) != newest else None
        """The column, while the file may have it in plain text."""
        if column:
            self._connection.create_function("encrypted", 1, column.encrypted)
            self._connection.create_function("decrypted", 1, column.decrypted)
            # Migrates the file now. If that fails, the next transaction tries again and reports it.
            self._thread.submit(self._run, lambda _: None)

    async def run[T](self, work: Callable[[sqlite3.Connection], T]) -> T:
        """Run `work` as one transaction. Raises NotNow if the disk is full or fails."""
        return await asyncio.get_running_loop().run_in_executor(self._thread, self._run, work)

    def _run[T](self, work: Callable[[sqlite3.Connection], T]) -> T:
        try:
            if self._plain and self._plain.is_due():
                self._encrypt(self._plain)
            with self._connection:
                self._connection.execute("begin")
                return work(self._connection)
        except sqlite3.DatabaseError as error:
            name = getattr(error, "sqlite_errorname", "")
            if name.startswith(("SQLITE_FULL", "SQLITE_IOERR", "SQLITE_CORRUPT")):
                raise NotNow(f"{self._path} cannot be used: {error}") from error
            raise

    def _encrypt(self, column: EncryptedColumn) -> None:
        """Encrypt the column's plain values, and remove all traces of them and of deleted ones.

        The format changes last, so a crash repeats this.
        """
        self._path.with_suffix(".damaged").unlink(missing_ok=True)
        name = column.name
        for statement in (
            f"update {column.table} set {name} = encrypted({name}) where typeof({name}) = 'text'",  # noqa: S608
            "pragma temp_store = memory",  # a pod's temporary directory is smaller than the file
            "vacuum",
            "pragma temp_store = default",
            "pragma wal_checkpoint(truncate)",
            f"pragma user_version = {column.version}",
        ):
            self._connection.execute(statement).fetchall()
        self._plain = None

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


def _format(connection: sqlite3.Connection) -> int:
    return int(connection.execute("pragma user_version").fetchone()[0])


def _open(path: Path, schema: str, version: int, newest: int) -> sqlite3.Connection:
    path.touch(mode=0o600)
    connection = sqlite3.connect(path, isolation_level=None, check_same_thread=False)
    try:
        if (found := _format(connection)) not in {0, version, newest}:
            raise BadUsage(f"{path} has format {found}, and this version of Boreal knows {newest}")
        connection.execute("pragma journal_mode = wal")
        connection.execute("pragma synchronous = normal")
        connection.execute(f"pragma journal_size_limit = {_WAL_LIMIT_BYTES}")
        if not found:
            connection.executescript(f"begin; {schema}; pragma user_version = {version}; commit")
    except BaseException:
        connection.close()
        raise
    return connection
