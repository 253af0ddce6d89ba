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
from contextlib import AbstractAsyncContextManager, AsyncExitStack
from dataclasses import replace
from pathlib import Path
from typing import Any, NoReturn

from prometheus_client import Metric

from boreal.concurrency.tasks import Spawn, Tasks, task_group
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import (
    NotWriter,
    ProcessFailed,
    StaleEpoch,
)
from boreal.rpc.edge import identity_directory, volume_ref
from boreal.rpc.generated import compute_pb2
from boreal.types import Epoch, Lsn, NodeName, VolumeId
from compute_node.cluster_view import ClusterView
from compute_node.config import INTEGRATION, ComputeConfig
from compute_node.engines import Instance, InstanceSpec
from compute_node.engines.postgres.auto_pause import current_activity, prepared
from compute_node.engines.postgres.blue_green.deployment import PostgresDeployment
from compute_node.engines.postgres.cache_reuse.record import last_write_ns, note_file_change
from compute_node.engines.postgres.context import InstanceContext
from compute_node.engines.postgres.local_wal import LocalWal
from compute_node.engines.postgres.major_upgrade.upgrade import MajorUpgrade
from compute_node.engines.postgres.metrics import (
    page_metrics,
    replay_metrics,
    statistics_metrics,
)
from compute_node.engines.postgres.pages.cache import BoundedCache, Evictor, RelationFiles
from compute_node.engines.postgres.pages.service import PageService
from compute_node.engines.postgres.pages.writeback import run_writeback
from compute_node.engines.postgres.promotion import promote
from compute_node.engines.postgres.reader import Reader
from compute_node.engines.postgres.roles import Roles
from compute_node.engines.postgres.server.capacity import Capacity
from compute_node.engines.postgres.server.configuration import extension_library
from compute_node.engines.postgres.server.hot_pages import HotPages
from compute_node.engines.postgres.server.integration import IntegrationRole
from compute_node.engines.postgres.server.sampler import sampling
from compute_node.engines.postgres.server.server import Postgres
from compute_node.engines.postgres.server.statistics import Statistics
from compute_node.engines.postgres.server.user_settings import UserSettings
from compute_node.engines.postgres.shutdown import Shutdown
from compute_node.engines.postgres.sql_functions import SqlFunctions
from compute_node.engines.postgres.startup import start_server
from compute_node.engines.postgres.verify.job import PostgresVerifyJob
from compute_node.engines.postgres.writer import Writer
from compute_node.incarnation import IncarnationState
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
from compute_node.server_logs import CSV, POSTGRESQL, keep_rotating
from compute_node.status import base_status
from compute_node.storage.volume_client import BundlePut
from compute_node.verify.run import run_worker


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
        self.settings = config.settings
        """The user settings that the server was last given, or will be once it has started."""
        self._spec = spec
        self._storage = spec.storage
        self._incarnation = spec.incarnation
        self._view = spec.view
        self._roles = Roles(spec.incarnation)
        self._functions = SqlFunctions(
            self._roles, lambda: self._view, lambda: self.status(links=False)
        )
        self.postgres = Postgres(config, binaries, shim)
        self._stop_requested = asyncio.Event()
        self._fenced: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self._hot_pages = HotPages(
            self.postgres,
            spec.incarnation,
            lambda: self._view,
            lambda: self._roles.context.pages.user_misses if self._roles.context else 0,
            lambda: self._roles.context.capacity.prewarm_pages() if self._roles.context else None,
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
        self._shutdown = Shutdown(
            config,
            spec,
            self.postgres,
            self._roles,
            upgrade=self._upgrade,
            deployment=self._deployment,
        )
        self._cache: BoundedCache | None = None

    # --- state -----------------------------------------------------------------------------------

    @property
    def bundle_end(self) -> Lsn:
        """The end LSN of the newest bundle that this instance knows."""
        return self._roles.bundle_end

    @property
    def takes_clients(self) -> bool:
        """Whether clients may connect: to the writer, or to a reader that has caught up."""
        return self._roles.takes_clients

    @property
    def server_pid(self) -> int:
        """The postmaster's process id."""
        return self.postgres.pid

    @property
    def resources(self) -> Capacity | None:
        """The controls of the server's CPU throttle and shared buffers, or None before it has
        started.
        """
        return self._roles.context.capacity if self._roles.context else None

    @property
    def has_served(self) -> bool:
        """Whether the instance has completed its promotion, or has caught up as a reader."""
        return self._roles.has_served

    def request_stop(self) -> None:
        """Make `run` end with a fast shutdown of PostgreSQL. A writer first takes a final
        bundle.
        """
        self._stop_requested.set()

    def status(self, *, links: bool = True) -> compute_pb2.ComputeStatus:
        """Return the instance's status, with the WAL positions of its current role."""
        status = base_status(self._config, self._incarnation)
        status.volume.CopyFrom(volume_ref(self._storage.volume, self._storage.epoch))
        status.postgres_pid = self.postgres.pid
        self._roles.describe(status, links=links)
        return status

    def metrics(self) -> Iterator[Metric]:
        """Metrics of the cache, PostgreSQL, page reads and the current role."""
        evicted_bytes = self._cache.evicted_bytes if self._cache else 0
        yield from cache_metrics(self._config.cache_bytes, evicted_bytes)
        if self._statistics.latest is not None:
            yield from statistics_metrics(self._statistics.latest)
        if self._roles.context is not None:
            yield from page_metrics(self._roles.context.pages)
            direct = self._roles.context.pages.direct
            yield from read_io_metrics(
                self._storage, direct.pages, sum(direct.took), direct.sum_us / 1e6
            )
        yield from storage_read_metrics(self._storage)
        if writer := self._roles.writer:
            yield from writer_metrics(writer.shipper, writer.lease, writer.pgmrpl)
            yield from rpo_metrics(writer.regions.gate)
            yield from follower_metrics(writer.publisher.followers, self._roles.vdl, self._view)
        elif self._roles.reader:
            yield from replay_metrics(self._roles.reader, self._hot_pages.listed)

    async def refresh_statistics(self) -> None:
        """Refresh the statistics for `metrics` from pg_stat_database."""
        await self._statistics.refresh()

    def io_counts(self) -> IoCounts:
        """Return the I/O counts, including the pages that backends read over direct connections."""
        direct = self._roles.context.pages.direct.pages if self._roles.context else 0
        return IoCounts(
            read_ios=self._storage.pages_read + direct,
            write_ios=self._roles.writer.shipper.groups.write_ios if self._roles.writer else 0,
            buffer_misses=self._statistics.latest.blocks_read if self._statistics.latest else 0,
        )

    # --- requests --------------------------------------------------------------------------------

    async def update(self, view: ClusterView) -> None:
        """Apply a new cluster view and changed settings. Some settings need a new incarnation."""
        if view.roles != self._view.roles:
            self._functions.due.set()
        self._view = view
        if self._roles.context:
            self._roles.context.capacity.set_bounds(view.capacity)
        if self._roles.reader:
            self._roles.reader.update(view)
        if (settings := self._user_settings.accepted) != self.settings:
            self.settings = settings
            if self._roles.context:
                self.postgres.configure(settings)
        if self._roles.writer:
            self._roles.writer.update(view)
        await self._storage.set_members(view.members)

    async def activity(self) -> compute_pb2.Activity:
        """Return the activity for auto-pause: sessions, subscriptions and replication slots."""
        return await current_activity(self.postgres)

    def prepare_pause(self, seen: compute_pb2.Activity) -> AbstractAsyncContextManager[None]:
        """Return a context in which no client can connect, so that the instance can be paused.

        See `auto_pause.prepared`.
        """
        return prepared(self, self.postgres, seen, writer=bool(self._roles.writer))

    def sampler(self) -> AbstractAsyncContextManager[Sampler]:
        """Open a sampler for Performance Insights. It keeps working through a promotion."""
        return sampling(self.postgres.connect(), self._roles.is_unused)

    def follow(
        self, reports: AsyncIterator[compute_pb2.FollowerReport]
    ) -> AsyncGenerator[compute_pb2.LogPiece]:
        """Stream the durable WAL to a reader's agent. Raises NotWriter.

        It works until shutdown, so readers also get the WAL of a writer that steps down.
        """
        return self._require_writer().publisher.follow(reports)

    def replicate(
        self, reports: AsyncIterator[compute_pb2.ReplicateReport]
    ) -> AsyncIterator[compute_pb2.ReplicatePiece]:
        """Stream the durable WAL to the replicator, until the writer shuts down. Raises
        NotWriter.
        """
        return self._require_writer().regions.replicate(reports)

    async def take_bundle(self) -> BundlePut:
        """Take and store a bundle, which is a base backup without relation files."""
        return await self._require_writer().bundles.take()

    async def discard_history(self) -> None:
        """Give up the states before the present one."""
        await self._require_writer().disk_full.discard_history()

    async def list_hot_pages(self) -> str:
        """Return the list of the pages in shared_buffers, for a reader's prewarm."""
        return await self._hot_pages.list_local()

    def verify(self, nodes: Collection[NodeName]) -> AsyncGenerator[compute_pb2.VerifyEvent]:
        """Compare every page of the local relation files with the storage nodes', in a worker
        process.
        """
        job = PostgresVerifyJob(
            pgdata=self._config.pgdata,
            socket_dir=self._config.run_dir,
            identity=identity_directory(),
            volume=self._storage.volume,
            epoch=self._storage.epoch,
            names=tuple(nodes),
            members=tuple(self._storage.nodes),
        )
        return run_worker(job)

    async def grant_integration(self) -> compute_pb2.IntegrationLogin:
        """Create or repair the role that integrations use, and return its login."""
        return compute_pb2.IntegrationLogin(
            user=INTEGRATION,
            password=await self._integration.grant(),
            volume_id=self._storage.volume,
        )

    async def check_upgrade(self, build: str) -> str:
        """Check that the databases can be upgraded to `build`, and return a warning or "".

        Raises BadUsage or NotNow.
        """
        return await self._upgrade.check(build)

    async def upgrade(
        self, volume: VolumeId, view: ClusterView, progress: Callable[[str], None]
    ) -> int:
        """Create `volume` by pg_upgrade from the stopped writer, and return its system
        identifier.
        """
        return await self._upgrade.convert(
            self._storage, self._shutdown.clean_end, volume, view, progress
        )

    async def control_blue_green(
        self, request: compute_pb2.BlueGreenRequest
    ) -> compute_pb2.BlueGreenResponse:
        """Take one step of a blue/green deployment, which uses logical replication."""
        return await self._deployment.control(request)

    def _require_writer(self) -> Writer:
        if self._roles.writer is None:
            raise NotWriter(
                f"{self._config.name} is {self._incarnation.state.value}, not the writer"
            )
        return self._roles.writer

    # --- lifecycle -------------------------------------------------------------------------------

    async def run(self) -> None:
        """Restore PGDATA, and serve in the role that the control plane orders until the instance
        stops.
        """
        self._incarnation.become(IncarnationState.RESTORING, "ordered to serve the volume")
        try:
            async with task_group() as tasks, AsyncExitStack() as stack:
                await self._serve(tasks, stack)
        finally:
            await self.postgres.stop(signal.SIGQUIT)

    async def _serve(self, tasks: Tasks, stack: AsyncExitStack) -> None:
        spawn = tasks.spawn
        context = self._roles.context = await start_server(
            stack,
            self._config,
            self._binaries,
            self._spec,
            postgres=self.postgres,
            hot_pages=self._hot_pages,
            view=lambda: self._view,
            on_fenced=self._on_fenced,
            trim_wal_buffer=self._roles.trim_wal_buffer,
        )
        if self.settings != self._config.settings:  # they changed meanwhile
            self.postgres.configure(self.settings)
        # Registered last, to run first: a task's thread may be using one of the components.
        stack.push_async_callback(tasks.end)
        reader = self._roles.reader = Reader(
            context, self._spec.report_now, self._spec.replay_delay
        )
        reader.update(self._view)
        reader.clients.on_use.append(self._functions.due.set)
        spawn(self._watch_fence(), "fence")
        spawn(self._watch_postgres(), "watch")
        # Started now, because reaching consistency may need the WAL of a newer epoch.
        reading = spawn(reader.run(), "reader")
        await self.postgres.wait_ready()
        self._incarnation.become(IncarnationState.READER, "PostgreSQL is consistent")
        reader.consistent()
        spawn(self.postgres.check_health(self._roles.may_be_paused), "health check")
        spawn(self._functions.run(context), "replica status")
        spawn(context.capacity.cache.run(), "buffer cache")
        spawn(self._hot_pages.run(), "hot pages")
        spawn(self._statistics.run(), "statistics")
        rotation = keep_rotating(self._config.log_dir, POSTGRESQL, CSV, key=self._config.log_key)
        spawn(rotation, "log rotation")
        spawn(self._bound_wal(reader), "local WAL")
        spawn(run_writeback(self._config.pgdata, lambda: last_write_ns(self._config)), "writeback")
        if self._config.cache_bytes:
            spawn(self._bound_cache(context.pages), "cache")
        following = spawn(self._follow_orders(context, reader, reading, spawn), "orders")
        stop = spawn(self._stop_requested.wait(), "stop")
        await asyncio.wait({following, stop}, return_when=asyncio.FIRST_COMPLETED)
        if not following.done():
            following.cancel()
            await self._shutdown.stop()

    async def _bound_wal(self, reader: Reader) -> NoReturn:
        def replayed() -> Lsn | None:
            return reader.replayed if self._incarnation.state is IncarnationState.READER else None

        pgdata = self._config.pgdata
        await LocalWal(
            self.postgres, pgdata, durable=lambda: self._roles.vdl, replayed=replayed
        ).run()

    async def _bound_cache(self, pages: PageService) -> None:
        config = self._config
        files = RelationFiles(config.pgdata, lambda: note_file_change(config))
        self._cache = BoundedCache(files, pages.invalidations, config.cache_bytes)
        evictor = Evictor(self.postgres, self._storage, pages.reads, self._incarnation)
        await evictor.run(self._cache, lambda: last_write_ns(config))

    def _on_fenced(self, error: StaleEpoch) -> None:
        if not self._fenced.done():
            self._fenced.set_exception(error)

    async def _watch_fence(self) -> None:
        await self._fenced

    async def _watch_postgres(self) -> None:
        code = await self.postgres.exited()
        if self._incarnation.state is not IncarnationState.STOPPING:
            raise ProcessFailed(f"PostgreSQL exited unexpectedly with code {code}")

    # --- orders --------------------------------------------------------------------------------

    async def _follow_orders(
        self, context: InstanceContext, reader: Reader, reading: asyncio.Task[Any], spawn: Spawn
    ) -> None:
        """Carry out the control plane's orders to read, write or step down. Returns after stepping
        down.
        """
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
                await self._shutdown.step_down(context.lease, order)
                return

    async def _become_writer(self, context: InstanceContext, epoch: Epoch, spawn: Spawn) -> None:
        self._roles.writer = await promote(
            context, epoch, self._spec.orders, spawn, lambda: self._view
        )
        spawn(self._deployment.run(), "blue/green")
