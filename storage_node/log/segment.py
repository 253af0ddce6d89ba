"""One segment (replica) of one volume: applies the rules of boreal.quorum to the WAL on disk.

It owns everything in the volume's directory except the pages. Disk I/O is synchronous: the WAL
process does little else, and an fsync of 70 µs is not worth a thread switch.
"""

from __future__ import annotations

import math
import threading
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Self

from boreal import engines
from boreal.errors import (
    CorruptData,
    DiskFull,
    Internal,
    LogGap,
    MalformedRequest,
    OversizeRequest,
)
from boreal.observability.histogram import Durations
from boreal.quorum import Accepted, Lineage, RejoinBarrier, SegmentState
from boreal.quorum.discard import needed_of_peers
from boreal.rpc.frames import MAX_APPEND_BYTES
from boreal.types import (
    WAL_SEGMENT_BYTES,
    Epoch,
    Lsn,
    format_lsn,
    wal_segment_start,
)
from storage_node.backpressure import Backpressure
from storage_node.config import VolumeLayout
from storage_node.disk import disk_error, write_durably
from storage_node.log.append_fast_path import AppendResult, fast_append
from storage_node.log.append_thread import AppendThread
from storage_node.log.bundles import BundleStore
from storage_node.log.encrypted_reader import open_log
from storage_node.log.log_reader import LogReader
from storage_node.log.state_file import Base, VolumeMetadata, encode_state, read_state
from storage_node.log.volume_directory import create_directory, sync_names
from storage_node.log.volume_log import LogFile, VolumeLog
from storage_node.log.wal_page_headers import check_wal_pages
from storage_node.shared_state import SharedState

_HEALTHY_LAG_BYTES = WAL_SEGMENT_BYTES
"""The most WAL that a healthy copy may lack: catch-up fetches it in a fraction of a second."""
_BUNDLE_GRACE_S = 1.0
"""How long a healthy copy may lack a bundle that a peer has: the writer may be sending it."""
_MAX_START = 1 << 62
"""The limit of a start LSN: above any real one, yet all positions fit a signed 64-bit word."""


class Segment:
    """A node's copy of one volume: its WAL, bundles and quorum state (SegmentState) on disk.

    Invariant: `state` is durable, except for its `vdl`, which is only a hint; `state.scl` is the
    end of the WAL; and `shared` shows the same to the page process.
    """

    _lacks_bundles_since = math.inf
    """Since when a peer has had bundles or replication slots that this copy lacks."""

    def __init__(
        self, layout: VolumeLayout, *, clock: Callable[[], float] = time.monotonic
    ) -> None:
        """Open a volume. Raises CorruptData, VolumeLocked, or MalformedRequest (unknown engine)."""
        self._clock = clock
        # The previous process may have heard from the writer a moment ago.
        self._heard_at = clock()
        self.layout = layout
        self._volume = layout.root.name.encode()
        stored = read_state(layout.state)
        self._engine = engines.lookup(stored.metadata.engine)
        self.log_format = self._engine.log
        self.cipher = layout.cipher(encrypted=stored.encrypted)
        """The cipher that encrypts the volume's files on this node, if they are encrypted."""
        self._fast_append = fast_append()
        sync_names(layout)
        self.metadata, lineage = stored.metadata, stored.lineage
        self._log = VolumeLog(layout.log, stored.kept_from, lineage, self.log_format, self.cipher)
        self._state = SegmentState(
            promised=stored.promised,
            lineage=lineage,
            start=stored.kept_from,
            scl=self._log.end,
            vdl=min(stored.vdl, self._log.end),
            membership_epoch=stored.membership_epoch,
        )
        self._staged = self._state
        """The state that the copy will have once the staged appends are durable."""
        self._thread: AppendThread | None = None
        self._attached_by = 0
        """The id of the Python thread that attached the append thread: the event loop's."""
        self.joining = stored.joining
        """Whether this copy is being rebuilt (boreal.quorum.rejoin), and so refuses requests."""
        self.copied = False
        """Whether a copy being rebuilt has its pages and bundles, and only follows the WAL."""
        self.discard_checks = 0
        """The number of running checks whether to discard this copy (storage_node.log.discard)."""
        self.known_end = max(self._log.end, lineage.last.start)
        """The highest LSN that the volume's WAL is known to reach."""
        self._stranded_below = Lsn(0)
        self.appends = 0
        """A counter of the writer's non-empty appends."""
        self.thread_appends = 0
        """A counter of the writer's appends that the C append thread has served."""
        self.appended_bytes = 0
        """A counter of the WAL made durable here, from the writer or from peers."""
        self.dropped_bytes = 0
        """A counter of the WAL deleted by garbage collection."""
        self.syncs = Durations(first=5)
        """A histogram of the WAL's fsync latencies."""
        self.closed = False
        self.shared = _open_shared_state(layout)
        self.shared.pgmrpl = stored.pgmrpl
        if stored.outdated:  # before the page process stores anything
            write_durably(layout.state, self._encode_state(self.metadata, self._state))
        self.shared.generation = (self.shared.generation | 1) + 1
        if not self.metadata.pages:
            self.shared.indexed = Lsn(_MAX_START)  # no index: never apply backpressure
        self._publish()
        self.reader = self.open_reader()
        self.bundles = BundleStore(layout.bundles, self.cipher)

    @classmethod
    def create(
        cls,
        layout: VolumeLayout,
        epoch: Epoch,
        metadata: VolumeMetadata,
        lineage: Lineage | None = None,
    ) -> Self:
        """Create the empty segment of a new volume, atomically and durably.

        A replica volume has its source's `lineage`, which ends with `epoch`.
        """
        start = metadata.start
        if not 0 < start < _MAX_START or start % WAL_SEGMENT_BYTES:
            raise MalformedRequest(
                f"a WAL starts at a WAL segment boundary, not at {format_lsn(start)}"
            )
        state = SegmentState.created(epoch, start)
        if lineage is not None:
            if lineage.last.epoch != epoch or lineage.last.start > start:
                raise MalformedRequest(
                    f"the lineage must end with epoch {epoch}, at or below {format_lsn(start)}"
                )
            state = replace(state, lineage=lineage)
        create_directory(layout, metadata, state, joining=False)
        return cls(layout)

    @classmethod
    def create_joining(
        cls, layout: VolumeLayout, metadata: VolumeMetadata, state: SegmentState
    ) -> Self:
        """Durably create an empty copy for a rebuild, whose WAL starts at `state.start`."""
        empty = replace(state, scl=state.start, vdl=state.start)
        create_directory(layout, metadata, empty, joining=True)
        return cls(layout)

    def open_reader(self) -> LogReader:
        """Open another reader of the WAL, for use in another thread. The caller closes it."""
        return open_log(self.layout, self.log_format, self.cipher)

    def wal_file(self, start: Lsn) -> Path | None:
        """The path of the WAL file that begins at `start`; None if it is not kept."""
        return self._log.path_of(start)

    # --- the append thread ---------------------------------------------------------------------

    @property
    def state(self) -> SegmentState:
        """The copy's epoch, lineage and WAL positions, including the append thread's progress.

        Only the event loop may read it, because reading it calls `poll_thread`.
        """
        self.poll_thread()
        return self._state

    def attach_thread(self, thread: AppendThread, max_lag_bytes: int) -> bool:
        """Hand the writer's appends to a C thread until `detach_thread`; False if it cannot."""
        file, state = self._log.last_file, self.state
        if file is None or self._thread or self.closed or self.joining or state.fenced:
            return False
        if not thread.attach(self._volume, file, self.shared, state, max_lag_bytes):
            return False
        self._thread, self._attached_by = thread, threading.get_ident()
        return True

    def poll_thread(self) -> bool:
        """Update the state from the append thread's progress; return whether it made any.

        Raises Internal in a worker thread, whose update could overwrite a concurrent fence.
        """
        if (thread := self._thread) is None:
            return False
        if threading.get_ident() != self._attached_by:
            raise Internal("a segment's state was read outside the event loop")
        if (result := thread.new_stats()) is None:
            return False
        # Read the VDL first: the thread writes it last, so it cannot be past the SCL read next.
        state, vdl, scl = self._state, self.shared.vdl, self.shared.scl
        self._state = self._staged = replace(state, vdl=vdl, scl=scl)
        self.known_end = max(self.known_end, result.writer_vdl)
        self.appended_bytes += scl - state.scl
        self.appends += result.appends
        self.thread_appends += result.appends
        self.syncs.add(result.syncs, result.sync_us)
        self._heard_at = max(self._heard_at, result.heard_at)
        return True

    def detach_thread(self) -> None:
        """Stop the append thread, if attached. Call it before any other change to the segment."""
        if (thread := self._thread) is None:
            return
        received = thread.detach()
        self.poll_thread()
        self._thread = None
        self._log.grown(self._state.scl)
        thread.on_detach(received)

    # --- the calls of proto/storage.proto ------------------------------------------------------

    def check_epoch(self, epoch: int) -> None:
        """Raise StaleEpoch if a newer epoch than the caller's has been promised."""
        self.state.check_epoch(Epoch(epoch))

    def check_membership(self, membership_epoch: int) -> None:
        """Raise StaleMembership if the caller's member list is older than the enforced one."""
        self._state.check_membership(membership_epoch)

    def enforce(self, membership_epoch: int) -> None:
        """Refuse older membership epochs from now on; durable on return.

        The append thread stops first, so the state includes all that it has acknowledged.
        """
        self.detach_thread()
        enforcing = self.state.enforce(membership_epoch)
        if enforcing != self.state:
            self._make_durable(enforcing)

    def fence(self, epoch: Epoch) -> None:
        """Promise durably to refuse all epochs older than `epoch`."""
        self.detach_thread()
        fenced = self.state.fence(epoch)
        if fenced != self.state:
            self._make_durable(fenced)

    def adopt(self, epoch: Epoch, lineage: Lineage) -> None:
        """Adopt a lineage and truncate the WAL that diverges from it; durable on return."""
        if lineage.last.epoch != epoch:
            raise MalformedRequest(
                f"the lineage ends with epoch {lineage.last.epoch}; the caller has epoch {epoch}"
            )
        self.detach_thread()
        adopted = self.state.adopt(epoch, lineage)
        if (adopted.promised, adopted.lineage) == (self.state.promised, self.state.lineage):
            return
        # Truncate first: if the state were durable earlier, a crash could present another writer's
        # bytes under this lineage. An odd generation keeps readers out meanwhile.
        self.shared.scl = adopted.scl
        self.shared.generation |= 1
        try:
            # Lower the SCL first: a truncation that fails may be partly done.
            self._state = self._staged = replace(self.state, scl=adopted.scl, vdl=adopted.vdl)
            self._log.truncate(adopted.scl)
            self._make_durable(adopted)
            self._log.rename(lineage)
        finally:
            self.shared.generation += 1
        self.known_end = max(adopted.scl, lineage.last.start)

    def rejoin(self, barrier: RejoinBarrier) -> bool:
        """End a rebuild durably if the copy has reached `barrier`; return whether it has."""
        self.detach_thread()
        cleared = barrier.clear(self.state)
        if cleared is None:
            return False
        self.joining = False
        try:
            self._make_durable(cleared)
        except DiskFull, OSError:
            self.joining = True
            raise
        self._heard_at = self._clock()  # the former copy may have renewed a lease until now
        return True

    @property
    def is_stranded(self) -> bool:
        """Whether this copy cannot catch up, because no peer still has the WAL that it lacks."""
        return self._stranded_below > self.state.scl

    @property
    def needed_of_peers(self) -> Lsn:
        """The LSN that a peer's WAL must reach before this copy may be discarded."""
        return needed_of_peers(self.state.vdl, self._stranded_below)

    def stage(self, epoch: int, at: int, data: bytes, vdl: int) -> None:
        """Write the WAL of an append without syncing it; it is durable after `flush`.

        Raises as `SegmentState.append`, or OversizeRequest, DiskFull, MalformedRequest (not WAL).
        """
        if len(data) > MAX_APPEND_BYTES:
            raise OversizeRequest(
                f"an append of {len(data)} bytes; the limit is {MAX_APPEND_BYTES}",
                limit_bytes=MAX_APPEND_BYTES,
            )
        self.detach_thread()
        accepted = self._accept(Epoch(epoch), Lsn(at), len(data), Lsn(vdl))
        fresh = data[accepted.skip :] if accepted.skip else data
        if fresh:
            check_wal_pages(accepted.at, fresh, self._engine.wal_magic)
            try:
                self._log.write(fresh)
            except OSError as error:
                raise disk_error(error) from error
        self._staged = accepted.state

    def flush(self) -> Lsn:
        """Fsync the staged appends and return the WAL's end. A disk error discards them all."""
        began, before = self._clock(), self.state.scl
        try:
            self._log.sync()
        except OSError as error:
            self._staged = self.state
            raise disk_error(error) from error
        state = self._state = self._staged
        if state.scl > before:
            self.appended_bytes += state.scl - before
            self.syncs.observe(self._clock() - began)
        self.shared.scl, self.shared.vdl = state.scl, state.vdl
        return state.scl

    def append_frame(self, frame: bytes, max_lag_bytes: int) -> bytes | None:
        """Durably apply a framed AppendRequest by the C fast path; return the framed response.

        Returns None if it is not the common case or the index lags by more than `max_lag_bytes`.
        Nothing was done then, and the caller uses `stage`.
        """
        self.detach_thread()
        state, file = self._state, self._log.last_file
        if file is None or self.closed or self.joining or state.fenced:
            return None
        result = self._fast_append(self._volume, frame, file, self.shared, state, max_lag_bytes)
        if result is None:
            return None
        scl = Lsn(file.start + file.filled_bytes)
        self._log.grown(scl)
        return self._record_append(scl, result)

    def _record_append(self, scl: Lsn, result: AppendResult) -> bytes:
        """Record that a fast-path append made the WAL durable up to `scl`; return its response."""
        state = self.state
        self._state = self._staged = SegmentState(
            promised=state.promised,
            lineage=state.lineage,
            start=state.start,
            scl=scl,
            vdl=result.vdl,
            membership_epoch=state.membership_epoch,
        )
        self.known_end = max(self.known_end, result.writer_vdl)
        self.appended_bytes += scl - state.scl
        self.appends += 1
        self.syncs.observe(result.sync_s)
        self._heard_at = self._clock()
        return result.answer

    def fill(self, lineage: Lineage, at: Lsn, data: bytes, vdl: Lsn) -> Lsn:
        """Durably append WAL from a peer that follows `lineage`; return the WAL's new end."""
        self.state.catch_up_from(lineage)
        self.stage(lineage.last.epoch, at, data, vdl)
        return self.flush()

    @property
    def writer_silent_s(self) -> float:
        """A lower bound on the time since the last accepted append (boreal.quorum.lease)."""
        self.poll_thread()
        return self._clock() - self._heard_at

    def note_writer_append(self, *, with_data: bool, pgmrpl: int) -> None:
        """Record an accepted append, and publish the writer's minimum read point (0: unknown)."""
        self._heard_at = self._clock()
        self.appends += with_data
        if pgmrpl > self.shared.pgmrpl:
            self.shared.pgmrpl = Lsn(pgmrpl)

    def set_base(self, base: Base | None) -> None:
        """Record durably which volume holds this one's initial pages; None if it has its own."""
        self.detach_thread()
        metadata = replace(self.metadata, base=base)
        write_durably(self.layout.state, self._encode_state(metadata, self.state))
        self.metadata = metadata

    # --- garbage collection --------------------------------------------------------------------

    def reclaim_below(self, lsn: Lsn) -> None:
        """Free disk space by giving up the volume's restorable states before `lsn`, so that garbage
        collection can delete their data.

        Call it repeatedly, until the GC cutoff has reached `lsn`. For that, the GC horizon must
        pass the end of the layer that has `lsn`, which happens only after several more bundles.
        """
        self.shared.reclaim_lsn = lsn
        self.bundles.reclaim_lsn = lsn if self.shared.gc_cutoff < lsn else Lsn(0)

    def follow_gc_horizon(self, peers_horizon: int) -> None:
        """Take a peer's GC horizon as a safe minimum read point, while no append brings one."""
        if self.shared.pgmrpl < peers_horizon <= self.state.scl:
            self.shared.pgmrpl = Lsn(peers_horizon)

    def raise_gc_horizon(self) -> None:
        """Advance the volume's GC horizon as far as the instances' reads and the bundles allow.

        The writer's PGMRPL covers all instances, and all nodes that are not evicted. The oldest
        local bundle also needs the WAL from its redo LSN on.
        """
        if self.shared.pgmrpl > self.state.scl:
            return  # this node is evicted, and its VDL may lie inside a record
        gc_horizon = min(self.shared.pgmrpl, self.bundles.oldest.redo, self.state.vdl)
        self.shared.gc_horizon = max(self.shared.gc_horizon, gc_horizon)

    def trim(self) -> list[Path]:
        """Drop the WAL segments that are no longer needed, and return their files for deletion.

        The new start is durable and published on return. The segment with a kept bundle's redo LSN
        stays whole, because PostgreSQL requests WAL from a segment boundary.
        """
        start = wal_segment_start(
            min(self.shared.gc_horizon, self.shared.gc_cutoff, self.state.vdl)
        )
        if start <= self.state.start:
            return []
        self.detach_thread()
        self.dropped_bytes += start - self.state.start
        self._make_durable(self.state.trim(start))
        self.reader.release_dropped()
        return self._log.forget_below(start)

    @property
    def index_lag_bytes(self) -> int:
        """The amount of WAL on this node that is not indexed yet."""
        return max(0, self.state.scl - max(self.shared.indexed, self.state.start))

    def ack_delay_s(self, pressure: Backpressure, append_bytes: int) -> float:
        """The current backpressure delay for an append of this size."""
        if not append_bytes:
            return 0.0
        lag_bytes = self.index_lag_bytes
        # Waiting does not help an index that has stopped, or whose base image is still arriving.
        if lag_bytes <= pressure.soft_bytes or self.shared.failure or not self.shared.indexed:
            return 0.0
        return pressure.delay_s(lag_bytes, append_bytes)

    # --- repair (storage_node.scrub) -----------------------------------------------------------

    @property
    def damaged_wal(self) -> set[Lsn]:
        """The LSNs of the known damaged WAL pages. While there are any, the copy reports a failure.
        The scrubber edits the set.
        """
        return self._log.damaged

    def replace_wal_file(self, start: Lsn, new: LogFile) -> None:
        """Durably replace the WAL file at `start` by `new`, a synced and repaired prefix of it.

        The rest is copied here, while appends wait. Raises CorruptWal if that is damaged too.
        """
        self.detach_thread()
        end = Lsn(min(start + WAL_SEGMENT_BYTES, self.state.scl))
        if rest := self.reader.read(Lsn(start + new.filled_bytes), end):
            new.write(rest)
            new.sync()
            new.publish()
        self.shared.generation |= 1  # readers open the file again
        try:
            self._log.replace(start, new.path)
        finally:
            self.shared.generation += 1

    def rewrite_state(self) -> None:
        """Write the state file again; durable on return."""
        self.detach_thread()
        self._make_durable(self.state)

    # --- health --------------------------------------------------------------------------------

    @property
    def behind(self) -> bool:
        """Whether the volume's WAL is known to extend past the end of this copy's (its SCL)."""
        return self.known_end > self.state.scl

    @property
    def healthy(self) -> bool:
        """Whether this copy has no failure and is nearly caught up, so another may be stopped."""
        return not self.failure and self.known_end - self.state.scl <= _HEALTHY_LAG_BYTES

    @property
    def failure(self) -> str:
        """The failure to show to an operator; empty if healthy."""
        if self.joining:
            return f"lost and being rebuilt: {self.shared.failure or 'WAL is missing'}"
        if self.is_stranded:
            gap = f"{format_lsn(self.state.scl)} to {format_lsn(self._stranded_below)}"
            return (
                f"the WAL from {gap} is kept by no storage node that responds; "
                "the copy is rebuilt once three others are sound"
            )
        damaged = sorted(self._log.damaged)
        if damaged:
            pages = ", ".join(format_lsn(lsn) for lsn in damaged[:8])
            return f"{len(damaged)} damaged WAL pages, not served: {pages}"
        if self._clock() - self._lacks_bundles_since > _BUNDLE_GRACE_S:
            return self.shared.failure or "it is copying the bundles that it missed from its peers"
        return self.shared.failure

    @property
    def caught_up(self) -> bool:
        """Whether a copy being rebuilt is complete, and its WAL and index are nearly caught up."""
        state = self.state
        lags = self.known_end - state.scl, state.vdl - self.shared.indexed
        return self.copied and not self.is_stranded and max(lags) <= _HEALTHY_LAG_BYTES

    def note_end(self, lsn: Lsn) -> None:
        """Record that a peer has WAL up to `lsn`."""
        self.known_end = max(self.known_end, lsn)

    def note_caught_up(self) -> None:
        """Record that no peer has more WAL."""
        self.known_end = max(self.state.scl, self.state.lineage.last.start)

    def note_missed_bundles(self, *, missed: bool) -> None:
        """Record whether a peer has bundles or replication slots that this copy lacks."""
        since = min(self._lacks_bundles_since, self._clock())
        self._lacks_bundles_since = since if missed else math.inf

    def stranded(self, start: Lsn) -> None:
        """Record that this copy cannot catch up, because the peers with more WAL keep it only from
        `start` on.
        """
        self._stranded_below = start
        self.note_caught_up()

    def close(self, *, dropped: bool = False) -> None:
        """Close the volume's files. With `dropped`, tell the page process to close its own."""
        self.detach_thread()
        if not dropped:
            with suppress(DiskFull):  # only the VDL has changed, and it is a hint
                self._make_durable(self.state)
        self.closed = True
        self.shared.dropped = dropped
        self.reader.close()
        self._log.close()
        self.shared.close()

    def _accept(self, epoch: Epoch, at: Lsn, length: int, vdl: Lsn) -> Accepted:
        try:
            accepted = self._staged.append(epoch, at, length, vdl)
        except LogGap:
            self.known_end = max(self.known_end, Lsn(at + length))
            raise
        self.known_end = max(self.known_end, vdl)
        return accepted

    def _make_durable(self, state: SegmentState) -> None:
        write_durably(self.layout.state, self._encode_state(self.metadata, state))
        self._state = self._staged = state
        self._publish()

    def _encode_state(self, metadata: VolumeMetadata, state: SegmentState) -> bytes:
        # It must stay a record end that this node holds.
        pgmrpl = self.shared.pgmrpl if self.shared.pgmrpl <= state.vdl else 0
        return encode_state(
            metadata, state, joining=self.joining, encrypted=self.cipher.encrypted, pgmrpl=pgmrpl
        )

    def _publish(self) -> None:
        shared, state = self.shared, self.state
        shared.start = state.start
        shared.promised = state.promised
        shared.scl = state.scl
        shared.vdl = state.vdl
        shared.lineage_epoch = state.lineage.last.epoch
        shared.joining = self.joining


def _open_shared_state(layout: VolumeLayout) -> SharedState:
    """Open the state that the log and page processes share, or create it."""
    try:
        shared = SharedState(layout.shared)
    except FileNotFoundError, CorruptData:
        shared = SharedState.create(layout.shared)
    # The shared file is not synced and may be stale, so the GC positions start over.
    shared.gc_horizon = shared.gc_cutoff = shared.reclaim_lsn = Lsn(0)
    return shared
