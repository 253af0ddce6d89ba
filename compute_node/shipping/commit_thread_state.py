"""The ctypes definitions of the structures in commit_thread.h, which describes their fields."""

from __future__ import annotations

import ctypes
from collections import deque
from collections.abc import Collection
from ctypes import c_char_p, c_int64, c_uint8, c_uint32, c_uint64, c_void_p
from itertools import compress
from typing import Final, NamedTuple

from boreal.rpc.channel import Channel
from boreal.rpc.frames import MAX_APPEND_BYTES
from boreal.types import Lsn
from compute_node.shipping.latency import BUCKETS, upper_bound

MAX_LINKS: Final = 6
RECEIVED_BYTES: Final = 256 * 1024
FRAME_BYTES: Final = MAX_APPEND_BYTES + 4096
"""The size of a link's frame buffer: the largest append plus its request's other fields."""
NANOSECONDS: Final = 1_000_000_000
MAX_IN_FLIGHT: Final = 64
"""The most groups, and the most appends to one storage node, that await an answer."""
MAX_UNACKNOWLEDGED_BYTES: Final = 4 * MAX_APPEND_BYTES
"""The WAL on its way to a storage node from which no further append is sent to it."""
_RESPONSE_BYTES: Final = 16 * MAX_IN_FLIGHT
_BIT_LENGTHS: Final = 65


def _words(*names: str) -> list[tuple[str, type[c_uint64]]]:
    return [(name, c_uint64) for name in names]


class Span(NamedTuple):
    """A range of the WAL, and the monotonic time at which it was sent or has arrived."""

    start: Lsn
    end: Lsn
    at: float


class NativeSpan(ctypes.Structure):
    """`struct span`, the commit thread's form of `Span`."""

    _fields_ = _words("start", "end", "at_ns")


class Queue(ctypes.Structure):
    """`struct queue`: the spans that await an answer, oldest first."""

    _fields_ = (("count", c_uint64), ("spans", NativeSpan * MAX_IN_FLIGHT))

    def load(self) -> deque[Span]:
        """Return a copy of the spans."""
        return deque(Span(x.start, x.end, x.at_ns / NANOSECONDS) for x in self.spans[: self.count])

    def store(self, spans: Collection[Span]) -> None:
        """Replace the spans."""
        self.count = len(spans)
        self.spans[: self.count] = [(x.start, x.end, int(x.at * NANOSECONDS)) for x in spans]


class Histogram(ctypes.Structure):
    """`struct histogram`, which has the buckets of `compute_node.shipping.latency`."""

    _fields_ = (("sum", c_uint64), ("counts", c_uint32 * BUCKETS))

    def by_bucket(self) -> dict[int, int]:
        """Return the count of each bucket that is not empty, by bucket number."""
        counts = memoryview(self.counts).cast("B").cast("I")
        return {bucket: counts[bucket] for bucket in compress(range(BUCKETS), counts)}

    def by_bit_length(self) -> list[int]:
        """Return the counts regrouped into the buckets of `boreal.observability.histogram`."""
        counts = [0] * _BIT_LENGTHS
        for bucket, count in self.by_bucket().items():
            counts[upper_bound(bucket).bit_length()] += count
        return counts


class Link(ctypes.Structure):
    """`struct link`: the commit thread's connection to one storage node."""

    _fields_ = (
        ("channel", Channel),
        *_words("scl", "contact_ns", "heard_ns", "round_trip_ns"),
        *_words("may_overlap", "wants_probe", "sent_vdl"),
        ("in_flight", Queue),
        *_words("frame", "unsent_at", "frame_bytes"),
        ("response", c_uint8 * _RESPONSE_BYTES),
        *_words("response_bytes", "batches", "shipped_bytes"),
        ("acks_us", Histogram),
    )

    @property
    def unsent(self) -> bytes:
        """The part of the last append that has not been written to the socket yet."""
        return ctypes.string_at(self.frame + self.unsent_at, self.frame_bytes - self.unsent_at)

    @property
    def unhandled(self) -> bytes:
        """The bytes that the thread has received from the node but not processed."""
        return bytes(self.response[: self.response_bytes])


class Source(ctypes.Structure):
    """`struct source`: the commit thread's connection to the database server."""

    _fields_ = (
        ("channel", Channel),
        *_words("is_walsender", "applied"),
        ("durable", ctypes.POINTER(c_uint64)),
        ("urgent", ctypes.POINTER(c_uint64)),
        *_words("received", "received_bytes"),
    )

    @property
    def unhandled(self) -> bytes:
        """The bytes that the thread has received from the server but not processed."""
        return ctypes.string_at(self.received, self.received_bytes)


class Wal(ctypes.Structure):
    """`struct wal`: the commit thread's view of the WAL buffer."""

    _fields_ = (("ring", c_void_p), *_words("capacity_bytes", "start", "end", "limit"))


class Groups(ctypes.Structure):
    """`struct groups`: the commit thread's group commit state and counters."""

    _fields_ = (
        *_words("end", "interval_ns"),
        ("in_flight", Queue),
        *_words("write_ios", "sent_bytes", "durable", "took_ns"),
    )


class ThreadState(ctypes.Structure):
    """`struct commit_thread`: the whole state of the commit thread."""

    _fields_ = (
        ("stop", c_int64),
        ("wakeup", c_int64),
        *_words("vdl", "ended", "wakeup_lsn", "quorum", "link_count"),
        ("header", c_char_p),
        ("header_bytes", c_uint64),
        ("source", Source),
        ("wal", Wal),
        ("groups", Groups),
        ("links", Link * MAX_LINKS),
        ("arrivals", Queue),
        ("commits_us", Histogram),
        ("batch_bytes", Histogram),
        ("id", c_uint64),
    )


class Progress(ctypes.Structure):
    """`struct progress`: a copy of the fields that the running thread shares with Python."""

    _fields_ = (
        *_words("ended", "vdl", "end"),
        ("scls", c_uint64 * MAX_LINKS),
        ("contacts_ns", c_uint64 * MAX_LINKS),
    )
