"""Promotion of a reader to writer. Clients wait for it, so independent steps overlap."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import psycopg

from boreal.concurrency.tasks import Spawn, Stopwatch
from boreal.errors import StaleEpoch
from boreal.model import like_aurora
from boreal.observability import logs
from boreal.quorum import RecoveryPlan
from boreal.types import Epoch, format_lsn
from compute_node.cluster_view import ClusterView
from compute_node.engines.master_password import follow_fleet
from compute_node.engines.postgres.blue_green.record import migrate_catalog
from compute_node.engines.postgres.bundles.slot_restore import load_slots
from compute_node.engines.postgres.bundles.unlogged_appendix import restore_unlogged
from compute_node.engines.postgres.context import InstanceContext
from compute_node.engines.postgres.server import (
    aurora_databases,
    conversion,
    master_password,
    subscriptions,
    unlogged,
)
from compute_node.engines.postgres.server.conflicts import Conflicts
from compute_node.engines.postgres.server.server import query_lsn
from compute_node.engines.postgres.writer import Writer, connect_stream
from compute_node.incarnation import IncarnationState
from compute_node.lease import FormerLease
from compute_node.orders import Orders
from compute_node.storage.recovery import recover

_REPLAY_POLL_S = 0.005

_log = logs.Log()


async def promote(
    context: InstanceContext,
    epoch: Epoch,
    orders: Orders,
    spawn: Spawn,
    view: Callable[[], ClusterView],
) -> Writer:
    """Take over the volume under `epoch`; return the writer once it admits clients.

    The storage client must have been raised to `epoch`.
    `spawn` starts tasks that last as long as the instance. `view` returns the latest one.
    Raises StaleEpoch if a newer epoch takes over.
    """
    watch, former = Stopwatch(), FormerLease(orders)
    if context.storage.epoch > epoch:  # readers learn of newer epochs from storage
        raise StaleEpoch(
            f"epoch {epoch} was superseded before it began", promised_epoch=context.storage.epoch
        )
    connecting = spawn(connect_stream(context.config), "connect")
    plan = await recover(context.storage, epoch, on_fenced=former.fenced)
    watch.lap("recovery")
    account = context.binaries.account
    staging = spawn(
        restore_unlogged(context.storage, context.config.pgdata, plan, account), "unlogged"
    )
    await _replay(context, plan)
    watch.lap("replay")
    # Not earlier: the replayed start of a writer with wal_level = replica invalidates all slots.
    stored = await load_slots(context)
    watch.lap("slots")
    writer = Writer(context, plan, await connecting, stored)
    writer.update(view())
    spawn(writer.run(), "writer")
    context.pages.reads.become_writer(plan.end)
    await writer.hold_vacuum_for(view())
    watch.lap("stream")
    await staging  # before recovery ends
    watch.lap("unlogged")
    subscriptions.hold(context.config.pgdata, account)
    await context.postgres.promote()
    watch.lap("promotion")
    await former.ended()
    watch.lap("former_lease")
    writer.serve()
    await conversion.convert(
        context.postgres, context.config.pgdata, context.config.master_password
    )
    await unlogged.convert(context.postgres, context.config.pgdata)
    await subscriptions.release(context.postgres, context.config.pgdata, orders.cluster)
    await migrate_catalog(context.postgres)
    if like_aurora.is_on(dict(context.postgres.started_with)):
        await aurora_databases.set_up(context.postgres)
    password = context.config.master_password
    adopt = partial(master_password.adopt, context.postgres, password=password)
    await follow_fleet(adopt, orders, context.incarnation, spawn)
    watch.lap("catalog")
    writer.update(view())
    context.admit_clients()
    context.incarnation.become(IncarnationState.WRITER, f"promoted at {format_lsn(plan.end)}")
    _log.info("promoted", epoch=epoch, end=format_lsn(plan.end), **watch.took_ms)
    return writer


async def _replay(context: InstanceContext, plan: RecoveryPlan) -> None:
    """Wait until PostgreSQL has replayed all WAL, cancelling queries that block it."""
    context.storage.follow_lineage(plan.lineage.last.epoch)
    await context.source.extend(plan.end)
    session = await context.postgres.session()
    conflicts = Conflicts(context.postgres, context.source, context.binaries.major)
    while True:
        # This query can itself conflict with recovery and be cancelled.
        with suppress(psycopg.errors.SerializationFailure):
            if await query_lsn(session, "select pg_last_wal_replay_lsn()") >= plan.end:
                return
            await conflicts.end()
        await asyncio.sleep(_REPLAY_POLL_S)
