"""One incarnation of a MySQL instance: follows the orders as a reader, then as the writer.

Stock InnoDB has no physical standby, so a promotion ends the reader's server and starts another
one on the recovered volume.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncGenerator, AsyncIterator, Collection, Iterator
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from functools import partial
from pathlib import Path
from typing import Any, NoReturn

import pymysql
from prometheus_client import Metric

from boreal.concurrency.tasks import Spawn, Stopwatch, task_group
from boreal.engines.mysql.binaries import MysqlBinaries
from boreal.errors import BadUsage, BorealError, NotNow, NotWriter, StaleEpoch
from boreal.observability import logs
from boreal.rpc.edge import volume_ref
from boreal.rpc.generated import compute_pb2
from boreal.types import Epoch, Lsn, NodeName, format_lsn
from compute_node.cluster_view import ClusterView
from compute_node.config import ComputeConfig
from compute_node.engines import Instance, InstanceSpec
from compute_node.engines.injected_faults import Crash, Fault, ReplicaFailure
from compute_node.engines.master_password import follow_fleet
from compute_node.engines.mysql.bundles import Restore
from compute_node.engines.mysql.context import InstanceContext, Server
from compute_node.engines.mysql.metrics import (
    eviction_metrics,
    flush_metrics,
    page_metrics,
    statistics_metrics,
)
from compute_node.engines.mysql.reader import Reader
from compute_node.engines.mysql.replication import integrations
from compute_node.engines.mysql.replication.blue_green import MysqlDeployment
from compute_node.engines.mysql.replication.import_channel import ImportChannel
from compute_node.engines.mysql.server import master_password, rds_objects
from compute_node.engines.mysql.server.accounts import REPLICATION
from compute_node.engines.mysql.server.clients import (
    current_activity,
    end_sessions,
    end_transactions,
)
from compute_node.engines.mysql.server.configuration import handover_socket
from compute_node.engines.mysql.server.sampler import sampling
from compute_node.engines.mysql.server.user_settings import UserSettings
from compute_node.engines.mysql.verify.run import verify
from compute_node.engines.mysql.writer import Writer
from compute_node.engines.mysql.writer_start import upgraded_server
from compute_node.incarnation import IncarnationState
from compute_node.lease import FormerLease
from compute_node.metrics import (
    IoCounts,
    follower_metrics,
    read_io_metrics,
    rpo_metrics,
    storage_read_metrics,
    writer_metrics,
)
from compute_node.orders import STEPPING_DOWN, Order, OrderKind, check_order
from compute_node.sampling import Sampler
from compute_node.scaling.resources import Resources
from compute_node.shipping.durable_wal import BACKLOG_BYTES
from compute_node.status import base_status, links_to_wire
from compute_node.storage.recovery import recover
from compute_node.storage.volume_client import BundlePut

_STOP_S = 10.0
"""The time that a writer gets for ending sessions and a final bundle."""

_log = logs.Log()


class MysqlInstance(Instance):
    """One incarnation of a MySQL instance, first as a reader and then perhaps as the writer.

    When `run` returns or raises, nothing that it started is left.
    """

    def __init__(
        self,
        config: ComputeConfig,
        binaries: MysqlBinaries,
        shim: Path,
        settings: UserSettings,
        spec: InstanceSpec,
    ) -> None:
        self._orders = spec.orders
        self._storage = spec.storage
        self._incarnation = spec.incarnation
        self.context = InstanceContext(
            config=config,
            binaries=binaries,
            shim=shim,
            incarnation=spec.incarnation,
            storage=spec.storage,
            restore=Restore(spec.storage, spec.bundle_choice),
            settings=settings,
            status=lambda: self.status(links=False),
            report_now=spec.report_now,
            check_token=spec.check_token,
            trim_wal_buffer=self._trim_wal_buffer,
            inject=self._inject,
            view=spec.view,
        )
        self._replay_delay = spec.replay_delay
        self._stop_requested = asyncio.Event()
        self._promoted = asyncio.Event()
        self._reader: Reader | None = None
        """The reader role, from the first order to read until a promotion begins."""
        self._writer: Writer | None = None
        """The writer role, once a promotion has recovered the volume."""
        self._import = ImportChannel(config)
        self._deployment = MysqlDeployment(
            spec.orders, config, lambda: self._require_server().mysqld, self._import
        )

    # --- state -----------------------------------------------------------------------------------

    @property
    def bundle_end(self) -> Lsn:
        """The end LSN of the newest bundle that this instance knows."""
        return self._writer.bundles.end if self._writer else self.context.restore.bundle_end

    @property
    def takes_clients(self) -> bool:
        """Whether clients may connect: to the writer, or to a reader that has caught up."""
        if self._incarnation.state is IncarnationState.READER and self._reader:
            return self._reader.takes_clients
        return self._incarnation.state is IncarnationState.WRITER

    @property
    def server_pid(self) -> int:
        """The process id of `mysqld` once it accepts connections, and 0 before that."""
        server = self.context.server
        return server.mysqld.pid if server else 0

    @property
    def resources(self) -> Resources | None:
        """The running server's CPU and memory controls. A promotion replaces them with the
        server.
        """
        server = self.context.server
        return server.resources if server else None

    @property
    def is_preparing_delay(self) -> bool:
        """Whether the reader's server has yet to reconnect through the relay that delays it."""
        return self._reader is not None and self._reader.is_preparing_delay

    @property
    def has_served(self) -> bool:
        """Whether the instance has completed its promotion, or has caught up as a reader."""
        return self._promoted.is_set() or (self._reader is not None and self._reader.takes_clients)

    def request_stop(self) -> None:
        """Make `run` shut down. A writer first lets transactions end and takes a final bundle."""
        self._stop_requested.set()

    def status(self, *, links: bool = True) -> compute_pb2.ComputeStatus:
        """Return the instance's status, with the WAL positions of its current role."""
        status = base_status(self.context.config, self._incarnation)
        status.handover = str(handover_socket(self.context.config) or "")
        status.volume.CopyFrom(volume_ref(self._storage.volume, self._storage.epoch))
        status.bundle_end_lsn = self.bundle_end
        status.takes_clients = self.takes_clients
        if server := self.context.server:
            status.postgres_pid = server.mysqld.pid
        if writer := self._writer:
            status.vdl = status.replayable_lsn = writer.shipper.vdl
            status.rpo_blocked = writer.regions.gate.is_blocked
            status.flush_lsn = writer.shipper.end
            status.shipped_bytes = writer.shipper.shipped_bytes
            status.cut_off = self._promoted.is_set() and writer.shipper.cut_off
            status.followers.extend(writer.publisher.followers)
            if links:
                status.links.extend(links_to_wire(writer.shipper.links))
        elif reader := self._reader:
            status.vdl = status.received_lsn = reader.durable
            status.replay_lsn = reader.replayed
            status.replay_lag_us = reader.lag_us
            status.cut_off = reader.cut_off
        return status

    def metrics(self) -> Iterator[Metric]:
        """Metrics of page reads and the current role."""
        yield from storage_read_metrics(self._storage)
        yield from read_io_metrics(self._storage)
        if server := self.context.server:
            yield from page_metrics(server.pages)
            yield from eviction_metrics(self.context.config)
            if server.statistics.latest is not None:
                yield from statistics_metrics(server.statistics.latest)
            if writer := self._writer:
                yield from writer_metrics(writer.shipper, server.lease, writer.pgmrpl)
                yield from rpo_metrics(writer.regions.gate)
                yield from flush_metrics(self.context.config.run_dir)
                yield from follower_metrics(
                    writer.publisher.followers, writer.shipper.vdl, self.context.view
                )
        if self._reader:
            yield from self._reader.metrics()

    async def refresh_statistics(self) -> None:
        """Query the status variables. Raises NotNow while no server runs."""
        await self._require_server().statistics.refresh()

    def io_counts(self) -> IoCounts:
        """Return the I/O counts of this instance's servers, as a reader and as the writer."""
        return IoCounts(
            read_ios=self._storage.pages_read,
            write_ios=self._writer.shipper.groups.write_ios if self._writer else 0,
            buffer_misses=self.context.buffer_misses,
        )

    # --- requests --------------------------------------------------------------------------------

    async def update(self, view: ClusterView) -> None:
        """Pass a new cluster view to the current role and to the storage client."""
        roles_changed, self.context.view = view.roles != self.context.view.roles, view
        if roles_changed and self.context.server:
            self.context.write_replica_status()
        if self._writer:
            self._writer.update(view)
        await self._storage.set_members(view.members)
        if self._reader:
            self._reader.view_changed()

    async def activity(self) -> compute_pb2.Activity:
        """Return the client activity, for auto-pause.

        Any client's session counts as activity, including one that reads the binlog.
        """
        if self._import.exists:
            return compute_pb2.Activity(busy="an import is unfinished")
        return await current_activity(self._require_server().mysqld)

    @asynccontextmanager
    async def prepare_pause(self, seen: compute_pb2.Activity) -> AsyncIterator[None]:
        """Hold back new clients' messages during the context, so that the instance can be paused.

        Raises NotNow if there was activity since `seen`.
        """
        server = self._require_server()
        # First, so that no session can begin between the check and the stop.
        server.lease.drain()
        try:
            now = await current_activity(server.mysqld)
            if now.busy or now != seen or not self.takes_clients:
                raise NotNow(now.busy or "a client was connected a moment ago")
            yield
        finally:
            if self.takes_clients and self.context.server is server:
                server.lease.end_draining()

    def sampler(self) -> AbstractAsyncContextManager[Sampler]:
        """Open a sampler for Performance Insights. A promotion replaces the server and makes it
        fail.
        """
        return sampling(self._require_server().mysqld)

    def follow(
        self, reports: AsyncIterator[compute_pb2.FollowerReport]
    ) -> AsyncGenerator[compute_pb2.LogPiece]:
        """Tell a reader where to replicate from, and which GTIDs an LSN stands for."""
        return self._require_writer().publisher.follow(reports)

    def replicate(
        self, reports: AsyncIterator[compute_pb2.ReplicateReport]
    ) -> AsyncIterator[compute_pb2.ReplicatePiece]:
        """Stream the durable WAL to the replicator, until the writer shuts down. Raises
        NotWriter.
        """
        return self._require_writer().regions.replicate(reports)

    async def take_bundle(self) -> BundlePut:
        """Take and store a bundle, which for MySQL is the table of the volume's files."""
        return await self._require_writer().bundles.take()

    async def discard_history(self) -> None:
        """Give up the states before the present one, and the closed binlogs."""
        if (disk_full := self._require_writer().disk_full) is None:
            raise NotNow("the writer does not serve yet")
        await disk_full.discard_history()

    async def list_hot_pages(self) -> str:
        """Return an empty list of hot pages, because a promoted reader starts with an empty
        cache.
        """
        return ""

    def verify(self, nodes: Collection[NodeName]) -> AsyncGenerator[compute_pb2.VerifyEvent]:
        """Compare the pages in the local files with storage's, in a worker process."""
        return verify(self.context, self._require_server(), nodes)

    async def control_import(
        self, request: compute_pb2.ControlImportRequest
    ) -> compute_pb2.ImportChannel:
        """Control the replication channel that applies the binlog of an import's source."""
        return await self._import.control(self._require_server().mysqld, request)

    async def grant_integration(self) -> compute_pb2.IntegrationLogin:
        """Let the replication account read every table, and return its login for an integration."""
        password = self._require_writer().publisher.password
        await integrations.grant(self._require_server().mysqld)
        return compute_pb2.IntegrationLogin(
            user=REPLICATION, password=password, volume_id=self._storage.volume
        )

    async def control_blue_green(
        self, request: compute_pb2.BlueGreenRequest
    ) -> compute_pb2.BlueGreenResponse:
        """Take one step of a blue/green deployment, which uses binlog replication."""
        return await self._deployment.control(request)

    async def _inject(self, fault: Fault) -> None:
        _log.warning("a client injects a fault", fault=str(fault))
        if isinstance(fault, Crash):
            await fault.happen(self.context.incarnation, self._require_server().mysqld.pid)
        elif self._writer is None:
            raise NotWriter("replicas and disks get the log from the writer: ask there")
        elif isinstance(fault, ReplicaFailure):
            replica = self.context.view.instance(fault.replica)
            if fault.replica and not replica:
                raise BadUsage(f"there is no instance {fault.replica}")
            name = replica.status.instance if replica else ""
            self._writer.publisher.block(name, fault.share, fault.seconds)
        else:
            self._writer.shipper.inject(fault)

    def _trim_wal_buffer(self) -> None:
        if self._writer:
            self._writer.shipper.trim_buffer(BACKLOG_BYTES)

    def _require_server(self) -> Server:
        if self.context.server is None:
            raise NotNow("MySQL is starting or stopping")
        return self.context.server

    def _require_writer(self) -> Writer:
        if self._writer is None:
            name, state = self.context.config.name, self._incarnation.state
            raise NotWriter(f"{name} is {state.value}, not the writer")
        return self._writer

    # --- lifecycle -------------------------------------------------------------------------------

    async def run(self) -> None:
        """Follow the orders until asked to stop or to step down."""
        self._incarnation.become(IncarnationState.RESTORING, "ordered to serve the volume")
        # Each role restores for itself, so this instance can be promoted at once.
        self._incarnation.become(IncarnationState.READER, "it can take over")
        async with task_group() as tasks:
            following = tasks.spawn(self._follow_orders(tasks.spawn), "orders")
            stop = tasks.spawn(self._stop_requested.wait(), "stop")
            await asyncio.wait({following, stop}, return_when=asyncio.FIRST_COMPLETED)
            following.cancel()
            state = self._incarnation.state
            if state is not IncarnationState.YIELDING:
                self._incarnation.become(IncarnationState.STOPPING, "asked to stop")
            serves = state in {IncarnationState.WRITER, IncarnationState.YIELDING}
            if serves and not self._deployment.drained.is_set():
                await self._drain(final_bundle=state is IncarnationState.WRITER)
            if state is IncarnationState.YIELDING:
                self._incarnation.become(IncarnationState.STOPPING, "stepped down")
            await tasks.end()

    async def _follow_orders(self, spawn: Spawn) -> None:
        """Start the role that each order assigns, and return when the writer is to step down."""
        reading: asyncio.Task[Any] | None = None
        order: Order | None = None
        writes = False
        while True:
            order = await self._orders.other_than(order)
            check_order(order, self._storage.volume, self._storage.epoch, writes=writes)
            if order.kind is OrderKind.READ and not writes:
                self._storage.raise_epoch(order.epoch)
                if reading is None:
                    self._reader = Reader(self.context, self._replay_delay)
                    reading = spawn(self._reader.run(), "reader")
            elif order.kind is OrderKind.WRITE and not writes:
                writes, self._reader = True, None
                why = f"ordered to write under {order.epoch}"
                self._incarnation.become(IncarnationState.PROMOTING, why)
                if reading is not None:
                    reading.cancel()
                    await asyncio.wait({reading})  # a reader would follow any newer epoch
                self._storage.raise_epoch(order.epoch)  # now: the next order is checked against it
                spawn(self._write(order.epoch, spawn), "writer")
            elif order.kind in STEPPING_DOWN and writes:
                await self._promoted.wait()
                self._incarnation.become(IncarnationState.YIELDING, "ordered to step down")
                if order.kind is OrderKind.DRAIN and await self._drain_fully():
                    self._deployment.drained.set()
                    await self._orders.other_than(order)
                return

    async def _write(self, epoch: Epoch, spawn: Spawn) -> NoReturn:
        """Take over the volume under `epoch`, and serve. Raises StaleEpoch once superseded."""
        storage, watch, former = self._storage, Stopwatch(), FormerLease(self._orders)
        if storage.epoch > epoch:  # readers learn of newer epochs from storage
            raise StaleEpoch(
                f"epoch {epoch} was superseded before it began", promised_epoch=storage.epoch
            )
        plan = await recover(storage, epoch, on_fenced=former.fenced)
        watch.lap("recovery")
        durable = await self.context.restore.recovered(plan.end)
        watch.lap("restore")
        writer = self._writer = Writer(self.context, plan, durable)
        spawn(writer.shipper.run(), "shipper")
        async with AsyncExitStack() as stack:
            stack.callback(writer.regions.close)
            server = await stack.enter_async_context(upgraded_server(self.context, writer))
            spawn(self._import.guard(server.mysqld, self.context.binaries.account), "replay gate")
            password = self.context.config.master_password
            adopt = partial(master_password.adopt, server.mysqld, password=password)
            await follow_fleet(adopt, self._orders, self._incarnation, spawn)
            await writer.publisher.admit_readers(server.mysqld)
            await self._import.recover(server.mysqld)
            if not self._import.exists:  # its channel keeps the server read-only
                await rds_objects.add_missing(server.mysqld.session)
            watch.lap("start")
            await former.ended()
            watch.lap("former_lease")
            # Only now, because the start itself writes to the binlog.
            writer.regions.gate.enforce(server.lease.limit_commits)
            server.lease.renew(writer.shipper.contacts)
            end = format_lsn(plan.end)
            self._incarnation.become(IncarnationState.WRITER, f"promoted at {end}")
            self.context.write_replica_status()
            self._promoted.set()
            _log.info("promoted", epoch=epoch, end=end, pages=server.pages.pages, **watch.took_ms)
            spawn(self._deployment.run(), "blue/green")
            await writer.serve(server)

    async def _drain(self, *, final_bundle: bool) -> None:
        """Stop taking clients, let open transactions end, and optionally take a final bundle.

        A failure is only logged, because acknowledged commits are durable all the same.
        """
        try:
            async with asyncio.timeout(_STOP_S):
                server = self._require_server()
                # New clients wait at the endpoint for the next writer.
                if handover := handover_socket(self.context.config):
                    handover.unlink(missing_ok=True)
                server.lease.drain()
                _log.info("drained", transactions_cut=await end_sessions(server.mysqld))
                if final_bundle:
                    await self.take_bundle()
        except (TimeoutError, BorealError, OSError, pymysql.Error) as error:
            _log.warning("stopping without draining", reason=str(error))

    async def _drain_fully(self) -> bool:
        """Drain the server, kill the transactions that remain, and return whether none is left."""
        await self._drain(final_bundle=False)
        try:
            async with asyncio.timeout(_STOP_S):
                await end_transactions(self._require_server().mysqld)
        except (TimeoutError, BorealError, OSError, pymysql.Error) as error:
            _log.warning("a transaction does not end", reason=str(error))
            return False
        return True
