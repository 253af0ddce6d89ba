"""Disabling the subscriptions that a cluster has inherited, or that lack confirmed changes.

A clone has its parent's `pg_subscription`. Its workers would consume the parent's slots, and DROP
SUBSCRIPTION would drop them. So the catalogs record which cluster they belong to. A writer that
finds another cluster there disables all subscriptions, clears their slot names and records its own
cluster, in one transaction. After a crash, or a backtrack to before that commit, the next writer
does it again; from that commit on, the subscriptions are the clone's own.

After a backtrack or a region failover, a subscription would go on without the changes that the
cluster gave up. The recorded id tells that too (`boreal.model.cluster_id`). Such subscriptions are
disabled, but keep their slot names: the slots are their own, and DROP SUBSCRIPTION must drop them.

Until then no worker starts: `hold` makes the launcher wait (`extension/subscriptions.c`).
"""

from __future__ import annotations

from pathlib import Path

import psycopg

from boreal.model.cluster_id import ClusterId
from boreal.observability import logs
from boreal.system.accounts import Account
from compute_node.engines.postgres.server.admin_session import AdminSessions, Connection
from compute_node.engines.postgres.server.catalog import (
    LOCK_TIMEOUT,
    open_databases,
    record,
    recorded,
)
from compute_node.engines.postgres.server.pgdata import AGENT_DIRECTORY
from compute_node.orders import ClusterIdentity

_HOLD_FILE = f"{AGENT_DIRECTORY}/hold_subscriptions"

_CLUSTER_ID = "boreal.cluster_id"
_UNKNOWN_PARENT = "parent"

# Not ALTER SUBSCRIPTION, which works only in the subscription's database: that may be closed.
_DETACH = "update pg_subscription set subenabled = false, subslotname = null"
_DISABLE = "update pg_subscription set subenabled = false where subenabled returning subname::text"
_SLOTS = "select subslotname::text from pg_subscription where subslotname is not null"

# Even without a slot name, DROP SUBSCRIPTION drops the tablesync slots of unfinished tables, whose
# names are the same in the parent (ReplicationSlotNameForTablesync, tablesync.c).
_FORGET_UNSYNCED_TABLES = """
    with unsynced as (
        delete from pg_subscription_rel where srsubstate in ('i', 'd', 'f')
        returning format('pg_%s_%s', srsubid, srrelid) as origin)
    select pg_replication_origin_drop(origin) from unsynced
    where pg_replication_origin_oid(origin) is not null"""

_log = logs.Log()


def hold(pgdata: Path, account: Account) -> None:
    """Keep subscriptions from starting until `release`. To be called before the promotion."""
    path = pgdata / _HOLD_FILE
    if not path.parent.is_dir():
        path.parent.mkdir(mode=0o700, exist_ok=True)
        account.own(path.parent)
    # PostgreSQL owns the directory and the agent may be root, so do not follow a symlink.
    path.unlink(missing_ok=True)
    path.touch(exist_ok=False)


async def release(server: AdminSessions, pgdata: Path, cluster: ClusterIdentity) -> None:
    """Disable subscriptions that are another cluster's or have a gap, then let the others start.

    To be called by a writer whose commits are acknowledged, before it admits clients.
    """
    try:
        await _adopt_catalogs(server, cluster)
    except psycopg.errors.LockNotAvailable:
        # Clients must be admitted all the same: only they can end that transaction.
        _log.error(
            "no subscription runs: a prepared transaction keeps one from being "
            "disabled. Commit it or roll it back (pg_prepared_xacts), then restart the writer"
        )
        return
    (pgdata / _HOLD_FILE).unlink(missing_ok=True)


async def _adopt_catalogs(server: AdminSessions, cluster: ClusterIdentity) -> None:
    session = await server.session()
    found = await recorded(session, _CLUSTER_ID)
    if not cluster.id or found == cluster.id:
        return
    if found is None:
        # First, so that a later writer finds them inherited should this one fail to detach them.
        await record(session, _CLUSTER_ID, _UNKNOWN_PARENT if cluster.inherited else cluster.id)
        if not cluster.inherited:
            return
    former, own = ClusterId.parse(found or _UNKNOWN_PARENT), ClusterId.parse(cluster.id)
    is_inherited = former.origin != own.origin
    if is_inherited:
        await _forget_unsynced_tables(server)
    elif own.rewound_at <= former.rewound_at:
        return
    # Not in the shared session, where other tasks' statements would join the transaction.
    async with server.connect(session.info.dbname) as connection, connection.transaction():
        await connection.execute(LOCK_TIMEOUT)
        await (_detach if is_inherited else _disable)(connection)
        await record(connection, _CLUSTER_ID, cluster.id)


async def _disable(connection: Connection) -> None:
    if names := [name for (name,) in await (await connection.execute(_DISABLE)).fetchall()]:
        _log.warning(
            "disabling subscriptions; their publishers do not resend what a backtrack or a region "
            "failover has undone",
            subscriptions=names,
        )


async def _detach(connection: Connection) -> None:
    slots = [name for (name,) in await (await connection.execute(_SLOTS)).fetchall()]
    await connection.execute(_DETACH)
    if slots:
        _log.warning("disabling inherited subscriptions; their slots are the parent's", slots=slots)


async def _forget_unsynced_tables(server: AdminSessions) -> None:
    subscribed = "oid in (select subdbid from pg_subscription)"
    for database in await open_databases(await server.session(), subscribed):
        async with server.connect(database) as connection, connection.transaction():
            await connection.execute(LOCK_TIMEOUT)
            await connection.execute(_FORGET_UNSYNCED_TABLES)
