"""One incarnation of PostgreSQL: restore from storage, serve as a reader, promote, step down.

Every instance starts as a reader. The writer is a reader that the control plane promoted.
"""

from __future__ import annotations

import asyncio
import signal
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Callable,
    Collection,
    Iterator,
)
from contextlib import AbstractAsyncContextManager, AsyncExitStack, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, NoReturn

import psycopg
from prometheus_client import Metric

from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import (
    BorealError,
    NotWriter,
    ProcessFailed,
    StaleEpoch,
)
from boreal.observability import logs
from boreal.rpc.edge import identity_directory, volume_ref
from boreal.rpc.generated import compute_pb2
from boreal.tasks import Spawn, Tasks, task_group
from boreal.types import Epoch, Lsn, NodeName, VolumeId
from boreal.waiting import until_beat_s
from compute_node.cluster_view import ClusterView
from compute_node.config import INTEGRATION, ComputeConfig
from compute_node.engines import Instance, InstanceSpec
from compute_node.engines.injected_faults import Crash, Fault, ReplicaFailure
from compute_node.engines.postgres.auto_pause import current_activity, prepared
from compute_node.engines.postgres.blue_green.deployment import PostgresDeployment
from compute_node.engines.postgres.bundles.restore import restore
from compute_node.engines.postgres.bundles.unlogged_transfer import (
    clean_end,
    has_unlogged_data,
    save_unlogged,
)
from compute_node.engines.postgres.cache_reuse.record import last_write_ns, note_file_change
from compute_node.engines.postgres.context import InstanceContext
from compute_node.engines.postgres.draining import drain, drain_subscribers
from compute_node.engines.postgres.local_wal import LocalWal
from compute_node.engines.postgres.major_upgrade.upgrade import MajorUpgrade
from compute_node.engines.postgres.metrics import (
    page_metrics,
    replay_metrics,
    statistics_metrics,
)
from compute_node.engines.postgres.pages.cache import BoundedCache, Evictor, RelationFiles
from compute_node.engines.postgres.pages.direct import DirectConnections
from compute_node.engines.postgres.pages.prefetch_planner import PrefetchPlanner
from compute_node.engines.postgres.pages.service import PageService
from compute_node.engines.postgres.pages.shared_prefetch_cache import SharedPrefetchCache
from compute_node.engines.postgres.pages.writeback import run_writeback
from compute_node.engines.postgres.promotion import promote
from compute_node.engines.postgres.reader import Reader
from compute_node.engines.postgres.server.buffer_cache import BufferCache
from compute_node.engines.postgres.server.capacity import Capacity
from compute_node.engines.postgres.server.configuration import extension_library
from compute_node.engines.postgres.server.fault_injection import injected
from compute_node.engines.postgres.server.hot_pages import HotPages
from compute_node.engines.postgres.server.integration import IntegrationRole
from compute_node.engines.postgres.server.prewarm import AutoPrewarm
from compute_node.engines.postgres.server.replica_status import ReplicaStatusFile
from compute_node.engines.postgres.server.sampler import sampling
from compute_node.engines.postgres.server.server import Postgres
from compute_node.engines.postgres.server.statistics import Statistics
from compute_node.engines.postgres.server.user_settings import UserSettings
from compute_node.engines.postgres.verify.job import PostgresVerifyJob
from compute_node.engines.postgres.walsender.server import WalSender
from compute_node.engines.postgres.writer import Writer
from compute_node.iam_auth import TokenServer
from compute_node.incarnation import IncarnationState
from compute_node.lease import Lease
from compute_node.metrics import (
    IoCounts,
    cache_metrics,
    follower_metrics,
    read_io_metrics,
    rpo_metrics,
    storage_read_metrics,
    writer_metrics,
)
from compute_node.orders import STEPPING_DOWN, Order, OrderKind, check_order
from compute_node.sampling import Sampler
from compute_node.shipping.disk_fault import DiskFault
from compute_node.shipping.durable_wal import BACKLOG_BYTES
from compute_node.sockets import listen_for
from compute_node.status import base_status, links_to_wire
from compute_node.storage.volume_client import BundlePut
from compute_node.verify.run import run_worker

_log = logs.Log()

_FINAL_BUNDLE_S = 20.0
_REPLICA_STATUS_S = 1.0
_STALLED_US = 200_000
_SERVING = {IncarnationState.READER, IncarnationState.PROMOTING, IncarnationState.WRITER}


class PostgresInstance(Instance):
    """A restored PostgreSQL and the services that the agent runs for it.

    When `run` returns or raises, nothing that it started is left.
    """

    def __init__(
        self,
        config: ComputeConfig,
        binaries: PostgresBinaries,
        shim: Path,
        settings: UserSettings,
        spec: InstanceSpec,
    ) -> None:
        config = self._config = replace(config, settings=settings.accepted)
        self._binaries = binaries
        self._user_settings = settings
        self._settings = config.settings
        self._spec = spec
        self._storage = spec.storage
        self._incarnation = spec.incarnation
        self._view = spec.view
        self._status_due = asyncio.Event()
        self._direct = DirectConnections(spec.storage, config.name)
        self.postgres = Postgres(config, binaries, shim)
        self._stop_requested = asyncio.Event()
        self._clean_end: Lsn | None = None
        """The end of the WAL after a writer's clean shutdown, when its files are complete."""
        self._fenced: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._context: InstanceContext | None = None
        self._hot_pages = HotPages(
            self.postgres,
            spec.incarnation,
            lambda: self._view,
            lambda: self._context.pages.user_misses if self._context else 0,
            lambda: self._context.capacity.prewarm_pages() if self._context else None,
        )
        self._statistics = Statistics(self.postgres, regularly=config.metrics_port is not None)
        self._integration = IntegrationRole(
            self.postgres,
            config.pgdata,
            extension_library(config.engine_dir, binaries.major),
            binaries.account,
        )
        self._upgrade = MajorUpgrade(config, binaries, self.postgres)
        self._deployment = PostgresDeployment(spec.orders, self.postgres, config.pgdata)
        self._cache: BoundedCache | None = None
        self._reader: Reader | None = None
        """Set during the restore. It stops running when the promotion begins."""
        self._writer: Writer | None = None
        """Set when the promotion ends."""

    # --- state -----------------------------------------------------------------------------------

    @property
    def _vdl(self) -> Lsn:
        """The durable LSN, as far as this instance knows."""
        if self._writer:
            return self._writer.shipper.vdl
        return self._context.source.durable if self._context else Lsn(0)

    @property
    def bundle_end(self) -> Lsn:
        """The end of the newest bundle known here."""
        if self._writer:
            return self._writer.bundles.end
        return self._context.restored_end if self._context else Lsn(0)

    @property
    def takes_clients(self) -> bool:
        """True for the writer, and for a reader that has caught up."""
        if self._incarnation.state is IncarnationState.READER and self._reader:
            return self._reader.takes_clients
        return self._incarnation.state is IncarnationState.WRITER

    @property
    def _cut_off(self) -> bool:
        """Whether fewer storage nodes answer than a writer needs."""
        if self._writer:
            return self._writer.shipper.cut_off
        if self._incarnation.state is IncarnationState.PROMOTING:
            return False  # the reader's quorum probe has stopped
        return self._reader is not None and self._reader.cut_off

    def _is_unused(self) -> bool:
        """Whether it is a reader without clients."""
        reader, state = self._reader, self._incarnation.state
        return state is IncarnationState.READER and reader is not None and not reader.clients.in_use

    def _may_be_paused(self) -> bool:
        """Whether PostgreSQL may have paused WAL replay."""
        if self._incarnation.state is IncarnationState.READER and self._reader:
            return self._reader.lag_us > _STALLED_US or not self._reader.takes_clients
        return self._writer is None

    @property
    def server_pid(self) -> int:
        """The postmaster's."""
        return self.postgres.pid

    @property
    def resources(self) -> Capacity | None:
        """The throttle and the shared buffers."""
        return self._context.capacity if self._context else None

    @property
    def has_served(self) -> bool:
        """False during a promotion, and before a reader has caught up."""
        if self._incarnation.state is IncarnationState.PROMOTING:
            return False
        return self._writer is not None or (self._reader is not None and self._reader.takes_clients)

    def request_stop(self) -> None:
        """A writer takes a final bundle; then PostgreSQL does a fast shutdown."""
        self._stop_requested.set()

    def status(self, *, links: bool = True) -> compute_pb2.ComputeStatus:
        """The shared fields, plus WAL positions by role."""
        status = base_status(self._config, self._incarnation)
        status.volume.CopyFrom(volume_ref(self._storage.volume, self._storage.epoch))
        status.vdl = self._vdl
        status.bundle_end_lsn = self.bundle_end
        status.postgres_pid = self.postgres.pid
        status.takes_clients = self.takes_clients
        status.cut_off = self._cut_off
        if writer := self._writer:
            status.timeline = writer.timeline
            status.rpo_blocked = writer.regions.gate.is_blocked
            status.flush_lsn = writer.shipper.end
            status.shipped_bytes = writer.shipper.shipped_bytes
            if links:
                status.links.extend(links_to_wire(writer.shipper.links))
            status.followers.extend(writer.publisher.followers)
        elif self._reader and self._context:
            status.replay_lsn = self._reader.replayed
            status.replay_lag_us = self._reader.lag_us
            status.received_lsn = self._context.source.durable
        return status

    def metrics(self) -> Iterator[Metric]:
        """Metrics of the cache, PostgreSQL, page reads and the current role."""
        evicted_bytes = self._cache.evicted_bytes if self._cache else 0
        yield from cache_metrics(self._config.cache_bytes, evicted_bytes)
        if self._statistics.latest is not None:
            yield from statistics_metrics(self._statistics.latest)
        if self._context is not None:
            yield from page_metrics(self._context.pages)
            direct = self._context.pages.direct
            yield from read_io_metrics(
                self._storage, direct.pages, sum(direct.took), direct.sum_us / 1e6
            )
        yield from storage_read_metrics(self._storage)
        if writer := self._writer:
            yield from writer_metrics(writer.shipper, writer.lease, writer.pgmrpl)
            yield from rpo_metrics(writer.regions.gate)
            yield from follower_metrics(writer.publisher.followers, self._vdl)
        elif self._reader:
            yield from replay_metrics(self._reader, self._vdl, self._hot_pages.listed)

    async def refresh_statistics(self) -> None:
        """Query pg_stat_database."""
        await self._statistics.refresh()

    def io_counts(self) -> IoCounts:
        """Backends count the pages that they read over direct connections themselves."""
        direct = self._context.pages.direct.pages if self._context else 0
        return IoCounts(
            read_ios=self._storage.pages_read + direct,
            write_ios=self._writer.shipper.groups.write_ios if self._writer else 0,
            buffer_misses=self._statistics.latest.blocks_read if self._statistics.latest else 0,
        )

    # --- requests --------------------------------------------------------------------------------

    async def update(self, view: ClusterView) -> None:
        """Pass on membership and changed settings. Some settings need a new incarnation."""
        if view.roles != self._view.roles:
            self._status_due.set()
        self._view = view
        if self._context:
            self._context.capacity.set_bounds(view.capacity)
        if self._reader:
            self._reader.writer_at(view.wal_source)
        if (settings := self._user_settings.accepted) != self._settings:
            self._settings = settings
            if self._context:
                self.postgres.configure(settings)
        if self._writer:
            self._writer.update(view)
        await self._storage.set_members(view.members)

    async def activity(self) -> compute_pb2.Activity:
        """Sessions, subscriptions and replication slots count as activity."""
        return await current_activity(self.postgres)

    def prepare_pause(self, seen: compute_pb2.Activity) -> AbstractAsyncContextManager[None]:
        """See `auto_pause.prepared`."""
        return prepared(self, self.postgres, self._config.pgdata, seen, writer=bool(self._writer))

    def sampler(self) -> AbstractAsyncContextManager[Sampler]:
        """It lasts through a promotion."""
        return sampling(self.postgres.connect(), self._is_unused)

    def follow(
        self, reports: AsyncIterator[compute_pb2.FollowerReport]
    ) -> AsyncGenerator[compute_pb2.LogPiece]:
        """Works until shutdown, so readers also get the WAL of a writer that steps down."""
        return self._require_writer().publisher.follow(reports)

    def replicate(
        self, reports: AsyncIterator[compute_pb2.ReplicateReport]
    ) -> AsyncIterator[compute_pb2.ReplicatePiece]:
        """Works until shutdown, as `follow` does."""
        return self._require_writer().regions.replicate(reports)

    async def take_bundle(self) -> BundlePut:
        """Take a base backup without relation files."""
        return await self._require_writer().bundles.take()

    async def list_hot_pages(self) -> str:
        """The contents of shared_buffers."""
        return await self._hot_pages.list_local()

    def verify(self, nodes: Collection[NodeName]) -> AsyncGenerator[compute_pb2.VerifyEvent]:
        """Compare every page of every relation, in a worker process."""
        job = PostgresVerifyJob(
            pgdata=self._config.pgdata,
            identity=identity_directory(),
            volume=self._storage.volume,
            epoch=self._storage.epoch,
            names=tuple(nodes),
            members=tuple(self._storage.nodes),
        )
        return run_worker(job)

    async def grant_integration(self) -> compute_pb2.IntegrationLogin:
        """See `IntegrationRole`."""
        return compute_pb2.IntegrationLogin(
            user=INTEGRATION,
            password=await self._integration.grant(),
            volume_id=self._storage.volume,
        )

    async def check_upgrade(self, build: str) -> None:
        """See `MajorUpgrade`."""
        await self._upgrade.check(build)

    async def upgrade(
        self, volume: VolumeId, view: ClusterView, progress: Callable[[str], None]
    ) -> int:
        """By pg_upgrade."""
        return await self._upgrade.convert(self._storage, self._clean_end, volume, view, progress)

    async def control_blue_green(
        self, request: compute_pb2.BlueGreenRequest
    ) -> compute_pb2.BlueGreenResponse:
        """By logical replication."""
        return await self._deployment.control(request)

    def _require_writer(self) -> Writer:
        if self._writer is None:
            raise NotWriter(
                f"{self._config.name} is {self._incarnation.state.value}, not the writer"
            )
        return self._writer

    # --- lifecycle -------------------------------------------------------------------------------

    async def run(self) -> None:
        """Restore, serve and follow the orders; afterwards save unlogged tables."""
        self._incarnation.become(IncarnationState.RESTORING, "ordered to serve the volume")
        try:
            async with task_group() as tasks, AsyncExitStack() as stack:
                await self._serve(tasks, stack)
        finally:
            await self.postgres.stop(signal.SIGQUIT)
        if self._clean_end is not None:
            await save_unlogged(self._storage, self._config.pgdata, self._clean_end)

    async def _serve(self, tasks: Tasks, stack: AsyncExitStack) -> None:
        spawn = tasks.spawn
        context = self._context = await self._start(stack)
        if self._settings != self._config.settings:  # they changed meanwhile
            self.postgres.configure(self._settings)
        # Registered last, to run first: a task's thread may be using one of the components.
        stack.push_async_callback(tasks.end)
        reader = self._reader = Reader(context, self._spec.report_now)
        reader.writer_at(self._view.wal_source)
        reader.clients.on_use.append(self._status_due.set)
        spawn(self._watch_fence(), "fence")
        spawn(self._watch_postgres(), "watch")
        # Started now, because reaching consistency may need the WAL of a newer epoch.
        reading = spawn(reader.run(), "reader")
        await self.postgres.wait_ready()
        self._incarnation.become(IncarnationState.READER, "PostgreSQL is consistent")
        reader.consistent()
        spawn(self.postgres.check_health(self._may_be_paused), "health check")
        spawn(self._exchange_files(), "replica status")
        spawn(context.capacity.cache.run(), "buffer cache")
        spawn(self._hot_pages.run(), "hot pages")
        spawn(self._statistics.run(), "statistics")
        spawn(self.postgres.log.keep_rotating(), "log rotation")
        spawn(self._bound_wal(reader), "local WAL")
        spawn(run_writeback(self._config.pgdata, lambda: last_write_ns(self._config)), "writeback")
        if self._config.cache_bytes:
            spawn(self._bound_cache(context.pages), "cache")
        following = spawn(self._follow_orders(context, reader, reading, spawn), "orders")
        stop = spawn(self._stop_requested.wait(), "stop")
        await asyncio.wait({following, stop}, return_when=asyncio.FIRST_COMPLETED)
        if not following.done():
            following.cancel()
            await self._end()

    async def _start(self, stack: AsyncExitStack) -> InstanceContext:
        """Restore PGDATA, and start PostgreSQL and its services. `stack` closes the services."""
        config = self._config
        manifest, source = await restore(
            config, self._binaries, self._storage, self._spec.bundle_choice
        )
        walsender = await WalSender.start(
            source, socket_dir=config.walsender_dir, port=config.postgres_port
        )
        stack.push_async_callback(walsender.close)
        pages = await PageService.start(
            self._storage,
            socket=config.page_socket,
            account=self._binaries.account,
            on_fenced=self._on_fenced,
            direct=self._direct,
        )
        stack.push_async_callback(pages.close)
        shared_cache = SharedPrefetchCache(
            config.page_socket, self._binaries.account, pages.invalidations
        )
        planner = PrefetchPlanner(config.pgdata, pages.ahead, shared_cache)
        stack.push_async_callback(planner.close)
        pages.watcher = planner
        lease = Lease(config.page_socket, self._binaries.account)
        stack.callback(lease.close)
        buffers = BufferCache(self.postgres, self._trim_wal_buffer)
        capacity = Capacity(
            config, self._binaries.account, self.postgres, buffers, self._view.capacity
        )
        prewarm = AutoPrewarm(config, self._binaries, capacity.prewarm_pages())
        stack.callback(prewarm.close)
        logins = await TokenServer.start(
            self._spec.check_token, socket=config.login_socket, account=self._binaries.account
        )
        stack.callback(logins.close)
        aws_socket = listen_for(self._binaries.account, config.aws_socket)
        stack.callback(
            (await asyncio.start_unix_server(self._spec.call_aws, sock=aws_socket)).close
        )
        self.postgres.start()
        return InstanceContext(
            config=config,
            binaries=self._binaries,
            incarnation=self._incarnation,
            storage=self._storage,
            postgres=self.postgres,
            source=source,
            walsender=walsender,
            pages=pages,
            lease=lease,
            prewarm=prewarm,
            hot_pages=self._hot_pages,
            capacity=capacity,
            restored_redo=manifest.redo,
            restored_end=manifest.end,
        )

    def _trim_wal_buffer(self) -> None:
        if self._writer:
            self._writer.shipper.trim_buffer(BACKLOG_BYTES)  # a follower is sent no more anyway

    async def _bound_wal(self, reader: Reader) -> NoReturn:
        def replayed() -> Lsn | None:
            return reader.replayed if self._incarnation.state is IncarnationState.READER else None

        pgdata = self._config.pgdata
        await LocalWal(self.postgres, pgdata, durable=lambda: self._vdl, replayed=replayed).run()

    async def _bound_cache(self, pages: PageService) -> None:
        config = self._config
        files = RelationFiles(config.pgdata, lambda: note_file_change(config))
        self._cache = BoundedCache(files, pages.invalidations, config.cache_bytes)
        evictor = Evictor(self.postgres, self._storage, pages.reads, self._incarnation)
        await evictor.run(self._cache, lambda: last_write_ns(config))

    async def _exchange_files(self) -> NoReturn:
        """Refresh the files behind the status functions, and pick up injected faults."""
        config = self._config
        file = ReplicaStatusFile(
            config.pgdata, self._binaries, config.loopback_network, config.instance_domain
        )
        while True:
            if self._incarnation.state in _SERVING:
                view = self._view
                try:
                    own = self.status(links=False)
                    if not (self._is_unused() and file.is_recent(view, own)):
                        file.write(view, own)
                except OSError as error:
                    _log.debug("replica status not written", reason=str(error))
                if fault := injected(config.pgdata):
                    self._inject(fault)
            with suppress(TimeoutError):
                async with asyncio.timeout(until_beat_s(_REPLICA_STATUS_S)):
                    await self._status_due.wait()
            self._status_due.clear()

    def _inject(self, fault: Fault) -> None:
        _log.warning("a client injects a fault", fault=str(fault))
        if isinstance(fault, Crash):
            fault.happen(self.postgres.pid)
        elif self._writer and isinstance(fault, ReplicaFailure):
            replica = self._view.instance(fault.replica)
            name = replica.status.instance if replica else fault.replica
            self._writer.publisher.block(name, fault.share, fault.seconds)
        elif self._writer and isinstance(fault, DiskFault):
            self._writer.shipper.inject(fault)

    def _on_fenced(self, error: StaleEpoch) -> None:
        if not self._fenced.done():
            self._fenced.set_exception(error)

    async def _watch_fence(self) -> None:
        await self._fenced

    async def _watch_postgres(self) -> None:
        code = await self.postgres.exited()
        if self._incarnation.state is not IncarnationState.STOPPING:
            raise ProcessFailed(f"PostgreSQL exited unexpectedly with code {code}")

    async def _end(self) -> None:
        if self._incarnation.state is IncarnationState.WRITER:
            try:
                async with asyncio.timeout(_FINAL_BUNDLE_S):
                    await self.take_bundle()
            except (TimeoutError, BorealError, OSError, psycopg.Error) as error:
                _log.warning("stopping without a final bundle", reason=str(error))
            await self._drain_subscribers()
        self._incarnation.become(IncarnationState.STOPPING, "asked to stop")
        await self._shut_down()

    async def _drain_subscribers(self) -> None:
        """Bring logical subscribers to the position from which the next writer continues."""
        if self._writer:
            try:
                await drain_subscribers(self.postgres)
            except psycopg.Error as error:
                _log.warning("subscribers may get some changes again", reason=str(error))
            await self._writer.slots.save_confirmed()

    async def _shut_down(self) -> None:
        """A fast shutdown, which writes all buffers and takes longer than an immediate one."""
        if self._context:
            self._context.prewarm.close()
        await self.postgres.stop(signal.SIGINT)
        if self._writer:
            vdl = self._writer.shipper.vdl
            self._clean_end = await asyncio.to_thread(clean_end, self._config.pgdata, vdl)

    # --- orders --------------------------------------------------------------------------------

    async def _follow_orders(
        self, context: InstanceContext, reader: Reader, reading: asyncio.Task[Any], spawn: Spawn
    ) -> None:
        """Follow the orders. Returns after stepping down."""
        promotion: asyncio.Task[None] | None = None
        order: Order | None = None
        while True:
            order = await self._spec.orders.other_than(order)
            storage = self._storage
            check_order(order, storage.volume, storage.epoch, writes=promotion is not None)
            if order.kind is OrderKind.READ and promotion is None:
                await reader.follow(order.epoch)
            elif order.kind is OrderKind.WRITE and promotion is None:
                self._incarnation.become(
                    IncarnationState.PROMOTING, f"ordered to write under {order.epoch}"
                )
                reading.cancel()
                await asyncio.wait({reading})  # a reader would follow any newer epoch
                storage.raise_epoch(order.epoch)  # now: the next order is checked against it
                promotion = spawn(self._become_writer(context, order.epoch, spawn), "promote")
            elif order.kind in STEPPING_DOWN and promotion is not None:
                await promotion
                await self._step_down(context.lease, order)
                return

    async def _become_writer(self, context: InstanceContext, epoch: Epoch, spawn: Spawn) -> None:
        self._writer = await promote(context, epoch, self._spec.orders, spawn, lambda: self._view)
        spawn(self._deployment.run(), "blue/green")

    async def _step_down(self, lease: Lease, order: Order) -> None:
        """Step down, letting running transactions finish."""
        self._incarnation.become(IncarnationState.YIELDING, "ordered to step down")
        unlogged = False
        try:
            await drain(self._config, self.postgres, lease)
            if order.kind is OrderKind.UPGRADE:
                await self._upgrade.check_drained()
            if order.kind is OrderKind.DRAIN:
                self._deployment.drained.set()
                await self._spec.orders.other_than(order)
            else:
                await self._drain_subscribers()
            unlogged = await asyncio.to_thread(has_unlogged_data, self._config.pgdata)
        except (BorealError, OSError, psycopg.Error, TimeoutError) as error:
            # Acknowledged commits are durable, and the next writer's recovery finds them.
            _log.warning("stepping down without draining", reason=str(error))
        if unlogged and self._view.switchover is not None:
            _log.warning("unlogged tables will be empty: they are not replicated to other regions")
            unlogged = False
        self._incarnation.become(IncarnationState.STOPPING, "stepped down for another writer")
        if unlogged or order.kind is OrderKind.UPGRADE:
            await self._shut_down()
        else:
            await self.postgres.stop(signal.SIGQUIT)
