"""The database server's log files, which outlive its runs and the agent's.

The server appends to TYPE.log, so it never waits for the agent. At `ROTATE_AT_BYTES`, and when the
hour of its first entry has passed, the agent renames that file to TYPE.log.N, where N rises from 0,
and deletes the oldest. A *position* is N and an offset in one number; TYPE.log counts as the next
N. Reading blocks: do it in a thread.

With a log key the files are encrypted, and the agent appends to them for the server (`log_spool`).
Positions and sizes are those of the text.
"""

from __future__ import annotations

import asyncio
import fcntl
import os
import re
import secrets
import time
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import BinaryIO, Final, NoReturn

from boreal.concurrency.waiting import until_beat_s
from boreal.errors import BadUsage
from boreal.observability import logs
from boreal.security import encrypted_log_file
from boreal.security.log_key import LogKey
from boreal.system.accounts import Account

LOG_TYPES: Final = ("postgresql", "csvlog", "error", "slowquery", "general")
"""The types of the server's logs, under Aurora's names."""
POSTGRESQL, CSV, ERROR, SLOW_QUERY, GENERAL = LOG_TYPES
ROTATE_AT_BYTES: Final = 16 << 20
FULL_FILES_KEPT: Final = 3
"""A log's rotated files together hold at most as much as this many full ones."""
FILES_KEPT: Final = 72
"""The most rotated files of one log: three days of hourly ones, as on Aurora PostgreSQL."""
POLL_S: Final = 1.0
_OFFSET_BITS: Final = 36
_SETTLED_S: Final = 0.25
"""The time without a write after which a log's last event, which may appear in parts, is
complete.
"""
_CLOSED_S: Final = 1.0
"""The time after a rotation by which processes that had the file open have written to it."""
_ID_PREFIX: Final = "id-"
_HOUR_S: Final = 3600
_HEAD_BYTES: Final = 4096
_ENTRY_TIME: Final = re.compile(rb"(\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d)(?:\.\d+)?(?:Z| UTC)")

_log = logs.Log()


def prepare_directory(directory: Path, account: Account, key: LogKey | None = None) -> None:
    """Create the directory of the logs, unless it exists, for a server of that account.

    Call it before each start: it rotates the logs of an earlier hour, which no server has open.
    """
    directory.mkdir(mode=0o700, parents=True, exist_ok=True)
    if not directory_id(directory):
        (directory / f"{_ID_PREFIX}{secrets.token_hex(8)}").touch(exist_ok=False)
    account.own(directory)
    for log in (ServerLog(directory, each, key=key) for each in LOG_TYPES):
        with suppress(OSError):  # `rotate_if_due` will report it
            if log.is_due():
                log.rotate()


def directory_id(directory: Path) -> str:
    """Return the log directory's random id, which changes if it is replaced; empty before a
    start.
    """
    return min((each.name for each in directory.glob(f"{_ID_PREFIX}*")), default="")


@dataclass(frozen=True, slots=True, kw_only=True)
class Piece:
    """Consecutive bytes of one log file, and the position at which they start."""

    position: int
    data: bytes = b""
    after_gap: bool = False
    """Whether the position that was asked for is no longer in the log."""
    has_more: bool = False
    settled: bool = False
    """Whether these bytes reach the end of the log file, and the server has not just
    written to it.
    """

    @property
    def end(self) -> int:
        """The log position just after this piece."""
        return self.position + len(self.data)


@dataclass(frozen=True, slots=True, kw_only=True)
class LogFile:
    """One file of a log. Its times are Unix times."""

    position: int
    size_bytes: int
    began_at: float
    """The time of the file's first entry; without one, that of its last write."""
    written_at: float
    is_rotated: bool


class ServerLog:
    """One of the server's logs, with its rotated files. Its methods raise OSError.

    It has no state, so any number of objects may read while one rotates.
    """

    def __init__(
        self,
        directory: Path,
        log_type: str,
        rotate_at_bytes: int = ROTATE_AT_BYTES,
        *,
        key: LogKey | None = None,
    ) -> None:
        if log_type not in LOG_TYPES:
            raise BadUsage(f"the types of logs are {', '.join(LOG_TYPES)}")
        self.path = directory / f"{log_type}.log"
        self._rotate_at_bytes = rotate_at_bytes
        self._key = key

    def state(self) -> tuple[int, int]:
        """The inode and size of the file that is written; zeros if there is none. It is cheap."""
        try:
            found = self.path.lstat()
        except FileNotFoundError:
            return 0, 0
        return found.st_ino, found.st_size

    async def rotate_if_due(self) -> bool:
        """Rotate the log if that is due, and return whether it was. A failure is logged."""
        try:
            if not self.is_due():
                return False
            await asyncio.to_thread(self.rotate)
        except OSError as error:
            _log.warning("a log was not rotated", log=self.path.name, why=str(error))
            return False
        return True

    def is_due(self) -> bool:
        """Whether the log has reached its size limit, or began in another hour. It is cheap."""
        if self.state()[1] >= self._rotate_at_bytes:
            return True
        with self._open(self.path) as file:
            began_at = self._first_entry_time(file) if file else None
        return began_at is not None and began_at // _HOUR_S != time.time() // _HOUR_S

    def rotate(self) -> None:
        """Rename the file that is written, and delete the oldest ones beyond the limits."""
        numbers, kept_bytes = self._numbers(), 0
        self.path.replace(self._rotated(numbers[-1]))
        for count, path in enumerate(map(self._rotated, reversed(numbers)), 1):
            kept_bytes += min(path.lstat().st_size, self._rotate_at_bytes)
            if count > FILES_KEPT or kept_bytes > FULL_FILES_KEPT * self._rotate_at_bytes:
                path.unlink()

    def _rotated(self, number: int) -> Path:
        return self.path.with_name(f"{self.path.name}.{number}")

    def _numbers(self) -> list[int]:
        """Return the numbers of the rotated files, oldest first, and then that of the current
        file.
        """
        suffixes = (each.suffix[1:] for each in self.path.parent.glob(f"{self.path.name}.*"))
        numbers = sorted(int(each) for each in suffixes if each.isdecimal())
        return [*numbers, numbers[-1] + 1 if numbers else 0]

    @contextmanager
    def _opened(self, number: int, newest: int) -> Iterator[BinaryIO | None]:
        """Open the log file with this number, or yield None if there is none.

        If the newest file is rotated meanwhile, its new name exists by the second `_open`.
        """
        path = self.path if number == newest else None
        with self._open(path) as written, self._open(self._rotated(number)) as rotated:
            yield rotated or written

    def _statuses(self, oldest: int = 0) -> list[tuple[int, os.stat_result]]:
        """The number and status of each file from the number `oldest` on, oldest first."""
        numbers, found = self._numbers(), []
        for number in (each for each in numbers if each >= oldest):
            with self._opened(number, numbers[-1]) as file:
                found += [(number, os.fstat(file.fileno()))] if file else []
        return found

    def files(self) -> Iterator[LogFile]:
        """Describe the log's files that have content, oldest first."""
        numbers = self._numbers()
        for number in numbers:
            with self._opened(number, numbers[-1]) as file:
                if file and (size_bytes := self._text_bytes(status := os.fstat(file.fileno()))):
                    yield LogFile(
                        position=number << _OFFSET_BITS,
                        size_bytes=size_bytes,
                        began_at=self._first_entry_time(file) or status.st_mtime,
                        written_at=status.st_mtime,
                        is_rotated=number != numbers[-1],
                    )

    def read(self, position: int, most_bytes: int) -> Piece:
        """Read up to `most_bytes` from `position`, or from the next position that the log still
        has.
        """
        wanted, offset = divmod(position, 1 << _OFFSET_BITS)
        files = self._statuses(wanted) or self._statuses()  # the latter: somebody deleted some
        if not files:
            return Piece(position=position, settled=True)
        number, status = files[0]
        size_bytes = self._text_bytes(status)
        after_gap = number != wanted or offset > size_bytes  # the latter: the machine crashed
        offset = min(offset, size_bytes) if number == wanted else 0
        if offset == size_bytes and files[1:] and _is_older(status.st_ctime, _CLOSED_S):
            after_gap |= files[1][0] != number + 1
            files, offset = files[1:], 0
            number, status = files[0]
            size_bytes = self._text_bytes(status)
        with self._opened(number, files[-1][0]) as file:
            most_bytes = min(most_bytes, size_bytes - offset)
            data = self._read(file, most_bytes, offset) if file else b""
        at_end = offset + len(data) == size_bytes
        return Piece(
            position=number << _OFFSET_BITS | offset,
            data=data,
            after_gap=after_gap,
            has_more=not at_end or len(files) > 1,
            settled=at_end and _is_older(status.st_mtime, _SETTLED_S),
        )

    def _text_bytes(self, status: os.stat_result) -> int:
        return encrypted_log_file.text_bytes(status.st_size) if self._key else status.st_size

    def _read(self, file: BinaryIO, most_bytes: int, offset: int) -> bytes:
        if self._key:
            return encrypted_log_file.read(file.fileno(), most_bytes, offset, self._key)
        return os.pread(file.fileno(), most_bytes, offset)

    @contextmanager
    def _open(self, path: Path | None) -> Iterator[BinaryIO | None]:
        """Open a log file without following a symbolic link, or yield None if it is missing.

        The directory is the server's, so a link there must not make the agent read another file.
        """
        file = None
        with suppress(FileNotFoundError):
            if path is not None:
                flags = os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK
                file = os.fdopen(os.open(path, flags), "rb", 0)
        with file or nullcontext():
            if file and self._key:
                fcntl.flock(file, fcntl.LOCK_SH)
            yield file

    def _first_entry_time(self, file: BinaryIO) -> float | None:
        """The Unix time of a file's first entry; None if it has none, such as only a heading."""
        if found := _ENTRY_TIME.search(self._read(file, _HEAD_BYTES, 0)):
            with suppress(ValueError):
                return datetime.fromisoformat(found[1].decode()).replace(tzinfo=UTC).timestamp()
        return None


async def keep_rotating(directory: Path, *log_types: str, key: LogKey | None = None) -> NoReturn:
    """Rotate these logs whenever that is due. The server must open the file for each write."""
    rotated = [ServerLog(directory, each, key=key) for each in log_types]
    while True:
        for log in rotated:
            await log.rotate_if_due()
        await asyncio.sleep(until_beat_s(POLL_S))


class Tail:
    """Follows a log from a position."""

    def __init__(self, log: ServerLog, position: int) -> None:
        self.log = log
        self._position = position
        self._read_at: tuple[int, int] | None = None
        """The log's inode and size when it was last read to its end while the server was not
        writing.

        None if the last read was not of that kind.
        """

    def may_have_news(self) -> bool:
        """Whether `read` may find something. It is cheap enough for the event loop."""
        return self._read_at != self.log.state()

    def read(self, most_bytes: int) -> Piece:
        """Read the log's next piece, which may be empty."""
        state = self.log.state()
        piece = self.log.read(self._position, most_bytes)
        self._position = piece.end
        self._read_at = state if piece.settled and not piece.has_more else None
        return piece


def _is_older(unix_time: float, seconds: float) -> bool:
    """Whether `unix_time` is at least `seconds` ago, or as far ahead because the clock was set
    back.
    """
    return abs(time.time() - unix_time) >= seconds
