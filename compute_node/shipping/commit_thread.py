"""The commit thread (commit_thread.c): ships WAL and releases commits without the interpreter.

While attached, it owns the database server's connection, the connections of the streaming links and
the end of the WAL buffer. Python follows its progress with `poll`, and detaches it before any other
change. That happens at least twice a second, for the links' timeouts and keepalives. It is then
attached again at once, so that a commit after a pause finds it running.

It is an optimization only: Python can do everything that it does, and makes every decision about
epochs, members, eviction and the lease.
"""

from __future__ import annotations

import asyncio
import ctypes
import math
import mmap
import os
from collections.abc import Mapping
from contextlib import ExitStack
from ctypes import c_uint64, c_void_p
from dataclasses import dataclass
from time import monotonic
from typing import Final, Protocol

from boreal.observability import logs
from boreal.system import libraries
from boreal.system.shared_memory import mapped_address
from boreal.types import Lsn, NodeName
from compute_node.shipping.commit_thread_state import (
    FRAME_BYTES,
    MAX_LINKS,
    NANOSECONDS,
    RECEIVED_BYTES,
    Progress,
    ThreadState,
)
from compute_node.shipping.link import LinkState, StorageLink
from compute_node.shipping.outbox import Outbox

UNLIMITED: Final = Lsn(2**64 - 1)
_ATTACH_AFTER: Final = 2
"""The number of commit groups that Python handles before it attaches the thread, if that has ended
by itself or could not be attached. Otherwise a recurring event would start a thread each time.
"""
_IDLE_S: Final = 10.0
"""The time without a commit after which the thread is no longer attached again at once."""
_WAKEUPS_PER_RESERVATION: Final = 4
"""How often the thread wakes Python while it fills its reserved room in the WAL buffer.

This applies while wakeups are deferred. Only Python reserves more room, so a bulk load must wake it
in time.
"""

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceSocket:
    """A database server's Unix socket, on which WAL arrives and the VDL is sent back."""

    descriptor: int
    is_walsender: bool
    """True if the socket carries PostgreSQL's replication protocol.

    Otherwise it carries bare WAL in one direction, and each VDL as 8 bytes in the other.
    """
    durable: c_uint64 | None = None
    """A shared word in which the thread stores each VDL before it sends that to the server."""
    urgent: c_uint64 | None = None
    """A shared word that overrides `CommitThread.defer_wakeups` while it is not 0."""


class WalSource(Protocol):
    """A writer's connection to its database server."""

    def hand_over(self) -> SourceSocket | None:
        """Stop using the connection at a message boundary, and return its socket for the thread.

        Returns None if the connection cannot be handed over now.
        """

    def take_back(self, end: Lsn, unhandled: bytes) -> None:
        """Take the connection back from the thread, which has consumed the WAL up to `end`.

        Acknowledge the VDL first. Then process `unhandled`, which the thread has read but not used.
        """


@dataclass(frozen=True, slots=True)
class _Attachment:
    """The state and resources of the commit thread from one attach until the next detach."""

    state: ThreadState
    source: WalSource
    names: tuple[NodeName, ...]
    """The storage nodes' names, in the order of `state.links`."""
    descriptors: ExitStack


class CommitThread:
    """Starts and stops one shipper's commit thread. Use it only on the event loop's thread.

    Invariant: after `poll`, the outbox's VDL covers every commit that the thread has released.
    """

    def __init__(self, outbox: Outbox, links: Mapping[NodeName, StorageLink]) -> None:
        """`links` is the shipper's own mapping. It may change only while the thread is detached."""
        self._outbox = outbox
        self._links = links
        self._source: WalSource | None = None
        self._attachment: _Attachment | None = None
        self._groups_in_python = 0
        self._committed_at = -math.inf
        self._applied = UNLIMITED
        self._limit = Lsn(0)
        self._defers_wakeups = False
        self._progress = Progress()
        self._buffers = mmap.mmap(-1, RECEIVED_BYTES + MAX_LINKS * FRAME_BYTES, mmap.MAP_PRIVATE)
        self._library = library = libraries.load("boreal_commit")
        library.boreal_commit_start.restype = ctypes.c_bool
        # These two keep the GIL: getting it back could take far longer than the call.
        self._poll = ctypes.PYFUNCTYPE(None, c_void_p, c_void_p)(("boreal_commit_poll", library))
        self._store = ctypes.PYFUNCTYPE(None, c_void_p, c_uint64, c_uint64, c_uint64)(
            ("boreal_commit_store", library)
        )

    @property
    def is_attached(self) -> bool:
        """Whether the thread has the connections."""
        return self._attachment is not None

    def serve(self, source: WalSource | None) -> None:
        """Let the thread read WAL from `source` whenever it can be attached. None disables it."""
        self.detach()
        self._source = source

    def set_applied(self, lsn: Lsn) -> None:
        """Cap the replay LSN that the thread reports for remote_apply, from the next VDL on."""
        self._applied = lsn
        self._share()

    def defer_wakeups(self, defer: bool) -> None:
        """Set whether the thread skips waking the event loop for each VDL. False also calls `poll`.

        Commits are released as usual. The loop is still woken before the thread runs out of room
        for WAL, and when it ends.
        """
        self._defers_wakeups = defer
        self._share()
        if not defer:
            self.poll()

    def _share(self) -> None:
        """Pass the buffer limit, replay LSN and wakeup LSN to the commit thread, if it is
        attached.
        """
        if (attachment := self._attachment) is not None:
            self._store(
                ctypes.byref(attachment.state), self._limit, self._applied, self._wakeup_lsn()
            )

    def _wakeup_lsn(self) -> Lsn:
        """The lowest VDL for which the thread wakes the event loop."""
        if not self._defers_wakeups:
            return Lsn(0)
        end = self._outbox.buffer.end
        return Lsn(end + (self._limit - end) // _WAKEUPS_PER_RESERVATION)

    def release_memory(self) -> None:
        """Return the buffers that a bulk load has filled to the kernel."""
        self.detach()
        self._buffers.madvise(mmap.MADV_DONTNEED)

    # --- attaching -----------------------------------------------------------------------------

    def vdl_advanced(self) -> None:
        """Count a commit group that Python has handled, and after enough start the commit
        thread.
        """
        self._committed_at = monotonic()
        if self._attachment is None and self._source is not None:
            self._groups_in_python += 1
            if self._groups_in_python >= _ATTACH_AFTER:
                asyncio.get_running_loop().call_soon(self._attach)

    def _attach(self) -> None:
        streaming = [link for link in self._links.values() if link.state is LinkState.STREAMING]
        if (
            self._attachment is not None
            or (source := self._source) is None
            or not self._outbox.is_steady
            or len(streaming) < self._outbox.write_quorum
            or not all(link.is_steady for link in streaming)
            or (socket := source.hand_over()) is None
        ):
            return
        self._groups_in_python = 0
        try:
            self._attachment = self._start(source, socket)
        except OSError as error:
            _log.warning("the commit thread cannot start", reason=str(error))
            source.take_back(self._outbox.buffer.end, b"")
            return
        self._outbox.group_commit.stop()
        for link in streaming:
            link.pause_reading()

    def _start(self, source: WalSource, socket: SourceSocket) -> _Attachment:
        """Start the thread. After an OSError nothing has changed."""
        state, names = self._new_state(socket)
        with ExitStack() as stack:

            def owned(descriptor: int) -> int:
                stack.callback(os.close, descriptor)
                return descriptor

            # Python may still write to the server, and closes its descriptor if that fails.
            state.source.channel.socket = owned(os.dup(socket.descriptor))
            state.stop = owned(os.eventfd(0, os.EFD_CLOEXEC))
            state.wakeup = owned(os.eventfd(0, os.EFD_NONBLOCK | os.EFD_CLOEXEC))
            loop = asyncio.get_running_loop()
            loop.add_reader(state.wakeup, self._on_wakeup)
            stack.callback(loop.remove_reader, state.wakeup)
            if not self._library.boreal_commit_start(ctypes.byref(state)):
                raise OSError("no thread can be created")
            return _Attachment(state, source, names, stack.pop_all())

    def _new_state(self, socket: SourceSocket) -> tuple[ThreadState, tuple[NodeName, ...]]:
        outbox, buffer, buffers = self._outbox, self._outbox.buffer, mapped_address(self._buffers)
        header, scls = outbox.header(), outbox.scls
        state = ThreadState(vdl=outbox.vdl, quorum=outbox.write_quorum, link_count=len(scls))
        state.header, state.header_bytes = header, len(header)
        state.source.is_walsender, state.source.received = socket.is_walsender, buffers
        state.source.applied = self._applied
        if socket.durable is not None:
            state.source.durable = ctypes.pointer(socket.durable)
        if socket.urgent is not None:
            state.source.urgent = ctypes.pointer(socket.urgent)
        state.wal.limit = self._limit = outbox.reserve()
        state.wakeup_lsn = self._wakeup_lsn()
        state.wal.ring, state.wal.capacity_bytes = buffer.address, buffer.capacity_bytes
        state.wal.start, state.wal.end = buffer.start, buffer.end
        outbox.group_commit.copy_to(state.groups)
        for number, (name, scl) in enumerate(scls.items()):
            link = state.links[number]
            link.channel.socket, link.scl = -1, scl
            link.frame = buffers + RECEIVED_BYTES + number * FRAME_BYTES
            if self._links[name].state is LinkState.STREAMING:
                self._links[name].copy_to(link)
        return state, tuple(scls)

    # --- following and detaching ---------------------------------------------------------------

    def poll(self) -> None:
        """Bring the outbox's WAL buffer and VDL up to date, if the thread is attached."""
        if (attachment := self._attachment) is None:
            return
        progress = self._progress
        self._poll(ctypes.byref(attachment.state), ctypes.byref(progress))
        if progress.ended:  # this poll has consumed the wakeup
            asyncio.get_running_loop().call_soon(self._on_wakeup)
        self._outbox.follow(progress.end, zip(attachment.names, progress.scls, strict=False))
        self._limit = self._outbox.reserve()
        self._share()

    def poll_contacts(self) -> None:
        """Bring the WAL buffer, the VDL and each link's `contact_at` up to date from the thread."""
        self.poll()
        if (attachment := self._attachment) is not None:
            for name, contact_ns in zip(attachment.names, self._progress.contacts_ns, strict=False):
                if contact_ns:
                    self._links[name].contact_at = contact_ns / NANOSECONDS

    def _on_wakeup(self) -> None:
        self.poll()
        if self._progress.ended:
            self.detach()

    def detach(self) -> None:
        """Stop the thread, if it is attached, and move its connections and state back to Python."""
        if (attachment := self._attachment) is None:
            return
        state, outbox = attachment.state, self._outbox
        if not state.ended and monotonic() < self._committed_at + _IDLE_S:
            asyncio.get_running_loop().call_soon(self._attach)
        self._library.boreal_commit_stop(ctypes.byref(state))
        self._attachment = None
        attachment.descriptors.close()
        natives = dict(zip(attachment.names, state.links, strict=False))
        links = [(self._links[name], x) for name, x in natives.items() if x.channel.socket >= 0]
        for link, native in links:
            link.copy_from(native)
        outbox.follow(state.wal.end, ((name, native.scl) for name, native in natives.items()))
        self._groups_in_python = 0
        outbox.copy_from(state)
        for link, native in links:
            link.resume(native.unhandled)
        attachment.source.take_back(outbox.buffer.end, state.source.unhandled)
