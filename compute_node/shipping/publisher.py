"""The writer's side of the Follow call: streams durable WAL to the readers from memory."""

from __future__ import annotations

import asyncio
import random
import time
from collections.abc import AsyncIterator, Callable, Iterable
from dataclasses import dataclass
from typing import NamedTuple, Protocol

from boreal.engines.postgres.wal.boundaries import RecordEnds
from boreal.errors import (
    MalformedRequest,
    NotNow,
    NotWriter,
    StaleEpoch,
    UnknownVolume,
)
from boreal.observability import logs
from boreal.rpc.generated import compute_pb2
from boreal.types import Epoch, InstanceName, Lsn, VolumeId, format_lsn
from compute_node.shipping.applied import Applied

MAX_PIECE_BYTES = 1024 * 1024
"""LogPiece.data, proto/compute.proto."""
BACKLOG_BYTES = 8 * 1024 * 1024
"""A reader that lags more reads the rest from storage."""
MAX_FOLLOWERS = 32
"""Two streams for each of 15 readers: an old one may still be closing."""
HEARD_S = 30.0
"""A reader's last report counts for this long: it keeps reading pages while its agent restarts."""
HEARTBEAT_S = 1.0
"""The keepalive interval of an idle writer."""
PAUSE_S = 0.001
"""The pause after each piece, per follower. A piece costs about 0.15 ms of CPU on each side
whatever its size, so the pause batches WAL. An isolated commit is not delayed.
"""
_FIRST_REPORT_S = 5.0

_log = logs.Log()


class RetainedLog(Protocol):
    """The recent WAL, as in `WalBuffer`."""

    start: Lsn
    end: Lsn

    def read(self, start: Lsn, end: Lsn) -> bytes:
        """The bytes [start, end). Raises BelowLogStart if they were dropped."""
        ...


@dataclass(frozen=True, slots=True, kw_only=True)
class FollowerStatus:
    """A reader's last reported state."""

    instance: InstanceName
    sent: Lsn
    replay: Lsn
    floor: Lsn
    """The reader's GC horizon: it requests no page at an older LSN. 0: not known yet."""
    oldest_xmin: int
    """As a 64-bit transaction id; 0: none."""
    lag_us: int
    """The age of the oldest WAL that it has received but not replayed."""


class _Heard(NamedTuple):
    """A reader's last report and its time."""

    report: compute_pb2.FollowerReport
    at: float


class _Blocked(NamedTuple):
    """An injected replica failure: WAL is withheld from `reader` ("": from all)."""

    reader: str = ""
    share: float = 0.0
    until: float = 0.0

    def concerns(self, reader: str, now: float) -> bool:
        """Whether WAL is withheld from `reader` during this second."""
        if now >= self.until or self.reader not in {"", reader}:
            return False
        return random.Random(f"{reader} {now:.0f}").random() < self.share  # noqa: S311 - a test's


class _Stream:
    """One follower's stream. Invariant: `durable_sent` is at most the publisher's durable LSN."""

    def __init__(self, first: compute_pb2.FollowerReport) -> None:
        self.instance = InstanceName(first.instance)
        self.report = first
        """The latest report."""
        self.sent = Lsn(first.from_lsn)
        """The follower has the WAL up to here, or will read it from storage."""
        self.told = Lsn(0)
        """The durable LSN last sent to it."""
        self.news = asyncio.Event()
        self.over = False


class Publisher:
    """Publishes the WAL of one writer incarnation.

    It reads from the shipper's WAL buffer and stores nothing itself. Commits never wait for it: a
    slow follower gets fewer and larger pieces, and one that lags by `BACKLOG_BYTES` has to read
    from storage.

    Invariant: every piece's `durable_lsn` is a record end at or below the VDL. Such records are in
    every later writer's WAL (`boreal.quorum`), so a reader never replays WAL that is lost.
    """

    def __init__(
        self,
        volume: VolumeId,
        epoch: Epoch,
        start: Lsn,
        log: RetainedLog,
        *,
        on_report: Callable[[], None] = lambda: None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """`start` is the durable record end at which this epoch's WAL begins.

        `log` is the shipper's WAL buffer. `on_report` is called after each report from a reader.
        """
        self._volume = volume
        self._epoch = epoch
        self._log = log
        self._on_report = on_report
        self._clock = clock
        self._began_at = clock()
        self._vdl = start
        self._ends = RecordEnds(start)
        self._heard: dict[InstanceName, _Heard] = {}
        self._awaited: set[InstanceName] = set()
        """The former writer's readers that have not reported yet."""
        self._awaited_xmin = 0
        """The xmin assumed for them."""
        self._applied = Applied()
        self._streams: dict[InstanceName, _Stream] = {}
        self._newest = compute_pb2.LogPiece()
        self._blocked = _Blocked()
        self._closed = False

    def block(self, reader: str, share: float, seconds: float) -> None:
        """Withhold WAL from `reader` ("": all) for `share` of the time. Replaces any earlier call.
        """
        self._blocked = _Blocked(reader, share, self._clock() + seconds)

    # --- the writer's side ---------------------------------------------------------------------

    def durable(self, vdl: Lsn) -> None:
        """Record a new VDL and wake the streams. On the commit path."""
        self._vdl = vdl
        for stream in self._streams.values():
            stream.news.set()

    @property
    def followers(self) -> tuple[FollowerStatus, ...]:
        """The connected readers, by name."""
        return tuple(
            FollowerStatus(
                instance=name,
                sent=stream.sent,
                replay=Lsn(stream.report.replay_lsn),
                floor=Lsn(stream.report.floor_lsn),
                oldest_xmin=stream.report.oldest_xmin,
                lag_us=stream.report.lag_us,
            )
            for name, stream in sorted(self._streams.items())
        )

    def floor(self) -> Lsn | None:
        """The oldest LSN at which a reader may request a page; None without readers.

        It is 0 during the first `REPORT_TTL_S`, as a new writer does not know its readers yet.
        """
        if self._clock() - self._began_at < HEARD_S:
            return Lsn(0)
        return min((Lsn(report.floor_lsn) for report in self._recent()), default=None)

    def await_readers(self, readers: Iterable[InstanceName], xmin: int) -> None:
        """Assume that `readers` need `xmin` until all have reported, for up to `REPORT_TTL_S`."""
        self._awaited = set(readers) - self._heard.keys()
        self._awaited_xmin = xmin

    def oldest_xmin(self) -> int:
        """The oldest xmin of any reader's snapshots, as a 64-bit id; 0: none."""
        if self._awaited and self._clock() - self._began_at < HEARD_S:
            return self._awaited_xmin
        return min((r.oldest_xmin for r in self._recent() if r.oldest_xmin), default=0)

    def applied(self, vdl: Lsn) -> Lsn:
        """The LSN, at most `vdl`, that all serving readers have replayed."""
        return self._applied.upto(vdl, self._clock())

    def close(self) -> None:
        """End every stream with NotWriter. Idempotent."""
        self._closed = True
        for stream in self._streams.values():
            stream.news.set()

    def _recent(self) -> list[compute_pb2.FollowerReport]:
        oldest = self._clock() - HEARD_S
        self._heard = {name: heard for name, heard in self._heard.items() if heard.at >= oldest}
        return [heard.report for heard in self._heard.values()]

    # --- a follower's side ---------------------------------------------------------------------

    async def follow(
        self, reports: AsyncIterator[compute_pb2.FollowerReport]
    ) -> AsyncIterator[compute_pb2.LogPiece]:
        """Serve one `Follow` call, until its reports end or the same reader connects again.

        Raises StaleEpoch, with this writer's epoch, if the reader's is older. Raises NotWriter if
        the reader's is newer or the publisher is closed.
        """
        stream = self._admit(await _first_of(reports))
        listening = asyncio.create_task(self._listen(stream, reports), name="follower reports")
        try:
            while not stream.over:
                self._check_open()
                if self._blocked.concerns(stream.instance, self._clock()):
                    await asyncio.sleep(HEARTBEAT_S)
                    yield self._sign_of_life(stream)
                    continue
                stream.news.clear()
                piece = self._next_piece(stream)
                if piece is None:
                    piece = await self._wait(stream)
                if piece is None:
                    continue
                yield piece
                if stream.told >= self._ends.last:
                    await asyncio.sleep(PAUSE_S * len(self._streams))
        finally:
            listening.cancel()
            if self._streams.get(stream.instance) is stream:
                del self._streams[stream.instance]
            _log.info("no longer followed", by=stream.instance, sent=format_lsn(stream.sent))

    def _check_open(self) -> None:
        if self._closed:
            raise NotWriter(f"the writer of epoch {self._epoch} has ended")

    def _admit(self, first: compute_pb2.FollowerReport) -> _Stream:
        self._check_open()
        if first.volume.volume_id != self._volume:
            raise UnknownVolume(f"volume {first.volume.volume_id} is not written here")
        if first.volume.epoch < self._epoch:
            raise StaleEpoch(
                f"the writer of epoch {first.volume.epoch} was followed by epoch {self._epoch}",
                promised_epoch=self._epoch,
            )
        if first.volume.epoch > self._epoch:
            raise NotWriter(
                f"the writer of epoch {self._epoch} was superseded by {first.volume.epoch}"
            )
        if not first.instance or first.from_lsn > self._log.end:
            raise MalformedRequest(f"nobody follows from {format_lsn(first.from_lsn)} on here")
        if len(self._streams) >= MAX_FOLLOWERS:
            raise NotNow(f"{MAX_FOLLOWERS} readers follow already")
        stream = _Stream(first)
        former = self._streams.get(stream.instance)
        if former is not None:
            former.over = True
            former.news.set()
        self._streams[stream.instance] = stream
        self._hear(stream, first)
        _log.info("followed", by=stream.instance, start=format_lsn(stream.sent))
        return stream

    def _hear(self, stream: _Stream, report: compute_pb2.FollowerReport) -> None:
        now = self._clock()
        stream.report = report
        self._heard[stream.instance] = _Heard(report, now)
        self._awaited.discard(stream.instance)
        if not self._blocked.concerns(stream.instance, now):  # else commits would wait for it
            self._applied.hear(
                stream.instance,
                Lsn(report.replay_lsn),
                lag_s=report.lag_us / 1e6,
                durable=self._round(),
                now=now,
            )
        self._on_report()

    async def _listen(
        self, stream: _Stream, reports: AsyncIterator[compute_pb2.FollowerReport]
    ) -> None:
        try:
            async with asyncio.timeout(HEARD_S) as patience:
                async for report in reports:
                    self._hear(stream, report)
                    patience.reschedule(asyncio.get_running_loop().time() + HEARD_S)
        except TimeoutError:
            _log.warning("a follower went silent", instance=stream.instance)
        finally:
            stream.over = True
            stream.news.set()

    async def _wait(self, stream: _Stream) -> compute_pb2.LogPiece | None:
        """Wait for new WAL; return a keepalive if none comes in time."""
        try:
            async with asyncio.timeout(HEARTBEAT_S):
                await stream.news.wait()
        except TimeoutError:
            return self._sign_of_life(stream)
        return None

    @staticmethod
    def _sign_of_life(stream: _Stream) -> compute_pb2.LogPiece:
        return compute_pb2.LogPiece(start_lsn=stream.sent, durable_lsn=stream.told)

    def _next_piece(self, stream: _Stream) -> compute_pb2.LogPiece | None:
        durable = self._round()
        if durable <= stream.told:
            return None
        start = max(stream.sent, self._log.start)
        if durable - start > BACKLOG_BYTES:
            start = durable
        end = max(start, min(durable, Lsn(start + MAX_PIECE_BYTES)))
        # Announce the durable LSN with the last piece only: the reader reads up to it at once.
        told = durable if end >= durable else stream.told
        stream.sent, stream.told = end, told
        return self._piece(start, end, told)

    def _piece(self, start: Lsn, end: Lsn, told: Lsn) -> compute_pb2.LogPiece:
        """Build a piece, shared by all followers at the same position."""
        newest = self._newest
        if end == start:
            return compute_pb2.LogPiece(start_lsn=start, durable_lsn=told)
        if (newest.start_lsn, newest.durable_lsn) != (start, told):
            newest = self._newest = compute_pb2.LogPiece(
                start_lsn=start, data=self._log.read(start, end), durable_lsn=told
            )
        return newest

    def _round(self) -> Lsn:
        """The last durable record end that can be found in the buffer."""
        for start in self._ends.looks(self._vdl):
            if start < self._log.start:
                break  # no longer buffered; later records will show an end
            if self._ends.look(start, self._log.read(start, self._vdl)):
                break
        return self._ends.last


async def _first_of(
    reports: AsyncIterator[compute_pb2.FollowerReport],
) -> compute_pb2.FollowerReport:
    try:
        async with asyncio.timeout(_FIRST_REPORT_S):
            return await anext(reports)
    except (TimeoutError, StopAsyncIteration):
        raise MalformedRequest("whoever follows says first who it is") from None
