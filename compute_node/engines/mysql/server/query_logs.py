"""Bounds the size of MySQL's log files and log tables, and copies the error log to stderr."""

from __future__ import annotations

import asyncio
import sys
import threading
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from pathlib import Path
from typing import Final

import pymysql

from boreal.observability import logs
from boreal.security.log_key import LogKey
from boreal.system.accounts import Account
from compute_node.config import ComputeConfig
from compute_node.engines.mysql.server.configuration import data_directory
from compute_node.engines.mysql.server.session import Session
from compute_node.engines.mysql.shim import log_tables
from compute_node.server_logs import ERROR, GENERAL, SLOW_QUERY, ServerLog, Tail, directory_id

_FLUSHED_AS: Final = {ERROR: "ERROR", SLOW_QUERY: "SLOW", GENERAL: "GENERAL"}
_COPIED_BYTES: Final = 1 << 20

_log = logs.Log()


class Rotation:
    """Rotates the logs of one run of the server, and empties its log tables when they are large."""

    def __init__(
        self,
        config: ComputeConfig,
        account: Account,
        own_session: Callable[[], AbstractContextManager[Session]],
    ) -> None:
        self._logs = {
            name: ServerLog(config.log_dir, kind, key=config.log_key)
            for kind, name in _FLUSHED_AS.items()
        }
        self._data_directory = data_directory(config)
        self._account = account
        self._own_session = own_session
        self._to_reopen: set[str] = set()
        """What the server must still flush, because its file was renamed or replaced."""

    async def rotate(self) -> None:
        """Rotate the logs that are due, and empty the tables that have reached their limit."""
        for name, log in self._logs.items():
            if await log.rotate_if_due():
                self._to_reopen.add(f"{name} LOGS")
        try:
            for table in log_tables.empty_oversized(self._data_directory, self._account):
                _log.warning("a log table was emptied because of its size", table=table)
                self._to_reopen.add(f"TABLES mysql.{table}")
        except OSError as error:
            _log.warning("a log table was not emptied", why=str(error))
        for flushed in sorted(self._to_reopen):
            try:
                with self._own_session() as session:  # FLUSH TABLES waits for the table's readers
                    await session.execute("SET lock_wait_timeout = 1")
                    await session.execute(f"FLUSH LOCAL {flushed}")
                self._to_reopen.remove(flushed)
            except pymysql.Error as error:
                _log.warning("a rotated log was not reopened", log=flushed, why=str(error))


class ErrorLogCopy:
    """Copies the error log to the agent's standard error.

    MySQL writes to only one of the two, and through a pipe it would wait for a frozen agent.
    The copied position is kept in a file, so the next agent copies what a killed one has left.
    """

    def __init__(self, directory: Path, key: LogKey | None = None) -> None:
        log = ServerLog(directory, ERROR, key=key)
        # Beside the directory, because the server's account can write within it.
        self._copied = directory.with_name(f"{directory.name}.copied")
        self._directory_id, position = directory_id(directory), 0
        with suppress(OSError, ValueError):
            known_id, known_position = self._copied.read_text().split()
            position = int(known_position) if known_id == self._directory_id else 0
        self._tail = Tail(log, position)
        self._lock = threading.Lock()
        """The lock that serializes copies, since the thread of a cancelled `copy` may still be
        running.
        """

    async def copy(self) -> None:
        """Copy the new part of the error log to standard error."""
        with suppress(OSError, ValueError):  # a full disk or a closed file must not be fatal
            if self._tail.may_have_news():
                await asyncio.to_thread(self._copy)

    def _copy(self) -> None:
        with self._lock:
            while (piece := self._tail.read(_COPIED_BYTES)).data:
                sys.stderr.write(piece.data.decode(errors="replace"))
                sys.stderr.flush()
                self._copied.write_text(f"{self._directory_id} {piece.end}\n")
