"""The writer's side of the Follow call: lets readers replicate, and maps LSNs to GTID sets.

The binlog itself goes from server to server. MySQL sends a transaction only after the binlog's
sync, which waits for the write quorum, so even a deposed writer sends nothing that is not durable.
"""

from __future__ import annotations

import asyncio
import re
import secrets
import time
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import suppress
from typing import Final, NoReturn

import pymysql

from boreal.concurrency.tasks import task_group
from boreal.errors import MalformedRequest, NotNow, NotWriter, UnknownVolume
from boreal.names import MAX_INSTANCES
from boreal.observability import logs
from boreal.rpc.generated.compute_pb2 import (
    BinlogSource,
    FollowerReport,
    FollowerStatus,
    LogPiece,
)
from boreal.types import Lsn, VolumeId
from compute_node.config import ComputeConfig
from compute_node.engines.injected_faults import BlockedReader
from compute_node.engines.mysql.replication.purge_hold import PurgeHold
from compute_node.engines.mysql.server.accounts import REPLICATION
from compute_node.engines.mysql.server.password_rules import set_password
from compute_node.engines.mysql.server.server import Mysqld
from compute_node.engines.mysql.server.session import Session

KEEPALIVE_S: Final = 1.0
MARK_S: Final = 0.1
"""The least time between two messages that tell readers the GTID set of a durable LSN.

It is the resolution of a reader's reported lag.
"""
_COMMITTING_S: Final = 1
"""How long to wait for commits in progress when reading the GTID set of a durable LSN.

A commit that takes longer is waiting for the write quorum, and is left to a later set.
"""
_SILENT_S: Final = 30.0
_RETRY_S: Final = 1.0
_MAX_STREAMS: Final = 2 * MAX_INSTANCES
"""The most Follow calls at a time: two per reader, whose former call may still be closing."""
PASSWORD_BYTES: Final = 24
"""The random bytes in a replication password: in Base64, the 32 characters that MySQL allows."""
_OWNER: Final = re.compile(r"#\d+")
"""The thread id after each GTID in `gtid_owned`."""

_log = logs.Log()


class _Stream:
    """The state of one reader's Follow call."""

    def __init__(self, report: FollowerReport) -> None:
        self.report = report
        """The reader's latest report."""
        self.sent = Lsn(0)
        self.wake = asyncio.Event()


class Publisher:
    """Serves the readers of one writer.

    It sends marks: a durable LSN with a GTID set that has every commit up to it. A reader that has
    applied the set has replayed the LSN. Marks are made only while there are readers and the VDL
    moves, and commits never wait for them.
    """

    def __init__(self, volume: VolumeId, config: ComputeConfig, vdl: Lsn) -> None:
        self._volume = volume
        self._config = config
        self._vdl = vdl
        self._source: BinlogSource | None = None
        """The port and the password for readers; None while they cannot log in."""
        self._mark = LogPiece()
        self._streams: list[_Stream] = []
        self._mark_due = asyncio.Event()
        self._blocked = BlockedReader()
        self._purge = PurgeHold()
        self._regions: dict[str, tuple[Lsn, float]] = {}
        """The oldest snapshot of each secondary region's readers, and when it was reported."""

    def block(self, reader: str, share: float, seconds: float) -> None:
        """Suspend the replication of `reader` ("": all) for `share` of the time."""
        self._blocked = BlockedReader(reader, share, time.monotonic() + seconds)
        self._wake_streams()

    def durable(self, vdl: Lsn) -> None:
        """Record a new VDL. On the commit path."""
        self._vdl = vdl
        if self._streams:
            self._mark_due.set()

    def record_snapshot(self, region: str, lsn: int) -> None:
        """Record the LSN of the oldest snapshot in a secondary region; 0 if it has no readers."""
        self._regions[region] = Lsn(lsn), time.monotonic()

    def oldest_snapshot(self) -> Lsn:
        """The LSN of the oldest snapshot of any reader that is not silent; 0 without one."""
        since = time.monotonic() - _SILENT_S
        remote = (lsn for lsn, reported_at in self._regions.values() if reported_at >= since)
        local = (Lsn(stream.report.oldest_xmin) for stream in self._streams)
        return min(filter(None, (*local, *remote)), default=Lsn(0))

    @property
    def followers(self) -> list[FollowerStatus]:
        """The connected readers, by name."""
        newest = {stream.report.instance: stream for stream in self._streams}
        return [
            FollowerStatus(
                instance=name,
                sent_lsn=stream.sent,
                replay_lsn=stream.report.replay_lsn,
                floor_lsn=stream.report.oldest_xmin,  # shown as OLDEST_READ_VIEW_LSN
                oldest_xmin=self._purge.transaction_id(stream.report.oldest_xmin),
                lag_us=stream.report.lag_us,
            )
            for name, stream in sorted(newest.items())
        ]

    @property
    def password(self) -> str:
        """The replication account's password. NotWriter unless this writer serves readers."""
        return self._require_source().password

    async def admit_readers(self, mysqld: Mysqld) -> None:
        """Set a new replication password. Call it while clients are still held back.

        A replica that reconnects by itself then cannot reach another volume at the same address.
        """
        password = secrets.token_urlsafe(PASSWORD_BYTES)
        transport = "NONE" if self._config.tls_dir is None else "SSL"
        with mysqld.own_session() as session:
            await session.execute("SET SESSION sql_log_bin = OFF")
            change = f"ALTER USER %s IDENTIFIED BY %s REQUIRE {transport} ACCOUNT UNLOCK"
            await set_password(session, change, REPLICATION, password)
        self._source = BinlogSource(port=self._config.postgres_port, password=password)

    async def run(self, mysqld: Mysqld) -> NoReturn:
        """Publish the GTID set of the VDL to the readers as it advances, until cancelled.

        Meanwhile their snapshots hold back the purge.
        """
        try:
            while True:
                try:
                    with mysqld.own_session() as session:
                        async with task_group() as tasks:
                            hold = self._purge.run(session, lambda: self._vdl, self.oldest_snapshot)
                            tasks.spawn(hold, "purge hold")
                            await self._publish(session)
                except pymysql.Error as error:
                    _log.warning("cannot serve readers for now", reason=str(error))
                    await asyncio.sleep(_RETRY_S)
        finally:
            self._source = None
            self._wake_streams()

    async def _publish(self, session: Session) -> NoReturn:
        while True:
            while not self._streams or self._mark.durable_lsn == self._vdl:
                self._mark_due.clear()
                await self._mark_due.wait()
            vdl = self._vdl
            self._mark = LogPiece(durable_lsn=vdl, gtids=await _committed_gtids(session))
            self._wake_streams()
            await asyncio.sleep(MARK_S)

    def _wake_streams(self) -> None:
        for stream in self._streams:
            stream.wake.set()

    async def follow(self, reports: AsyncIterator[FollowerReport]) -> AsyncGenerator[LogPiece]:
        """Serve a reader's Follow call: yield the binlog source, then LSNs' GTID sets and
        keepalives.

        Raises NotWriter unless this writer serves readers.
        """
        stream = self._admit(await _next_report(reports))
        listening = asyncio.create_task(_listen(stream, reports), name="follower reports")
        asked_at, told = self._vdl, None
        try:
            while told is None or not listening.done():
                stream.wake.clear()
                if (source := self._source_for(stream.report.instance)) != told:
                    told = source
                    yield LogPiece(source=source)
                    continue
                mark = self._mark
                if mark.durable_lsn >= asked_at and mark.durable_lsn > stream.sent:
                    stream.sent = Lsn(mark.durable_lsn)
                    yield mark
                    continue
                try:
                    async with asyncio.timeout(KEEPALIVE_S):
                        await stream.wake.wait()
                except TimeoutError:
                    yield LogPiece()
        finally:
            listening.cancel()
            self._streams.remove(stream)
            _log.info("follower disconnected", reader=stream.report.instance)

    def _source_for(self, reader: str) -> BinlogSource:
        source, suspended = self._require_source(), self._blocked.concerns(reader, time.monotonic())
        return BinlogSource(port=source.port, password=source.password, suspended=suspended)

    def _require_source(self) -> BinlogSource:
        if self._source is None:
            raise NotWriter("this writer does not serve yet, or no longer")
        return self._source

    def _admit(self, first: FollowerReport | None) -> _Stream:
        if first is None or not first.instance:
            raise MalformedRequest("the follower sent no initial report")
        if first.volume.volume_id != self._volume:
            raise UnknownVolume(f"volume {first.volume.volume_id} is not written here")
        self._require_source()
        if len(self._streams) >= _MAX_STREAMS:
            raise NotNow(f"{_MAX_STREAMS} readers follow already")
        stream = _Stream(first)
        self._streams.append(stream)
        self._mark_due.set()
        _log.info("follower connected", reader=first.instance)
        return stream


async def _committed_gtids(session: Session) -> str:
    """The GTIDs of all commits that are durable now, including those that MySQL is finishing."""
    ((owned, executed),) = await session.execute(
        "SELECT @@global.gtid_owned, @@global.gtid_executed"
    )
    if owned:
        ((_, executed),) = await session.execute(
            "SELECT wait_for_executed_gtid_set(%s, %s), @@global.gtid_executed",
            (_OWNER.sub("", owned), _COMMITTING_S),
        )
    return str(executed)


async def _next_report(reports: AsyncIterator[FollowerReport]) -> FollowerReport | None:
    with suppress(TimeoutError):
        async with asyncio.timeout(_SILENT_S):
            return await anext(reports, None)
    return None


async def _listen(stream: _Stream, reports: AsyncIterator[FollowerReport]) -> None:
    """Record the reader's reports until it is gone or silent."""
    while (report := await _next_report(reports)) is not None:
        report.instance = stream.report.instance
        stream.report = report
    stream.wake.set()
