"""The state that a MySQL instance's reader and writer roles share, and the start of its server."""

from __future__ import annotations

import asyncio
import uuid
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, replace
from datetime import UTC, datetime
from pathlib import Path
from typing import NoReturn

from boreal.concurrency.tasks import task_group
from boreal.concurrency.threads import in_thread
from boreal.concurrency.waiting import until_beat_s
from boreal.engines.mysql.binaries import MysqlBinaries
from boreal.model import name_case
from boreal.observability import logs
from boreal.rpc.generated import compute_pb2
from boreal.system.socket_paths import ShortPaths
from compute_node.cluster_view import ClusterView
from compute_node.config import ComputeConfig
from compute_node.engines.injected_faults import Fault
from compute_node.engines.mysql import plugin, shim
from compute_node.engines.mysql.bundles import DurableState, Restore
from compute_node.engines.mysql.data_directory import (
    NewRedo,
    encoded_tablespaces,
    lay_out,
    make_empty,
    remove_orphaned_directories,
    writer_uuid,
)
from compute_node.engines.mysql.pages import PageService
from compute_node.engines.mysql.server import fault_queries
from compute_node.engines.mysql.server.cascades import open_child_tables
from compute_node.engines.mysql.server.configuration import data_directory, handover_socket
from compute_node.engines.mysql.server.resources import MysqlResources
from compute_node.engines.mysql.server.server import Mysqld
from compute_node.engines.mysql.server.statistics import Statistics
from compute_node.engines.mysql.server.user_settings import UserSettings
from compute_node.engines.mysql.shim.start_reads import BlockRange, start_reads
from compute_node.global_status import write_global_status
from compute_node.iam_auth import Check, TokenServer
from compute_node.incarnation import Incarnation
from compute_node.lease import Lease
from compute_node.replica_status import replica_status, write_rows
from compute_node.sockets import listen_for
from compute_node.storage.volume_client import VolumeClient

_REFRESH_S = 1.0

_log = logs.Log()

WalListener = Callable[[Path], AbstractAsyncContextManager[None]]
"""Opens a context in which the server's WAL is received on the Unix socket at a given path."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Server:
    """A `mysqld` that answers the agent, and the agent's services for it."""

    mysqld: Mysqld
    pages: PageService
    lease: Lease
    statistics: Statistics
    resources: MysqlResources
    misses_tables: bool
    """Whether the server's crash recovery has left tables unreadable; see `encoded_tablespaces`."""


@dataclass(slots=True, kw_only=True)
class InstanceContext:
    """The state that the reader and writer roles of one MySQL incarnation share.

    It runs at most one server at a time: a reader's, then a writer's.
    """

    config: ComputeConfig
    binaries: MysqlBinaries
    shim: Path
    incarnation: Incarnation
    storage: VolumeClient
    restore: Restore
    settings: UserSettings
    status: Callable[[], compute_pb2.ComputeStatus]
    report_now: Callable[[], None]
    check_token: Check
    trim_wal_buffer: Callable[[], None]
    inject: Callable[[Fault], Awaitable[None]]
    """Injects a fault that a client asked for. Raises BorealError if the fault does not apply
    here.
    """
    view: ClusterView
    """The latest cluster view. The instance updates it."""
    server: Server | None = None
    """The running server while the context of `running` is open, and otherwise None."""
    _ended_misses: int = 0

    @asynccontextmanager
    async def running(
        self,
        durable: DurableState,
        redo: NewRedo,
        wal: WalListener | None = None,
        *,
        prefetch: Sequence[BlockRange] = (),
        upgrade: bool = False,
    ) -> AsyncIterator[Server]:
        """Start a server on the given state; it is killed when the context ends.

        Without `wal` it is a reader, whose writes stay in its local files. A writer's clients are
        held back until its lease is renewed. The body is cancelled, and the cause raised, if the
        server exits or freezes or a page cannot be read. For `upgrade`, see `writer_start`.
        """
        config, account, writer = self.config, self.binaries.account, wal is not None
        path, state = data_directory(config), replace(durable.state, redo_sn=redo.end_sn)
        identity = writer_uuid(self.storage.volume) if writer else uuid.uuid4()
        await in_thread(make_empty, config.run_dir, account)
        if config.handover_dir is not None:
            await in_thread(make_empty, config.handover_dir, account)
        await in_thread(lay_out, path, state, redo, identity, account)
        laid_out = await in_thread(encoded_tablespaces, path)
        async with AsyncExitStack() as stack:
            short, handover = stack.enter_context(ShortPaths()), handover_socket(config)
            pages = PageService(self.storage, durable.read_point, writer=writer)
            await stack.enter_async_context(pages.listening(config.page_socket, account))
            lease = Lease(config.page_socket, account)
            stack.callback(lease.close)
            wal_socket = None
            if wal is not None:
                wal_socket = config.run_dir / "wal"
                lease.hold_back()
                await stack.enter_async_context(wal(wal_socket))
            environment = shim.prepare(
                library=self.shim,
                data_dir=path,
                run_dir=config.run_dir,
                state=state,
                system_identifier=durable.system_identifier,
                page_socket=short.of(config.page_socket),
                wal_socket=short.of(wal_socket) if wal_socket else None,
                account=account,
                handover_socket=short.of(handover) if handover else None,
                prefetch=[*start_reads(state), *prefetch],
                cache_bytes=config.cache_bytes,
            )
            logins = await TokenServer.start(
                self.check_token, socket=config.login_socket, account=account
            )
            stack.callback(logins.close)
            self.settings.take_name_case(name_case.of_files(x.name for x in state.files.values()))
            overrides = self.settings.overrides()
            options = (*overrides, ("upgrade", "AUTO" if upgrade else "MINIMAL"))
            mysqld = Mysqld(
                replace(config, settings=self.settings.options()),
                self.binaries,
                environment,
                short,
                writer=writer,
                overrides=options,
            )
            stack.push_async_callback(mysqld.kill)
            tasks = await stack.enter_async_context(task_group())
            stack.push_async_callback(tasks.end)
            tasks.spawn(pages.watch(), "pages")
            tasks.spawn(self._take_faults(), "faults")
            tasks.spawn(mysqld.watch(), "mysqld")
            tasks.spawn(mysqld.keep_logs(), "logs")
            await mysqld.wait_ready()
            renamed = await in_thread(encoded_tablespaces, path) - laid_out
            await self.settings.start(mysqld)
            tasks.spawn(self.settings.follow(mysqld), "settings")
            tasks.spawn(self._refresh(), "refresh")
            await remove_orphaned_directories(path, state, mysqld.session)
            await open_child_tables(mysqld.session)
            statistics = Statistics(mysqld.session, regularly=config.metrics_port is not None)
            tasks.spawn(statistics.run(), "statistics")
            resources = MysqlResources(
                mysqld,
                stack.enter_context(mysqld.own_session()),
                self.settings,
                plugin.budget_file(config),
                started_serverless=bool(overrides),
                trim_wal_buffer=self.trim_wal_buffer,
            )
            self.server = Server(
                mysqld=mysqld,
                pages=pages,
                lease=lease,
                statistics=statistics,
                resources=resources,
                misses_tables=bool(renamed),
            )
            try:
                yield self.server
            finally:
                self._ended_misses, self.server = self.buffer_misses, None

    @property
    def buffer_misses(self) -> int:
        """The buffer pool misses of all servers of this incarnation, as last polled."""
        latest = self.server.statistics.latest if self.server else None
        return self._ended_misses + (latest.pages_read if latest else 0)

    def write_replica_status(self) -> None:
        """Refresh Aurora's replica and global status tables in `information_schema`.

        Call it when an instance's role changes.
        """
        view, now, network = self.view, datetime.now(UTC), self.config.loopback_network
        rows = replica_status(
            view.instances,
            self.status(),
            now,
            age_s=view.age_s,
            network=network,
            domain=self.config.instance_domain,
        )
        try:
            write_rows(plugin.status_file(self.config), rows, self.binaries.account)
            write_global_status(
                plugin.global_status_file(self.config),
                view.global_view,
                rows,
                plugin.OF_PRIMARY,
                self.binaries.account,
            )
        except OSError as error:
            _log.debug("replica status not written", reason=str(error))

    async def _take_faults(self) -> NoReturn:
        with listen_for(self.binaries.account, plugin.fault_socket(self.config)) as listener:
            listener.listen()
            await fault_queries.serve(listener, self.inject)

    async def _refresh(self) -> NoReturn:
        while True:
            self.write_replica_status()
            await asyncio.sleep(until_beat_s(_REFRESH_S))
