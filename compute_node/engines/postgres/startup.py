"""The start of an instance's server, with the services that it needs from the agent."""

from __future__ import annotations

import asyncio
from collections.abc import (
    Callable,
)
from contextlib import AsyncExitStack

from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import (
    StaleEpoch,
)
from compute_node.cluster_view import ClusterView
from compute_node.config import ComputeConfig
from compute_node.engines import InstanceSpec
from compute_node.engines.postgres.bundles.restore import restore
from compute_node.engines.postgres.context import InstanceContext
from compute_node.engines.postgres.pages.direct import DirectConnections
from compute_node.engines.postgres.pages.prefetch_planner import PrefetchPlanner
from compute_node.engines.postgres.pages.service import PageService
from compute_node.engines.postgres.pages.shared_prefetch_cache import SharedPrefetchCache
from compute_node.engines.postgres.server.buffer_cache import BufferCache
from compute_node.engines.postgres.server.capacity import Capacity
from compute_node.engines.postgres.server.hot_pages import HotPages
from compute_node.engines.postgres.server.prewarm import AutoPrewarm
from compute_node.engines.postgres.server.server import Postgres
from compute_node.engines.postgres.walsender.delayed_wal import DelayedWal
from compute_node.engines.postgres.walsender.server import WalSender
from compute_node.iam_auth import TokenServer
from compute_node.lease import Lease
from compute_node.sockets import listen_for


async def start_server(
    stack: AsyncExitStack,
    config: ComputeConfig,
    binaries: PostgresBinaries,
    spec: InstanceSpec,
    *,
    postgres: Postgres,
    hot_pages: HotPages,
    view: Callable[[], ClusterView],
    on_fenced: Callable[[StaleEpoch], None],
    trim_wal_buffer: Callable[[], None],
) -> InstanceContext:
    """Restore PGDATA, and start PostgreSQL and its services. `stack` closes the services."""
    manifest, source = await restore(config, binaries, spec.storage, spec.bundle_choice)
    delayed_wal = DelayedWal(source)
    walsender = await WalSender.start(
        delayed_wal, socket_dir=config.walsender_dir, port=config.postgres_port
    )
    stack.push_async_callback(walsender.close)
    pages = await PageService.start(
        spec.storage,
        socket=config.page_socket,
        account=binaries.account,
        on_fenced=on_fenced,
        direct=DirectConnections(spec.storage, config.name),
    )
    stack.push_async_callback(pages.close)
    shared_cache = SharedPrefetchCache(config.page_socket, binaries.account, pages.invalidations)
    planner = PrefetchPlanner(config.pgdata, pages.ahead, shared_cache)
    stack.push_async_callback(planner.close)
    pages.watcher = planner
    lease = Lease(config.page_socket, binaries.account)
    stack.callback(lease.close)
    buffers = BufferCache(postgres, trim_wal_buffer)
    capacity = Capacity(config, binaries.account, postgres, buffers, view().capacity)
    prewarm = AutoPrewarm(config, binaries, capacity.prewarm_pages())
    stack.callback(prewarm.close)
    logins = await TokenServer.start(
        spec.check_token, socket=config.login_socket, account=binaries.account
    )
    stack.callback(logins.close)
    aws_socket = listen_for(binaries.account, config.aws_socket)
    stack.callback((await asyncio.start_unix_server(spec.call_aws, sock=aws_socket)).close)
    postgres.start()
    return InstanceContext(
        config=config,
        binaries=binaries,
        incarnation=spec.incarnation,
        storage=spec.storage,
        postgres=postgres,
        source=source,
        delayed_wal=delayed_wal,
        walsender=walsender,
        pages=pages,
        lease=lease,
        prewarm=prewarm,
        hot_pages=hot_pages,
        capacity=capacity,
        restored_redo=manifest.redo,
        restored_end=manifest.end,
    )
