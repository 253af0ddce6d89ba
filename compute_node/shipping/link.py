"""The writer's connection to one storage node."""

from __future__ import annotations

import asyncio
import math
from collections import deque
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from enum import Enum
from time import monotonic
from typing import Any, NoReturn

from boreal.concurrency.tasks import Backoff
from boreal.concurrency.waiting import until_beat_s
from boreal.errors import (
    BorealError,
    DiskFull,
    Internal,
    LineageNotAdopted,
    StaleEpoch,
    UnknownOutcome,
    UnknownVolume,
    Unreachable,
)
from boreal.observability import logs
from boreal.observability.histogram import Durations
from boreal.rpc import edge, framed_streams
from boreal.rpc.generated import storage_pb2, storage_pb2_grpc
from boreal.types import Lsn, NodeName, format_lsn
from compute_node.shipping.append_stream import AppendStream, parse_ack
from compute_node.shipping.commit_thread_state import (
    MAX_IN_FLIGHT,
    MAX_UNACKNOWLEDGED_BYTES,
    NANOSECONDS,
    Link,
    Span,
)
from compute_node.shipping.disk_fault import InjectedDiskFault
from compute_node.shipping.latency import Latencies
from compute_node.shipping.outbox import Batch, Outbox

_LATENCY_SMOOTHING = 1 / 8
_ROUND_TRIPS = 6
"""The number of empty appends whose shortest latency is taken for the network's round trip."""

_log = logs.Log()


class LinkState(Enum):
    """The state of the link to one storage node. `value` appears in status and metrics."""

    CONNECTING = "connecting"
    ADOPTING = "adopting"
    CATCHING_UP = "catching-up"
    STREAMING = "streaming"
    STOPPED = "stopped"


_TRANSITIONS: dict[LinkState, frozenset[LinkState]] = {
    LinkState.CONNECTING: frozenset({LinkState.ADOPTING, LinkState.STOPPED}),
    LinkState.ADOPTING: frozenset(
        {LinkState.CATCHING_UP, LinkState.STREAMING, LinkState.CONNECTING, LinkState.STOPPED}
    ),
    LinkState.CATCHING_UP: frozenset(
        {LinkState.STREAMING, LinkState.CONNECTING, LinkState.STOPPED}
    ),
    LinkState.STREAMING: frozenset(
        {LinkState.CATCHING_UP, LinkState.CONNECTING, LinkState.STOPPED}
    ),
    LinkState.STOPPED: frozenset(),
}


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkTiming:
    """Timeouts and intervals of a link."""

    connect_timeout_s: float = 1.0
    call_timeout_s: float = 3.0
    ack_timeout_s: float = 5.0
    """The link reconnects if the node does not acknowledge a batch in this time."""
    poll_interval_s: float = 0.1
    """How often the position of a node is polled while it catches up from its peers."""
    contact_interval_s: float = 0.5
    """The interval of an idle link's empty appends, whose acknowledgements renew the lease."""
    vdl_delay_s: float = 0.02
    """The delay until an idle writer sends its last VDL. A busy one sends it with each batch."""
    backoff_first_s: float = 0.1
    backoff_max_s: float = 0.5
    """The longest wait before a reconnect. It is short, because commits may need the node."""
    eviction_grace_s: float = 5.0
    """The time that a new writer gives the nodes to report before it evicts any."""


@dataclass(frozen=True, slots=True, kw_only=True)
class StorageAddress:
    """A storage node's name, with HOST:PORT of its StorageLog service and of its append stream."""

    name: NodeName
    log: str
    frames: str
    since_epoch: int = 0
    has_pages: bool = True


@dataclass(frozen=True, slots=True, kw_only=True)
class LinkReport:
    """The state and statistics of one link."""

    node: NodeName
    state: LinkState
    scl: Lsn
    ack_latency_us: int
    """The exponential moving average of the time from an append to its acknowledgement."""
    ack_p50_us: int
    ack_p99_us: int
    """The 99th percentile of the latency of recent non-empty appends; 0 if there were none."""
    shipped_bytes: int
    batches: int
    acks: Durations
    """Latencies of all non-empty appends."""
    evicted: bool = False
    """Whether the node lacks so much WAL that the other nodes no longer keep any for it."""
    disk_full: bool = False


class StorageLink:
    """Ships the WAL to one storage node.

    Invariants: batches are sent only while STREAMING, and each begins where the last one ended, or
    at the node's SCL if that is higher. The node answers them in order. A slow or failed node does
    not delay the other links.
    """

    def __init__(self, address: StorageAddress, outbox: Outbox, timing: LinkTiming) -> None:
        self.address = address
        """The node's address. A change takes effect at the next connection."""
        self.state = LinkState.CONNECTING
        self.injected_fault: InjectedDiskFault | None = None
        self._outbox = outbox
        self._buffer = outbox.buffer
        self._timing = timing
        self._scl = Lsn(0)
        self._stream: AppendStream | None = None
        self._in_flight: deque[Span] = deque()
        self._may_overlap = False
        """Whether the node has stored WAL without trouble, and may be sent a batch before it has
        answered the last. A refusal would fail all those that follow.
        """
        self._wants_probe = False
        """Whether the next batch is to follow an empty append, which measures the round trip. One
        that a timer sends would also measure the periodic work of the writer and the node.
        """
        self._round_trips_s: deque[float] = deque(maxlen=_ROUND_TRIPS)
        self._sent_at = 0.0
        self._sent_vdl = Lsn(0)
        self._fell_behind = asyncio.Event()
        self._backoff = Backoff(timing.backoff_first_s, timing.backoff_max_s)
        self._retry_now = asyncio.Event()
        self._fetched_at = -math.inf
        """The monotonic time at which the node was last seen to have fetched WAL from its peers."""
        self._departed = False
        self._always_lost = True
        """Whether every answer of the node so far was that it has no copy of the volume."""
        self.disk_full = False
        """Whether the node last said that its disk is full. Read only."""
        self._refused = False
        """Whether the node had no space for the last batch, which the next contact sends again."""
        self._ack_latency_s = 0.0
        self._latencies = Latencies()
        self.contact_at: float | None = None
        """The monotonic send time of the last acknowledged append. Read only."""
        self.heard_at: float | None = None
        """The monotonic time at which the node last reported its SCL. Read only."""
        self.shipped_bytes = 0
        """The WAL bytes sent to the node. Read only, as is `batches`."""
        self.batches = 0
        self._acks = Durations()

    @property
    def catch_up_lag_bytes(self) -> int:
        """The durable WAL that the node lacks, if it makes progress from its peers; else 0."""
        is_stuck = monotonic() - self._fetched_at > self._timing.ack_timeout_s
        if is_stuck or self.state is not LinkState.CATCHING_UP:
            return 0
        return self._outbox.vdl - self._scl

    @property
    def appends_in_flight(self) -> int:
        """The number of appends that the node has not answered yet."""
        return len(self._in_flight)

    @property
    def round_trip_s(self) -> float:
        """How long the node takes to answer an append that needs no sync; infinite if unknown."""
        is_known = self._round_trips_s and self.state is LinkState.STREAMING
        return min(self._round_trips_s) if is_known else math.inf

    def report(self, *, evicted: bool) -> LinkReport:
        """Return the link's current state and statistics, for status and metrics."""
        p50_us, p99_us = self._latencies.percentiles_us(monotonic(), 0.5, 0.99)
        return LinkReport(
            node=self.address.name,
            state=self.state,
            scl=self._scl,
            ack_latency_us=round(self._ack_latency_s * 1e6),
            ack_p50_us=p50_us,
            ack_p99_us=p99_us,
            shipped_bytes=self.shipped_bytes,
            batches=self.batches,
            acks=self._acks,
            evicted=evicted,
            disk_full=self.disk_full,
        )

    # --- the commit path -----------------------------------------------------------------------

    def kick(self) -> None:
        """Send the node the WAL that it lacks, as far as the batches in flight allow.

        Their acknowledgements send the rest.
        """
        while self.state is LinkState.STREAMING and self._has_room():
            if (start := self._sent_end) < self._buffer.start:
                self._may_overlap = False
                if not self._in_flight:
                    self._fell_behind.set()
                return
            if start >= self._outbox.group_commit.end or self._refused:
                return
            if self._wants_probe and self._may_overlap and len(self._in_flight) + 1 < MAX_IN_FLIGHT:
                self._wants_probe = False
                self._send(self._outbox.empty_batch(start))
            else:
                self._send(self._outbox.batch(start))

    @property
    def _sent_end(self) -> Lsn:
        return max(self._scl, self._in_flight[-1].end) if self._in_flight else self._scl

    def _has_room(self) -> bool:
        """Whether another batch may be sent.

        Unless groups overlap, a node has one batch of WAL in flight. A slow one then gets fewer and
        larger batches.
        """
        if self._stream is None or self._outbox.fenced is not None:
            return False
        if not self._may_overlap:
            return not self._in_flight
        limit_bytes = MAX_UNACKNOWLEDGED_BYTES if self._outbox.group_commit.interval_s else 1
        return len(self._in_flight) < MAX_IN_FLIGHT and self._sent_end - self._scl < limit_bytes

    def send_vdl(self) -> bool:
        """Send the VDL in an empty append, if needed. False means that the caller must retry."""
        if self.state is not LinkState.STREAMING or self._sent_vdl >= self._outbox.vdl:
            return True
        if not self._in_flight and self._scl >= self._buffer.end:
            self._send(self._outbox.batch(self._scl))
        return self._sent_vdl >= self._outbox.vdl

    def _keep_contact(self) -> None:
        """Send an idle node an empty append, or the WAL that it has refused."""
        is_idle = not self._in_flight and self._buffer.start <= self._scl
        self._wants_probe = True
        if is_idle and monotonic() - self._sent_at >= self._timing.contact_interval_s / 2:
            self._refused = False
            self._send(self._outbox.batch(self._scl))

    def _send(self, batch: Batch) -> None:
        if self._stream is None or self._outbox.fenced is not None:
            return
        self._sent_at, self._sent_vdl = monotonic(), batch.vdl
        self._in_flight.append(Span(batch.start, batch.end, self._sent_at))
        if size_bytes := batch.end - batch.start:
            self.shipped_bytes += size_bytes
            self.batches += 1
            self._outbox.batch_bytes.observe(size_bytes)
        delay_s = self.injected_fault.delay_s() if self.injected_fault else 0.0
        if delay_s is None:
            self._stream.end(
                Unreachable(f"the disk of {self.address.name} fails, as a client asked")
            )
        elif delay_s:
            self._may_overlap = False  # or the next batch would overtake this one
            asyncio.get_running_loop().call_later(delay_s, self._stream.write, batch.frame)
        else:
            self._stream.write(batch.frame)

    def _on_response(self, body: bytes) -> None:
        outbox = self._outbox
        try:
            acknowledged, disk_full = parse_ack(body)
        except DiskFull:
            if self._refused or len(self._in_flight) != 1:
                raise
            # An empty append needs no space and renews the lease, so reads go on.
            self._refused, self._may_overlap = True, False
            self._in_flight.clear()
            self._send(outbox.empty_batch(self._scl))
            return
        if (disk_full or self._refused) != self.disk_full:
            self.disk_full = not self.disk_full
            outbox.on_disks()
        if not self._in_flight:
            raise Internal(f"{self.address.name} sent an unexpected acknowledgement")
        scl, sent = outbox.counted(acknowledged), self._in_flight.popleft()
        if not max(sent.end, self._scl) <= scl <= self._buffer.end:
            raise Internal(
                f"{self.address.name} acknowledged {format_lsn(scl)}; it was sent the WAL up to "
                f"{format_lsn(sent.end)} of {format_lsn(self._buffer.end)}"
            )
        now = self.heard_at = monotonic()
        self.contact_at = sent.at
        self._observe(sent, now)
        if self.disk_full:
            self._may_overlap = False
        elif sent.start < sent.end and not self._in_flight:
            self._may_overlap = True
        self._scl = scl
        self._backoff.reset()
        # The VDL first: commits wait for it, and the next batch carries it.
        outbox.acked(self.address.name, scl)
        if self._sent_end < outbox.group_commit.end:
            self.kick()

    def _observe(self, sent: Span, now: float) -> None:
        latency_s = now - sent.at
        self._ack_latency_s += (latency_s - self._ack_latency_s) * _LATENCY_SMOOTHING
        if sent.start < sent.end:
            self._latencies.add(latency_s, now)
            self._acks.observe(latency_s)
        else:
            self._round_trips_s.append(latency_s)

    # --- the commit thread ---------------------------------------------------------------------

    @property
    def is_steady(self) -> bool:
        """Whether the commit thread can take over this streaming link."""
        return (
            self._stream is not None
            and self._stream.channel is not None
            and self._scl == self._outbox.scls.get(self.address.name)
            and not (self.disk_full or self._refused)
            and not (self.injected_fault and self.injected_fault.is_active)
        )

    def copy_to(self, link: Link) -> None:
        """Copy the connection and the batches in flight to the commit thread. Needs `is_steady`."""
        if self._stream is not None:
            link.channel = self._stream.channel
        link.in_flight.store(self._in_flight)
        link.may_overlap, link.wants_probe = self._may_overlap, self._wants_probe
        link.sent_vdl = self._sent_vdl

    def pause_reading(self) -> None:
        """Stop reading the node's responses, so that the commit thread can read them."""
        if self._stream is not None:
            self._stream.pause_reading()

    def copy_from(self, link: Link) -> None:
        """Take over the stopped commit thread's state and counters, and send its unsent bytes."""
        self._scl, self._in_flight = Lsn(link.scl), link.in_flight.load()
        self._may_overlap, self._wants_probe = bool(link.may_overlap), bool(link.wants_probe)
        self._sent_vdl = Lsn(link.sent_vdl)
        self._sent_at = max(self._sent_at, link.contact_ns / NANOSECONDS)
        if link.round_trip_ns:
            self._round_trips_s.append(link.round_trip_ns / NANOSECONDS)
        self.batches += link.batches
        self.shipped_bytes += link.shipped_bytes
        if link.heard_ns:
            self.heard_at = link.heard_ns / NANOSECONDS
            self.contact_at = link.contact_ns / NANOSECONDS
            self._backoff.reset()
        if counts := link.acks_us.by_bucket():
            acks = sum(counts.values())
            weight = 1 - (1 - _LATENCY_SMOOTHING) ** acks
            self._ack_latency_s += (link.acks_us.sum / acks / 1e6 - self._ack_latency_s) * weight
            self._latencies.add_counts(counts, monotonic())
            self._acks.add(link.acks_us.by_bit_length(), link.acks_us.sum)
        if self._stream is not None and (unsent := link.unsent):
            self._stream.write(unsent)

    def resume(self, unhandled: bytes) -> None:
        """Resume reading and sending after `copy_from`.

        `unhandled` are the bytes that the commit thread has received but not processed.
        """
        if self._stream is not None:
            self._stream.resume_reading()
            self._stream.data_received(unhandled)
        self.kick()

    # --- connection management -----------------------------------------------------------------

    async def run(self) -> None:
        """Stay connected until cancelled. Raises StaleEpoch if the node has fenced this writer."""
        try:
            while not self._departed:
                self._retry_now.clear()
                try:
                    await self._session()
                except StaleEpoch:
                    raise
                except BorealError as error:
                    self._lost(error)
                with suppress(TimeoutError):
                    async with asyncio.timeout(self._backoff.delay_s):
                        await self._retry_now.wait()
                self._backoff.increase()
        finally:
            self._transition(LinkState.STOPPED, "it is no longer needed")

    def retry_now(self) -> None:
        """Cut the backoff short, because the node may have refused an older membership epoch."""
        self._retry_now.set()

    def depart(self) -> None:
        """Ignore all further responses, because the node is no longer a member.

        Cancelling `run` is not enough: that takes time, and gRPC can swallow the cancellation.
        """
        self._departed = True
        if self._stream is not None:
            self._stream.end(Unreachable(f"{self.address.name} is no longer a member"))

    def _lost(self, error: BorealError) -> None:
        # A loss restarts the node's eviction limit. That must not happen with every new writer.
        if not isinstance(error, UnknownVolume) or self.heard_at is not None:
            self._always_lost = False
        if isinstance(error, UnknownVolume) and not (self._always_lost or self._departed):
            self._outbox.detach_thread()
            self._outbox.lost(self.address.name)
        if self.state is not LinkState.CONNECTING:
            self._transition(LinkState.CONNECTING, f"{error.code}: {error.message}")

    async def _session(self) -> NoReturn:
        """Serve one connection, and raise the error that ends it."""
        async with self._open_stream() as stream, edge.open_channel(self.address.log) as channel:
            stub = storage_pb2_grpc.StorageLogStub(channel)
            self._transition(LinkState.ADOPTING, "connected")
            self._scl = await self._adopt(stub)
            self._outbox.adopted(self.address.name, self._scl)
            while True:
                if self._scl < self._buffer.start:
                    self._transition(LinkState.CATCHING_UP, self._distance())
                    await self._catch_up(stub, stream)
                self._transition(LinkState.STREAMING, self._distance())
                self._fell_behind.clear()
                self.kick()
                self._keep_contact()
                await self._watch(stream)

    def _distance(self) -> str:
        return (
            f"at {format_lsn(self._scl)}, the buffer is "
            f"[{format_lsn(self._buffer.start)}, {format_lsn(self._buffer.end)})"
        )

    @asynccontextmanager
    async def _open_stream(self) -> AsyncIterator[AppendStream]:
        name, (host, _, port) = self.address.name, self.address.frames.rpartition(":")
        stream = AppendStream(name, self._on_response, self._outbox.detach_thread)
        try:
            async with asyncio.timeout(self._timing.connect_timeout_s):
                await framed_streams.connect(lambda: stream, host, int(port), native_tls=True)
        except (OSError, TimeoutError) as error:
            raise Unreachable(f"{name} cannot be reached at {host}:{port}: {error!r}") from error
        self._stream, self._in_flight, self._sent_vdl = stream, deque(), Lsn(0)
        self._sent_at, self._may_overlap, self._refused = 0.0, False, False
        try:
            yield stream
        finally:
            stream.end(Unreachable(f"the connection to {name} was dropped"))
            self._stream = None

    async def _adopt(self, stub: storage_pb2_grpc.StorageLogAsyncStub) -> Lsn:
        outbox = self._outbox
        request = storage_pb2.AdoptRequest(
            volume=outbox.ref,
            lineage=edge.lineage_to_wire(outbox.lineage),
        )
        with edge.calling(self.address.name, "Adopt"):
            position = await stub.Adopt(
                request, timeout=self._timing.call_timeout_s, wait_for_ready=True
            )
        outbox.log_starts_at(Lsn(position.start_lsn))
        return self._checked(position)

    async def _catch_up(
        self, stub: storage_pb2_grpc.StorageLogAsyncStub, stream: AppendStream
    ) -> None:
        """Wait until the node has fetched from its peers the WAL that has left the buffer."""
        outbox, name = self._outbox, self.address.name
        while self._scl < self._buffer.start:
            await asyncio.wait({stream.ended}, timeout=self._timing.poll_interval_s)
            if stream.ended.done():
                raise stream.ended.result()
            request = storage_pb2.GetPositionRequest(volume=outbox.ref)
            with edge.calling(name, "GetPosition"):
                position = await stub.GetPosition(request, timeout=self._timing.call_timeout_s)
            before, self._scl = self._scl, self._checked(position)
            if self._scl > before:
                self._fetched_at = monotonic()
            outbox.acked(name, self._scl)

    def _checked(self, position: storage_pb2.Position) -> Lsn:
        """The node's SCL, after checking that its WAL is this writer's."""
        if self._departed:
            raise Unreachable(f"{self.address.name} is no longer a member")
        self._outbox.detach_thread()
        self.heard_at = monotonic()
        if edge.lineage_from_wire(position.lineage) != self._outbox.lineage:
            raise LineageNotAdopted(f"{self.address.name} follows another lineage")
        scl = self._outbox.counted(position.scl)
        if scl > self._buffer.end:
            raise Internal(
                f"{self.address.name} has the WAL up to {format_lsn(position.scl)}, beyond what "
                f"its writer wrote: {format_lsn(self._buffer.end)}"
            )
        return scl

    async def _watch(self, stream: AppendStream) -> None:
        """Return when the node's SCL has left the buffer; raise if the connection fails."""
        loop = asyncio.get_running_loop()
        interval_s = min(self._timing.ack_timeout_s, self._timing.contact_interval_s)
        timer: asyncio.TimerHandle

        def tick() -> None:
            nonlocal timer
            # All links use the same ticks, so the process wakes once, not six times.
            timer = loop.call_later(until_beat_s(interval_s), tick)
            self._outbox.detach_thread()
            self._keep_contact()
            silent_s = monotonic() - self._in_flight[0].at if self._in_flight else 0.0
            if silent_s > self._timing.ack_timeout_s:
                stream.end(UnknownOutcome(f"{self.address.name} was silent for {silent_s:.1f} s"))

        timer = loop.call_later(until_beat_s(interval_s), tick)
        behind = asyncio.ensure_future(self._fell_behind.wait())
        either: set[asyncio.Future[Any]] = {stream.ended, behind}
        try:
            await asyncio.wait(either, return_when=asyncio.FIRST_COMPLETED)
        finally:
            timer.cancel()
            behind.cancel()
        if stream.ended.done():
            raise stream.ended.result()

    def _transition(self, to: LinkState, why: str) -> None:
        """Change the link's state, and log why. Raises Internal for an invalid transition."""
        if to not in _TRANSITIONS[self.state]:
            raise Internal(f"{self.address.name}: {self.state.value} does not lead to {to.value}")
        _log.info(
            "storage link", node=self.address.name, was=self.state.value, now=to.value, why=why
        )
        self._outbox.detach_thread()
        self.state = to
        self.disk_full = self.disk_full and to is not LinkState.CONNECTING
        self._outbox.on_disks()
