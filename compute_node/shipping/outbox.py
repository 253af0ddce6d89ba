"""State shared by a shipper's links: the WAL buffer, the batches cut from it, and the VDL.

It has no I/O: the links send, and report acknowledgements to it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from time import monotonic

from boreal.errors import StaleEpoch
from boreal.observability.histogram import Sizes
from boreal.quorum import DurabilityTracker, Lineage, Members, epoch_of
from boreal.rpc import edge
from boreal.rpc.frames import MAX_APPEND_BYTES, frame
from boreal.rpc.generated import common_pb2, storage_pb2
from boreal.types import Lsn, NodeName, VolumeId
from compute_node.shipping.commit_latency import CommitLatency
from compute_node.shipping.commit_thread_state import ThreadState
from compute_node.shipping.group_commit import GroupCommit
from compute_node.shipping.wal_buffer import WalBuffer

SLACK_BYTES = MAX_APPEND_BYTES
"""The WAL accepted after the outbox is `full`: a producer can pause only between messages."""
_RESERVED_BYTES = 4 * MAX_APPEND_BYTES
"""How far the commit thread may get ahead of Python's view of the buffer. That much of the oldest
WAL is dropped early, but at most a quarter of the buffer.
"""

_DATA_TAG = bytes([storage_pb2.AppendRequest.DATA_FIELD_NUMBER << 3 | 2])
"""The protobuf tag of `AppendRequest.data` (protobuf.dev/programming-guides/encoding)."""


def _varint(number: int) -> bytes:
    encoded = bytearray()
    while number > 0x7F:
        encoded.append(number & 0x7F | 0x80)
        number >>= 7
    encoded.append(number)
    return bytes(encoded)


@dataclass(frozen=True, slots=True)
class Batch:
    """One framed AppendRequest, shared by all nodes that were sent the WAL up to `start`."""

    start: Lsn
    end: Lsn
    vdl: Lsn
    frame: bytes


class Outbox:
    """The outgoing WAL of one writer incarnation.

    Invariants: the VDL advances only by acknowledgements of a write quorum; all WAL above it is in
    the buffer; once `fenced`, nothing is accepted or sent and the VDL is frozen.
    """

    def __init__(
        self,
        *,
        volume: VolumeId,
        lineage: Lineage,
        start: Lsn,
        tracker: DurabilityTracker,
        buffer_bytes: int,
        on_vdl: Callable[[Lsn], None],
        group_commit: GroupCommit,
        is_copy: bool = False,
    ) -> None:
        self.volume = volume
        self.lineage = lineage
        self.pgmrpl = Lsn(0)
        self.on_disks: Callable[[], None] = lambda: None
        """Called by a link whose state or whose node's `disk_full` has changed."""
        self.detach_thread: Callable[[], None] = lambda: None
        """Called by a link before it changes anything that the commit thread may be using."""
        self._is_copy = is_copy
        self.fenced: StaleEpoch | None = None
        self.buffer = WalBuffer(start, buffer_bytes + SLACK_BYTES)
        """The buffer of recent WAL. Read only; `push` adds to it."""
        self.batch_bytes = Sizes(8, 20)
        """A histogram of the WAL bytes per append."""
        self.commit_latency = CommitLatency()
        self._buffer_bytes = buffer_bytes
        self._tracker = tracker
        self._log_start = Lsn(0)
        """The highest start of the WAL that any member has reported."""
        self._on_vdl = on_vdl
        self._header = storage_pb2.AppendRequest(volume=edge.volume_ref(volume, lineage.last.epoch))
        self._newest: Batch | None = None
        self.group_commit = group_commit
        """Decides when WAL may be sent."""

    @property
    def vdl(self) -> Lsn:
        """The LSN up to which the WAL is durable on a write quorum."""
        return self._tracker.vdl

    @property
    def ref(self) -> common_pb2.VolumeRef:
        """The volume and the epochs that every request carries. Read only."""
        return self._header.volume

    @property
    def full(self) -> bool:
        """Whether the WAL that is not yet durable fills the buffer."""
        return self.buffer.pending_bytes >= self._buffer_bytes

    @property
    def roomy(self) -> bool:
        """Whether the WAL that is not yet durable fills at most half of the buffer."""
        return self.buffer.pending_bytes <= self._buffer_bytes // 2

    def push(self, start: Lsn, data: bytes) -> None:
        """Add WAL. Raises StaleEpoch once fenced."""
        if self.fenced is not None:
            raise self.fenced
        self.buffer.push(start, data)
        self.group_commit.arrived(self.buffer.end)
        self.commit_latency.arrived(self.buffer.end, monotonic())

    def batch(self, at: Lsn) -> Batch:
        """Return the next batch for a node, from `at` on: WAL that group commit allows to send.

        It has at most `MAX_APPEND_BYTES`. An empty batch carries only the VDL.
        """
        end, newest = self.group_commit.end, self._newest
        if not at <= end <= at + MAX_APPEND_BYTES:
            end = at if end < at else Lsn(at + MAX_APPEND_BYTES)
        if newest is not None and newest.start == at and newest.end == end and at < end:
            return newest
        header, vdl = self._header, self.vdl
        header.start_lsn, header.vdl, header.pgmrpl = at, vdl, self.pgmrpl
        data = self.buffer.read(at, end)
        # The data field is appended by hand (protobuf allows any field order), because a reused
        # message object retains every string it was ever given.
        body = b"".join((header.SerializeToString(), _DATA_TAG, _varint(len(data)), data))
        self._newest = Batch(at, end, vdl, frame(body))
        return self._newest

    def empty_batch(self, at: Lsn) -> Batch:
        """A batch without WAL, which a node answers without a sync, even on a full disk."""
        header = self._header
        header.start_lsn, header.vdl, header.pgmrpl = at, self.vdl, self.pgmrpl
        return Batch(at, at, self.vdl, frame(header.SerializeToString()))

    def set_reclaim_lsn(self, lsn: Lsn) -> None:
        """Set the `reclaim_lsn` of all further AppendRequests."""
        self._header.reclaim_lsn = lsn

    def counted(self, scl: int) -> Lsn:
        """Return a node's `scl` as it counts for the VDL.

        When WAL that is durable elsewhere is copied, as in a restore, that is at most the buffer's
        end. A node may then be ahead, because an earlier attempt wrote the same bytes.
        """
        return Lsn(min(scl, self.buffer.end) if self._is_copy else scl)

    def set_members(self, members: Members) -> set[NodeName]:
        """Set the nodes that count for the VDL, and the membership epoch that requests carry.

        Returns the nodes whose reported SCLs were discarded.
        """
        self._header.volume.membership_epoch, self._newest = epoch_of(members), None
        return self._tracker.set_members(members)

    def log_starts_at(self, lsn: Lsn) -> None:
        """Record the start of a member's WAL, as the assumed SCL of a node that never reports."""
        self._tracker.kept_from = self._log_start = max(self._log_start, lsn)

    def adopted(self, node: NodeName, scl: Lsn) -> None:
        """Record that `node` has adopted this lineage and is at `scl`."""
        if self.fenced is None:
            self._advance(self.vdl, self._tracker.adopted(node, scl))

    def lost(self, node: NodeName) -> None:
        """Record that `node` has lost its copy of the volume."""
        self._tracker.lost(node)

    def acked(self, node: NodeName, scl: Lsn) -> None:
        """Record that `node` has the WAL up to `scl` on disk."""
        if self.fenced is None:
            self._advance(self.vdl, self._tracker.acked(node, scl))

    def _advance(self, before: Lsn, vdl: Lsn) -> None:
        if vdl > before:
            self._publish(vdl)  # first: commits wait for it
            self.group_commit.durable(vdl)

    def _publish(self, vdl: Lsn) -> None:
        self.buffer.release(vdl)
        self._on_vdl(vdl)
        self.commit_latency.durable(vdl, monotonic())

    # --- the commit thread ---------------------------------------------------------------------

    @property
    def is_steady(self) -> bool:
        """Whether the commit thread may run: not fenced, not throttled, and at most half full."""
        return self.fenced is None and self.roomy and not self.group_commit.is_throttled

    @property
    def write_quorum(self) -> int:
        """The number of nodes that must have WAL for it to be durable."""
        return self._tracker.rule.write

    @property
    def scls(self) -> Mapping[NodeName, Lsn]:
        """The SCLs that count for the VDL."""
        return self._tracker.scls

    def header(self) -> bytes:
        """The serialized fields of an AppendRequest that do not depend on its WAL."""
        return storage_pb2.AppendRequest(
            volume=self.ref, pgmrpl=self.pgmrpl, reclaim_lsn=self._header.reclaim_lsn
        ).SerializeToString()

    def reserve(self) -> Lsn:
        """Make room in the buffer, and return the LSN up to which the commit thread may fill it."""
        room_bytes = self._buffer_bytes - self.buffer.pending_bytes
        return self.buffer.reserve(min(room_bytes, _RESERVED_BYTES, self._buffer_bytes // 4))

    def follow(self, end: Lsn, scls: Iterable[tuple[NodeName, Lsn]]) -> None:
        """Record how far the commit thread has received WAL, and the nodes have acknowledged it."""
        self.buffer.extend(end)
        before = self.vdl
        for node, scl in scls:
            self._tracker.acked(node, scl)
        if self.vdl > before:
            self._publish(self.vdl)

    def copy_from(self, state: ThreadState) -> None:
        """Take over the state and statistics of the stopped commit thread. Call `follow` first."""
        self.batch_bytes.add(state.batch_bytes.by_bit_length(), state.batch_bytes.sum)
        latency = self.commit_latency
        latency.took.add(state.commits_us.by_bit_length(), state.commits_us.sum)
        for arrival in state.arrivals.load():
            latency.arrived(arrival.end, arrival.at)
        latency.durable(self.vdl, monotonic())
        self.group_commit.copy_from(state.groups, self.buffer.end, self.vdl)
