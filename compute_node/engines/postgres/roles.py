"""Holds an instance's reader and writer roles, and derives its status from the current one."""

from __future__ import annotations

from boreal.rpc.generated import compute_pb2
from boreal.types import Lsn
from compute_node.engines.postgres.context import InstanceContext
from compute_node.engines.postgres.reader import Reader
from compute_node.engines.postgres.writer import Writer
from compute_node.incarnation import Incarnation, IncarnationState
from compute_node.shipping.durable_wal import BACKLOG_BYTES
from compute_node.status import links_to_wire

_STALLED_US = 200_000


class Roles:
    """The reader and the writer of one incarnation. The instance sets each once, in that order."""

    def __init__(self, incarnation: Incarnation) -> None:
        self._incarnation = incarnation
        self.context: InstanceContext | None = None
        """The components that the roles share, once PostgreSQL has been started."""
        self.reader: Reader | None = None
        """The reader role, set during the restore. It stops running when a promotion begins."""
        self.writer: Writer | None = None
        """The writer role, set when the promotion ends."""

    @property
    def vdl(self) -> Lsn:
        """The durable LSN, as far as this instance knows."""
        if self.writer:
            return self.writer.shipper.vdl
        return self.context.source.durable if self.context else Lsn(0)

    @property
    def bundle_end(self) -> Lsn:
        """The end LSN of the newest bundle that this instance knows."""
        if self.writer:
            return self.writer.bundles.end
        return self.context.restored_end if self.context else Lsn(0)

    @property
    def takes_clients(self) -> bool:
        """Whether clients may connect: to the writer, or to a reader that has caught up."""
        if self._incarnation.state is IncarnationState.READER and self.reader:
            return self.reader.takes_clients
        return self._incarnation.state is IncarnationState.WRITER

    @property
    def cut_off(self) -> bool:
        """Whether fewer storage nodes answer than a writer needs."""
        if self.writer:
            return self.writer.shipper.cut_off
        if self._incarnation.state is IncarnationState.PROMOTING:
            return False  # the reader's quorum probe has stopped
        return self.reader is not None and self.reader.cut_off

    def is_unused(self) -> bool:
        """Whether the instance is a reader without clients."""
        reader, state = self.reader, self._incarnation.state
        return state is IncarnationState.READER and reader is not None and not reader.clients.in_use

    def may_be_paused(self) -> bool:
        """Whether PostgreSQL may have paused WAL replay."""
        if self._incarnation.state is IncarnationState.READER and self.reader:
            return self.reader.lag_us > _STALLED_US or not self.reader.takes_clients
        return self.writer is None

    @property
    def has_served(self) -> bool:
        """Whether the instance has completed its promotion, or has caught up as a reader."""
        if self._incarnation.state is IncarnationState.PROMOTING:
            return False
        return self.writer is not None or (self.reader is not None and self.reader.takes_clients)

    def describe(self, status: compute_pb2.ComputeStatus, *, links: bool) -> None:
        """Fill in the fields of `status` that depend on the instance's role."""
        status.vdl = self.vdl
        status.bundle_end_lsn = self.bundle_end
        status.takes_clients = self.takes_clients
        status.cut_off = self.cut_off
        if writer := self.writer:
            status.timeline = writer.timeline
            status.rpo_blocked = writer.regions.gate.is_blocked
            status.logical_slots.extend(writer.slots.names)
            status.flush_lsn = writer.shipper.end
            status.shipped_bytes = writer.shipper.shipped_bytes
            if links:
                status.links.extend(links_to_wire(writer.shipper.links))
            status.replayable_lsn = writer.publisher.replayable
            status.followers.extend(writer.publisher.followers)
        elif self.reader and self.context:
            status.replay_lsn = self.reader.replayed
            status.replay_lag_us = self.reader.lag_us
            status.received_lsn = self.context.source.durable

    def trim_wal_buffer(self) -> None:
        """Free the WAL that the writer keeps in memory beyond what its followers need."""
        if self.writer:
            self.writer.shipper.trim_buffer(BACKLOG_BYTES)  # a follower is sent no more anyway
