"""The writer's side of the Follow call: streams durable WAL to the readers from memory."""

from __future__ import annotations

import asyncio
import time
from collections.abc import AsyncGenerator, AsyncIterator, Callable, Iterable
from typing import NamedTuple

from boreal.concurrency.waiting import until_beat_s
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
from compute_node.engines.injected_faults import BlockedReader
from compute_node.engines.live_wal.pacing import Pacing
from compute_node.engines.live_wal.remote_apply import RemoteApply
from compute_node.shipping.durable_wal import Cursor, DurableWal
from compute_node.shipping.wal_buffer import WalBuffer

MAX_FOLLOWERS = 32
"""The limit on Follow calls: two for each of 15 readers, as an old one may still be closing."""
REPORT_TTL_S = 30.0
"""How long a reader's last report counts. A reader keeps reading pages while its agent restarts."""
HEARTBEAT_S = 1.0
"""The keepalive interval of an idle writer."""
_FIRST_REPORT_S = 5.0

_log = logs.Log()


class _Report(NamedTuple):
    """A reader's last report and its time."""

    report: compute_pb2.FollowerReport
    at: float


class _Xmin(NamedTuple):
    """A reported xmin and its time."""

    xmin: int
    at: float


class _Stream(Cursor):
    """One follower's stream. Invariant: `durable_sent` is at most the publisher's durable LSN."""

    def __init__(self, first: compute_pb2.FollowerReport) -> None:
        super().__init__(Lsn(first.from_lsn))
        self.instance = InstanceName(first.instance)
        self.report = first
        """The follower's latest report."""
        self.wake = asyncio.Event()
        self.over = False


class Publisher:
    """Publishes the WAL of one writer incarnation.

    It reads from the shipper's WAL buffer and stores nothing itself. Commits never wait for it: a
    slow follower gets fewer and larger pieces, and one that lags by `BACKLOG_BYTES` has to read
    from storage.

    WAL goes out in batches, the same for all followers: at once if there was none for a pause, or
    while a commit waits for the readers; else at the end of the pause (`pacing`).

    Invariant: every piece's `durable_lsn` is a record end at or below the VDL. Such records are in
    every later writer's WAL (`boreal.quorum`), so a reader never replays WAL that is lost.
    """

    def __init__(
        self,
        volume: VolumeId,
        epoch: Epoch,
        start: Lsn,
        log: WalBuffer,
        *,
        on_report: Callable[[], None] = lambda: None,
        commit_waits: Callable[[], bool] = lambda: False,
        on_pause: Callable[[bool], None] = lambda _pauses: None,
        clock: Callable[[], float] = time.monotonic,
    ) -> None:
        """`start` is the durable record end at which this epoch's WAL begins.

        `log` is the shipper's WAL buffer. `on_report` is called after each report from a reader.
        `commit_waits` tells whether a remote_apply commit is in progress.

        `on_pause` is called with True when a pause begins. Unless a commit waits, calls of
        `durable` may then be left out until `on_pause(False)`, which must make up for them.
        """
        self._volume = volume
        self._epoch = epoch
        self._wal = DurableWal(log, RecordEnds(start))
        """The WAL that followers may get. Its `vdl` is the end of the last batch."""
        self._vdl = start
        self._timer: asyncio.TimerHandle | None = None
        """The timer that ends the pause after a batch, or else sends the next keepalives."""
        self._pauses = False
        self._pacing = Pacing()
        self._commit_waits = commit_waits
        self._on_report = on_report
        self._on_pause = on_pause
        self._clock = clock
        self._began_at = clock()
        self._reports: dict[InstanceName, _Report] = {}
        self._xmins: dict[str, _Xmin] = {}
        """The last xmin that each reader and each secondary region has reported."""
        self._awaited: set[str] = set()
        """The former writer's readers and secondaries that have not reported yet."""
        self._awaited_xmin = 0
        """The xmin assumed for the readers and secondaries that have not reported yet."""
        self._applied = RemoteApply()
        self._streams: dict[InstanceName, _Stream] = {}
        self._blocked = BlockedReader()
        self._closed = False

    def block(self, reader: str, share: float, seconds: float) -> None:
        """Inject a fault: withhold WAL from `reader` for `share` of the next `seconds`.

        An empty name means all readers. Each call replaces the previous fault.
        """
        self._blocked = BlockedReader(reader, share, self._clock() + seconds)

    # --- the writer's side ---------------------------------------------------------------------

    def durable(self, vdl: Lsn) -> None:
        """Record a new VDL, and send a batch if one is due. This runs on the commit path."""
        self._vdl = vdl
        if not self._pauses or self._commit_waits():
            self._send_batch()  # also without followers, since its pause spares wakeups
        elif not self._streams:
            self._wal.vdl = vdl

    @property
    def replayable(self) -> Lsn:
        """The LSN that readers can replay to: the end of the last whole record in the last WAL
        batch.

        The VDL may lie inside a record.
        """
        return self._wal.record_end()

    @property
    def followers(self) -> tuple[compute_pb2.FollowerStatus, ...]:
        """The status of each connected reader, sorted by name."""
        return tuple(
            compute_pb2.FollowerStatus(
                instance=name,
                sent_lsn=stream.sent,
                replay_lsn=stream.report.replay_lsn,
                floor_lsn=stream.report.floor_lsn,
                oldest_xmin=stream.report.oldest_xmin,
                lag_us=stream.report.lag_us,
            )
            for name, stream in sorted(self._streams.items())
        )

    def gc_horizon(self) -> Lsn | None:
        """The oldest LSN at which a reader may request a page; None without readers.

        It is 0 during the first `REPORT_TTL_S`, as a new writer does not know its readers yet.
        """
        if self._clock() - self._began_at < REPORT_TTL_S:
            return Lsn(0)
        return min((Lsn(report.floor_lsn) for report in self._recent()), default=None)

    def await_readers(self, readers: Iterable[str], xmin: int) -> None:
        """Assume that `readers` need `xmin` until all have reported, for up to `REPORT_TTL_S`."""
        self._awaited = set(readers) - self._xmins.keys()
        self._awaited_xmin = xmin

    def oldest_xmin(self) -> int:
        """The oldest xmin of any reader's snapshots, as a 64-bit id; 0: none."""
        if self._awaited and self._clock() - self._began_at < REPORT_TTL_S:
            return self._awaited_xmin
        oldest = self._clock() - REPORT_TTL_S
        self._xmins = {name: entry for name, entry in self._xmins.items() if entry.at >= oldest}
        return min((entry.xmin for entry in self._xmins.values() if entry.xmin), default=0)

    def record_xmin(self, name: str, xmin: int) -> None:
        """Record the xmin of a reader, or of the readers of a secondary region."""
        self._xmins[name] = _Xmin(xmin, self._clock())
        self._awaited.discard(name)

    def applied(self, vdl: Lsn) -> Lsn:
        """The LSN, at most `vdl`, that all serving readers have replayed."""
        return self._applied.upto(vdl, self._clock())

    def close(self) -> None:
        """End every reader's stream with NotWriter, once it has sent all durable WAL.
        Idempotent.
        """
        self._closed = True
        self._commit_waits = lambda: False  # its file is about to be unmapped
        self._send_batch()

    def _recent(self) -> list[compute_pb2.FollowerReport]:
        oldest = self._clock() - REPORT_TTL_S
        self._reports = {name: entry for name, entry in self._reports.items() if entry.at >= oldest}
        return [entry.report for entry in self._reports.values()]

    # --- pacing --------------------------------------------------------------------------------

    def _send_batch(self) -> None:
        """Wake every stream to send what is durable, or a keepalive if that is nothing new."""
        size_bytes, self._wal.vdl = self._vdl - self._wal.vdl, self._vdl
        for stream in self._streams.values():
            stream.wake.set()
        self._set_timer(size_bytes)

    def _end_pause(self) -> None:
        self._timer, self._pauses = None, False
        self._on_pause(False)
        if self._timer is not None:  # that has called `durable`, which has sent a batch
            return
        if self._vdl > self._wal.vdl:
            self._send_batch()
        else:
            self._set_timer(0)

    def _set_timer(self, batch_bytes: int) -> None:
        """Start the pause after a batch, or the keepalive timer if `batch_bytes` is 0."""
        if self._timer is not None:
            self._timer.cancel()
        self._timer, self._pauses = None, False
        if self._closed or not (self._streams or batch_bytes):
            return
        loop, self._pauses = asyncio.get_running_loop(), batch_bytes > 0
        if self._pauses:
            readers = len(self._streams)
            pause_s = self._pacing.pause_after(batch_bytes, readers=readers, now=self._clock())
            self._timer = loop.call_later(pause_s, self._end_pause)
            self._on_pause(True)
        else:
            self._timer = loop.call_later(until_beat_s(HEARTBEAT_S), self._send_batch)

    # --- a follower's side ---------------------------------------------------------------------

    async def follow(
        self, reports: AsyncIterator[compute_pb2.FollowerReport]
    ) -> AsyncGenerator[compute_pb2.LogPiece]:
        """Serve one `Follow` call, until its reports end or the same reader connects again.

        Raises StaleEpoch, with this writer's epoch, if the reader's is older. Raises NotWriter if
        the reader's is newer or the publisher is closed.
        """
        stream = self._admit(await _first_of(reports))
        listening = asyncio.create_task(self._listen(stream, reports), name="follower reports")
        try:
            while not stream.over:
                if self._blocked.concerns(stream.instance, self._clock()):
                    self._check_open()
                    await asyncio.sleep(HEARTBEAT_S)
                    yield stream.keepalive()
                    continue
                stream.wake.clear()
                yield self._next_piece(stream)
                if self._wal.is_sent(stream) and not stream.wake.is_set():
                    self._check_open()
                    await stream.wake.wait()
        finally:
            listening.cancel()
            if self._streams.get(stream.instance) is stream:
                del self._streams[stream.instance]
            _log.info("follower disconnected", reader=stream.instance, sent=format_lsn(stream.sent))

    def _next_piece(self, stream: _Stream) -> compute_pb2.LogPiece:
        # A reader that catches up must count for remote_apply as soon as it admits clients.
        unawaited = self._applied.counts(stream.instance) and not self._commit_waits()
        piece = self._wal.next_piece(stream, unawaited=unawaited)
        return piece or stream.keepalive(unawaited=unawaited)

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
        if not first.instance or first.from_lsn > self._wal.log.end:
            raise MalformedRequest(f"invalid Follow request from {format_lsn(first.from_lsn)}")
        if len(self._streams) >= MAX_FOLLOWERS:
            raise NotNow(f"{MAX_FOLLOWERS} readers follow already")
        stream = _Stream(first)
        former = self._streams.get(stream.instance)
        if former is not None:
            former.over = True
            former.wake.set()
        self._streams[stream.instance] = stream
        if self._timer is None:
            self._set_timer(0)
        self._record_report(stream, first)
        _log.info("follower connected", reader=stream.instance, start=format_lsn(stream.sent))
        return stream

    def _record_report(self, stream: _Stream, report: compute_pb2.FollowerReport) -> None:
        now = self._clock()
        stream.report = report
        self._reports[stream.instance] = _Report(report, now)
        self.record_xmin(stream.instance, report.oldest_xmin)
        if not self._blocked.concerns(stream.instance, now):  # else commits would wait for it
            self._applied.hear(
                stream.instance,
                Lsn(report.replay_lsn),
                lag_s=report.lag_us / 1e6,
                durable=self._wal.record_end(),
                now=now,
            )
        self._on_report()

    async def _listen(
        self, stream: _Stream, reports: AsyncIterator[compute_pb2.FollowerReport]
    ) -> None:
        try:
            async with asyncio.timeout(REPORT_TTL_S) as timeout:
                async for report in reports:
                    self._record_report(stream, report)
                    timeout.reschedule(asyncio.get_running_loop().time() + REPORT_TTL_S)
        except TimeoutError:
            _log.warning("a follower went silent", instance=stream.instance)
        finally:
            stream.over = True
            stream.wake.set()


async def _first_of(
    reports: AsyncIterator[compute_pb2.FollowerReport],
) -> compute_pb2.FollowerReport:
    try:
        async with asyncio.timeout(_FIRST_REPORT_S):
            return await anext(reports)
    except TimeoutError, StopAsyncIteration:
        raise MalformedRequest("the follower sent no initial report") from None
