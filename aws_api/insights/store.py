"""The store of samples: batches the writes, and keeps the file within its retention and bound."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping
from pathlib import Path
from sqlite3 import Connection
from typing import Final, NoReturn

from aws_api.insights import queries, retention, schema, writing
from aws_api.insights.samples import Sample, Source
from aws_api.sqlite_file import EncryptedColumn, SqliteFile
from boreal.errors import NotNow
from boreal.observability import logs
from boreal.security.log_key import LogKey
from boreal.system.wall_clock import SettledClock

BOUND_BYTES: Final = 192 << 20
FLUSH_S: Final = 15
_EXPIRE_S: Final = 600
_BATCH_BYTES: Final = 4 << 20
"""The size at which a batch of waiting samples is written before the next regular flush."""
_MOST_WAITING_BYTES: Final = 32 << 20

_log = logs.Log()


class InsightsStore:
    """The store of Performance Insights' samples.

    Samples wait in memory until the next flush. A read flushes first, so it sees them all.
    """

    def __init__(
        self,
        path: Path,
        clock: Callable[[], float],
        *,
        bound_bytes: int = BOUND_BYTES,
        key: LogKey | None = None,
    ) -> None:
        """Open or create the file at `path`. `clock` returns Unix time. Statements are encrypted
        from when `key` exists.
        """
        texts = EncryptedColumn(
            table="terms", name="text", key=key, version=schema.ENCRYPTED_VERSION
        )
        self._file = SqliteFile(path, schema=schema.SCHEMA, version=schema.VERSION, column=texts)
        self._clock = clock
        self._bound_bytes = bound_bytes
        self._waiting: dict[Source, list[Sample]] = {}
        self._waiting_bytes = 0
        self._batch_full = asyncio.Event()
        self._expired_s = 0.0
        self._failure = ""

    def add(self, source: Source, sample: Sample) -> None:
        """Queue a sample for the next flush. If the disk is too slow, the sample is dropped."""
        if self._waiting_bytes < _MOST_WAITING_BYTES:
            self._waiting.setdefault(source, []).append(sample)
            self._waiting_bytes += sample.size_bytes
        if self._waiting_bytes >= _BATCH_BYTES:
            self._batch_full.set()

    async def read[T](self, query: Callable[[Connection], T]) -> T:
        """Flush the waiting samples, run `query` in one transaction, and return its result.

        Raises NotNow if the disk fails.
        """

        def run(db: Connection) -> T:
            queries.prepare(db)
            return query(db)

        await self.flush()
        return await self._file.run(run)

    async def flush(self) -> None:
        """Write the waiting samples. If the disk is full they are lost, and reads go on."""
        batch, self._waiting, self._waiting_bytes = self._waiting, {}, 0
        self._batch_full.clear()
        now_s = self._clock()

        def write(db: Connection) -> None:
            for source, samples in batch.items():
                needed_bytes = 2 * sum(each.size_bytes for each in samples)  # half-empty pages
                retention.make_room(db, now_s, self._bound_bytes - needed_bytes)
                writing.add(db, source, samples)
            writing.roll_up(db, now_s)

        if batch:
            await self._write(write)

    async def maintain(self, retention_days: Mapping[str, int], settled_s: float) -> None:
        """Flush, and periodically delete the samples past their retention, given by resource id.

        The retention counts back from `settled_s`, the time of a `SettledClock`.
        """
        await self.flush()
        now_s = self._clock()

        def expire(db: Connection) -> None:
            writing.roll_up(db, now_s)
            retention.expire(db, settled_s, retention_days)

        if abs(now_s - self._expired_s) >= _EXPIRE_S:
            self._expired_s = now_s
            await self._write(expire)

    async def keep(self, retention_days: Callable[[], Mapping[str, int]]) -> NoReturn:
        """Periodically flush the samples and apply the retention, until cancelled."""
        settled = SettledClock(self._clock)
        while True:
            timer = asyncio.get_running_loop().call_later(FLUSH_S, self._batch_full.set)
            try:
                await self._batch_full.wait()
            finally:
                timer.cancel()
            await self.maintain(retention_days(), settled())

    async def close(self) -> None:
        """Flush, and close the file."""
        try:
            await self.flush()
        finally:
            self._file.close()

    async def _write(self, work: Callable[[Connection], None]) -> None:
        try:
            await self._file.run(work)
        except NotNow as error:
            if error.message != self._failure:
                _log.warning("samples of Performance Insights are lost", why=error.message)
            self._failure = error.message
        else:
            self._failure = ""
