"""A stream, which replicates one source into one target and recovers from failures of either."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import NoReturn

from boreal.concurrency.tasks import Backoff, Signal
from boreal.concurrency.threads import in_thread
from boreal.errors import BorealError, DiskFull, NotNow
from boreal.observability import logs
from boreal.rpc.generated.warehouse_pb2 import IntegrationStatus, StreamStatus
from warehouse.errors import DatabaseMissing, PositionLost, SourceInactive
from warehouse.interfaces import Destination, Source
from warehouse.model import Commit
from warehouse.replication.applier import Applier
from warehouse.replication.bounds import Bounds
from warehouse.replication.failures import cause_of
from warehouse.replication.lag import Lag
from warehouse.replication.session import Refusals, Session, Shared
from warehouse.replication.status import stream_status

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class _Interruption:
    error: BorealError
    since: float


class Stream:
    """The replication of one source into one target.

    One of `follow` and `release` runs at a time. They retry after any error.
    """

    def __init__(self, name: str, destination: Destination, spools: Path, bounds: Bounds) -> None:
        self._name, self._destination, self._bounds = name, destination, bounds
        self._shared = Shared(
            spools=spools,
            bounds=bounds,
            lock=asyncio.Lock(),
            changed=Signal(),
            refusals=Refusals(),
            on_applied=self._applied,
        )
        self._applier: Applier | None = None
        """The most recent applier, which is kept for statuses while the target cannot be opened."""
        self._is_open = False
        self._session: Session | None = None
        self._interruption: _Interruption | None = None
        self._lag = Lag(time.time())

    async def follow(self, source: Source) -> NoReturn:
        """Replicate from the source until cancelled, and reconnect after each error."""
        while True:
            await self._retry(lambda: self._follow_once(source))

    async def release(self, drop: Callable[[], Awaitable[None]], *, keep_tables: bool) -> None:
        """End the stream. `drop` makes the source stop retaining its log.

        Without `keep_tables` its tables are dropped, because the data filter has changed.
        """

        async def drop_tables() -> None:
            await self._call((await self._open()).reset, "the data filter has changed")

        if not keep_tables:
            await self._retry(drop_tables)
        await self._retry(self.close)
        await self._retry(drop)
        release = partial(self._destination.release, keep_exported=keep_tables)
        await self._retry(lambda: in_thread(release))  # last: the source must not wait for a store

    async def close(self) -> None:
        """Close the target, if it is open."""
        await self._call(self._close)

    async def refresh(self, tables: Collection[tuple[str, str]]) -> None:
        """Have tables copied again, given by schema and name.

        Raises NotNow if the target is not open.
        """
        async with self._shared.lock:
            if self._applier is None or not self._is_open:
                raise NotNow("the integration's database is not open; see svv_integration")
            try:
                await in_thread(self._applier.refresh, tables)
            finally:
                self._shared.changed.notify()

    def status(self, *, with_tables: bool) -> StreamStatus:
        """Return the stream's state, lag and error. The caller fills in `source_database`."""
        applier, session, export = self._applier, self._session, self._destination.export()
        status = StreamStatus()
        if applier:
            copier = session.copier if session else None
            status = stream_status(applier, copier, export, self._bounds, with_tables=with_tables)
            waiting = session.waiting_since() if session else None
            lag_s = self._lag.seconds(applier.progress.commit_unix_s, waiting, time.time())
            if lag_s is not None:
                status.lag_ms = round(1000 * (lag_s + export.behind_s))
        status.target_database = self._destination.database()
        status.error = self._error() or export.error or status.error
        if status.error:
            status.state = IntegrationStatus.NEEDS_ATTENTION
        return status

    def _error(self) -> str:
        if (found := self._interruption) is None:
            return ""
        if isinstance(found.error, DatabaseMissing | SourceInactive | DiskFull):
            return found.error.message
        is_long = time.monotonic() - found.since > self._bounds.tolerated_s
        return found.error.message if is_long and not isinstance(found.error, PositionLost) else ""

    async def _follow_once(self, source: Source) -> None:
        applier = await self._open()
        try:
            if (position := applier.progress.position) is None:
                position, tables = await source.create()
                await self._call(applier.start, position, tables)
            self._session = Session(source, applier, position, self._shared)
            await self._session.run()
        except PositionLost as lost:
            await self._call(applier.reset, lost.message)
            raise
        finally:
            self._session = None

    async def _open(self) -> Applier:
        async with self._shared.lock:
            if self._applier and self._is_open and not self._applier.is_broken:
                return self._applier
            return await in_thread(self._reopen)

    def _reopen(self) -> Applier:
        self._close()
        target = self._destination.open()
        try:
            applier = Applier(self._name, target, self._shared.spools, self._bounds, time.time)
        except BaseException:
            target.close()
            raise
        applier.applied_changes = self._applier.applied_changes if self._applier else 0
        self._applier, self._is_open = applier, True
        applier.store()
        return applier

    def _close(self) -> None:
        if self._applier and self._is_open:
            self._is_open = False
            self._applier.target.close()

    async def _call(self, function: Callable[..., None], *arguments: object) -> None:
        async with self._shared.lock:
            await in_thread(function, *arguments)

    def _applied(self, commit: Commit) -> None:
        self._lag.applied(commit.unix_s, time.time())
        if self._interruption:
            _log.info("replication continues", stream=self._name)
        self._interruption = None

    async def _retry(self, work: Callable[[], Awaitable[None]]) -> None:
        backoff = Backoff(self._bounds.first_retry_s, self._bounds.longest_retry_s)
        while True:
            try:
                return await work()
            except Exception as error:  # noqa: BLE001 - one stream's fault must not end the others
                if self._interruption is None:
                    backoff.reset()
                self._interrupted(cause_of(error))
            await backoff.wait()

    def _interrupted(self, error: BorealError) -> None:
        before = self._interruption
        if before is None or before.error.message != error.message:
            _log.warning("replication is interrupted", stream=self._name, why=error.message)
        self._interruption = _Interruption(
            error=error,
            since=before.since if before else time.monotonic(),
        )
