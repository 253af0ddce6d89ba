"""The writer role: ships the shim's WAL, acknowledges it, renews the lease, takes bundles."""

from __future__ import annotations

import asyncio
import struct
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import NoReturn, cast

from boreal.concurrency.tasks import TaskGroup
from boreal.concurrency.waiting import until_beat_s
from boreal.engines.mysql.items import Framer
from boreal.engines.mysql.volume_state import Replayer, VolumeState
from boreal.engines.postgres.wal.boundaries import RecordEnds
from boreal.errors import Internal, ProcessFailed, StaleEpoch
from boreal.quorum import RecoveryPlan
from boreal.rpc.channel import channel_of
from boreal.rpc.frames import MAX_APPEND_BYTES
from boreal.types import Lsn
from compute_node.cluster_view import ClusterView
from compute_node.engines.mysql.bundles import Bundle, DurableState
from compute_node.engines.mysql.context import InstanceContext, Server
from compute_node.engines.mysql.data_directory import NewRedo
from compute_node.engines.mysql.disk_full import MysqlSteps
from compute_node.engines.mysql.replication.binlog_purge import BinlogPurger
from compute_node.engines.mysql.replication.publisher import Publisher
from compute_node.shipping.bundle_scheduler import BundleScheduler
from compute_node.shipping.commit_thread import SourceSocket
from compute_node.shipping.disk_full import DiskFullHandler
from compute_node.shipping.durable_wal import DurableWal
from compute_node.shipping.gc_horizons import GcHorizons
from compute_node.shipping.read_point import keep_read_point
from compute_node.shipping.region_publisher import RegionPublisher
from compute_node.shipping.shipper import Shipper
from compute_node.sockets import listen_for

_REPLAY_BYTES = 1024 * 1024
"""The amount of durable WAL at which the volume state is advanced at once, and not periodically.

A bulk load would otherwise fill a large buffer, whose page faults cost more than the replay.
"""
_BEAT_S = 0.25
"""The interval of lease renewals and GC horizon updates. The lease lasts much longer."""
_DURABLE_POLL_S = 0.01
_VDL = struct.Struct("<Q")


class Writer:
    """MySQL's writer role, which ships the WAL of a server that starts at `plan.end`.

    The server's own start needs durable WAL, so it is acknowledged from the beginning. Clients are
    held back until `serve`, because the former writer may still be serving.
    """

    def __init__(self, context: InstanceContext, plan: RecoveryPlan, durable: DurableState) -> None:
        self._context = context
        self._connection: _WalConnection | None = None
        self._replayer = Replayer(durable.state)
        self._vdl = plan.end
        self._unreplayed = bytearray()
        """The durable WAL up to `_vdl` that is not replayed yet. A bundle takes only durable
        WAL.
        """
        self.publisher = Publisher(context.storage.volume, context.config, plan.end)
        self.shipper = Shipper.of_writer(context.storage, plan, self._on_vdl)
        self.regions = RegionPublisher(
            context.storage.volume,
            plan.lineage,
            DurableWal(self.shipper.buffer, RecordEnds(plan.end)),
            contacts=lambda: self.shipper.contacts,
            on_xmin=self.publisher.record_snapshot,
        )
        self.update(context.view)
        self._horizons = GcHorizons(start=plan.end, restored_redo=context.restore.bundle_end)
        self.bundles = BundleScheduler(
            context.storage,
            self.shipper,
            restored_end=context.restore.bundle_end,
            collect=self._collect_bundle,
            on_stored=self._horizons.bundle_stored,
        )
        self.disk_full: DiskFullHandler | None = None
        """The handler of full storage; None until clients are admitted."""
        self._prepare_start(durable)

    def _prepare_start(self, durable: DurableState) -> None:
        self.redo = NewRedo.after(durable.state)
        framer = Framer(durable.state.end, durable.state.last_record, durable.system_identifier)
        self._push(framer.record(self.redo.items()))
        self.start = replace(
            durable, state=replace(durable.state, end=framer.at, last_record=framer.previous)
        )
        """The volume state that the server starts from, just after this writer's own WAL record."""

    async def prepare_restart(self) -> None:
        """Prepare the volume state and redo log for another start of `mysqld`, before `serve`.

        It sets `start` and `redo`. Raises ProcessFailed if the former server's WAL ends within a
        record, which only a new epoch can truncate.
        """
        self._connection = None
        while self.shipper.vdl < self.shipper.end:
            await asyncio.sleep(_DURABLE_POLL_S)
        state = self.durable_state()
        if state.end != self.shipper.end:
            raise ProcessFailed("MySQL ended while it was sending a WAL record")
        self._prepare_start(replace(self.start, state=state, read_point=state.end))

    @property
    def pgmrpl(self) -> Lsn:
        """The GC horizon: nothing is read from storage below it. 0: not known yet."""
        return self._horizons.pgmrpl

    def update(self, view: ClusterView) -> None:
        """Apply the latest heartbeat response."""
        self.regions.update(view)
        self.shipper.set_eviction_limit(view.eviction_limit_mib)

    @asynccontextmanager
    async def receiving(self, socket: Path) -> AsyncIterator[None]:
        """Listen on `socket` for the shim's WAL while the context is open."""
        listener = await asyncio.get_running_loop().create_unix_server(
            self._accept, sock=listen_for(self._context.binaries.account, socket)
        )
        try:
            yield
        finally:
            listener.close()
            if self._connection is not None:
                self._connection.close()

    def _accept(self) -> asyncio.Protocol:
        if self._connection is not None:
            raise Internal("a second process wants to write this epoch's WAL")
        self._connection = _WalConnection(self)
        return self._connection

    def _push(self, data: bytes) -> None:
        for at in range(0, len(data), MAX_APPEND_BYTES):
            self.shipper.push(self.shipper.end, data[at : at + MAX_APPEND_BYTES])

    def receive(self, data: bytes) -> bool:
        """Ship WAL from the shim. Return False if reading must pause until `shipper.room`
        returns.
        """
        if self.shipper.fenced:
            return False  # `shipper.run` ends the incarnation
        self._push(data)
        return not self.shipper.full

    def _on_vdl(self, vdl: Lsn) -> None:
        if self._connection is not None:
            self._connection.acknowledge(vdl)
        self._unreplayed += self.shipper.buffer.read(self._vdl, vdl)
        self._vdl = vdl
        self.publisher.durable(vdl)
        self.regions.durable(vdl)
        if len(self._unreplayed) >= _REPLAY_BYTES:
            self._feed_replayer()

    def durable_state(self) -> VolumeState:
        """The state of the volume at the last durable record end."""
        self._replay()
        return self._replayer.state

    def _replay(self) -> None:
        self.shipper.thread.poll()
        self._feed_replayer()

    def _feed_replayer(self) -> None:
        if self._unreplayed:
            self._replayer.feed(bytes(self._unreplayed))
            self._unreplayed.clear()

    async def _collect_bundle(self) -> Bundle:
        return Bundle(self.durable_state())

    async def serve(self, server: Server) -> NoReturn:
        """Admit clients under a new lease, and run until cancelled. The former lease must have
        ended.
        """
        self.shipper.on_group_interval = server.lease.set_group_interval
        purger = BinlogPurger(self._context, self.durable_state, self.publisher)
        steps = MysqlSteps(server.mysqld, self.durable_state)
        disk_full = self.disk_full = DiskFullHandler(
            self._context.config, self.shipper, self.bundles, server.lease, steps
        )
        self.shipper.thread.serve(self._connection)
        async with TaskGroup() as group:
            group.create_task(disk_full.run(), name="full disk")
            group.create_task(self.publisher.run(server.mysqld), name="publisher")
            group.create_task(purger.run(server.mysqld), name="binlog purge")
            group.create_task(self.bundles.run(), name="bundles")
            group.create_task(
                keep_read_point(self._horizons, self._context.storage, server.pages),
                name="read point",
            )
            while True:
                server.lease.renew(self.shipper.contacts)
                self.regions.gate.log_change()
                self._replay()
                self._horizons.advance(self.shipper.held_everywhere, None)
                self.shipper.set_pgmrpl(self._horizons.pgmrpl)
                await asyncio.sleep(until_beat_s(_BEAT_S))


class _WalConnection(asyncio.Protocol):
    """The shim's connection: WAL arrives, and each new VDL is sent back."""

    def __init__(self, writer: Writer) -> None:
        self._writer = writer
        self._transport: asyncio.Transport | None = None
        self._resuming: asyncio.Task[None] | None = None
        self._is_handed_over = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast("asyncio.Transport", transport)
        self.acknowledge(self._writer.shipper.vdl)

    def data_received(self, data: bytes) -> None:
        if not self._writer.receive(data) and self._transport is not None:
            self._transport.pause_reading()
            if not self._writer.shipper.fenced:
                self._resuming = asyncio.create_task(self._resume(self._transport))

    async def _resume(self, transport: asyncio.Transport) -> None:
        with suppress(StaleEpoch):  # `shipper.run` ends the incarnation
            await self._writer.shipper.room()
            transport.resume_reading()

    def acknowledge(self, vdl: Lsn) -> None:
        transport = self._transport
        if transport is not None and not (transport.is_closing() or self._is_handed_over):
            transport.write(_VDL.pack(vdl))

    def hand_over(self) -> SourceSocket | None:
        """Hand the shim's socket over to the commit thread, or return None if that is not possible.

        Commits that also wait for another region stay with Python. See `WalSource.hand_over`.
        """
        transport = self._transport
        if transport is None or not transport.is_reading() or self._writer.regions.gate.has_limit:
            return None
        if (channel := channel_of(transport)) is None:
            return None
        transport.pause_reading()
        self._is_handed_over = True
        return SourceSocket(descriptor=channel.socket, is_walsender=False)

    def take_back(self, end: Lsn, unhandled: bytes) -> None:  # noqa: ARG002 - WAL has no framing here
        """Take the shim's socket back from the commit thread, and resume reading on the event
        loop.
        """
        self._is_handed_over = False
        self.acknowledge(self._writer.shipper.vdl)
        if self._transport is not None and not self._transport.is_closing():
            self._transport.resume_reading()

    def close(self) -> None:
        self._writer.shipper.thread.serve(None)
        if self._resuming is not None:
            self._resuming.cancel()
        if self._transport is not None:
            self._transport.abort()
