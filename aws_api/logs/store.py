"""The store of CloudWatch Logs: one SQLite file that holds all log groups."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import accumulate
from pathlib import Path
from typing import Final, NoReturn

from aws_api.logs.tables import ENCRYPTED_FORMAT, FORMAT, SCHEMA, Event, Tables
from aws_api.sqlite_file import EncryptedColumn, SqliteFile
from boreal.security.log_key import LogKey
from boreal.system.wall_clock import SettledClock

LIMIT_BYTES: Final = 192 << 20
_EXPIRE_EVERY_S: Final = 600


@dataclass(frozen=True, slots=True, kw_only=True)
class Destination:
    """A log stream that Boreal itself writes to. It and its group are created if missing."""

    group: str
    stream: str
    retention_days: int | None = None
    """The retention that the group gets if it has to be created; None for no expiry."""


class LogStore:
    """Log groups, streams and events, bounded by `limit_bytes` and by each group's retention."""

    def __init__(
        self,
        path: Path,
        clock: Callable[[], float],
        limit_bytes: int = LIMIT_BYTES,
        *,
        key: LogKey | None = None,
    ) -> None:
        """Open or create the file at `path`. Events are encrypted from when `key` exists."""
        self._messages = EncryptedColumn(
            table="events", name="message", key=key, version=ENCRYPTED_FORMAT
        )
        self._file = SqliteFile(path, schema=SCHEMA, version=FORMAT, column=self._messages)
        self._clock = clock
        self._limit_bytes = limit_bytes

    async def run[T](self, work: Callable[[Tables], T]) -> T:
        """Run `work` as one transaction, in a thread. Raises NotNow if the disk is full."""
        now_ms = int(self._clock() * 1000)
        return await self._file.run(
            lambda file: work(Tables(file, now_ms, self._limit_bytes, self._messages))
        )

    async def expire(self, settled_s: float) -> None:
        """Delete the events that had expired by `settled_s`, in short transactions.

        Reads omit expired events even before they are deleted.
        """
        while await self.run(lambda tables: tables.expire(int(settled_s * 1000))):
            await asyncio.sleep(0)

    async def keep_expiring(self) -> NoReturn:
        """Periodically delete expired events, until cancelled."""
        settled = SettledClock(self._clock)
        while True:
            await self.expire(settled())
            await asyncio.sleep(_EXPIRE_EVERY_S)

    def close(self) -> None:
        """Close the file."""
        self._file.close()


def deliver(tables: Tables, to: Destination, events: Sequence[Event]) -> None:
    """Append Boreal's own log events to a stream, in the given order whatever their times.

    A time is raised to that of the event before, so a reader that follows a token misses none.
    An event with the time 0 gets that of the next one that has a time, or else the present.
    """
    group = tables.find_group(to.group) or tables.create_group(to.group, {}, to.retention_days)
    stream = tables.find_stream(group, to.stream) or tables.create_stream(group, to.stream)
    ordered, last_ms = [], stream.last_ms or 0
    times = accumulate((each.at_ms for each in events[::-1]), _or, initial=tables.now_ms)
    for at_ms, (_, message) in zip(reversed(list(times)), events, strict=False):
        last_ms = max(last_ms, min(at_ms, tables.now_ms))
        ordered.append(Event(last_ms, message))
    tables.append(stream, ordered)


def _or(next_ms: int, own_ms: int) -> int:
    return own_ms or next_ms
