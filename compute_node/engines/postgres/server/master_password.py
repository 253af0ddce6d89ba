"""Replacing the master user's password in a database that has another fleet's or salt's.

The catalogs record a `ClusterIdentity.password_id`. A writer that finds another one there sets its
cluster's password and records its own, in one transaction. So the next writer does it again after
a crash, and on a clone, snapshot or backtrack of a state before that commit, but never later.
"""

from __future__ import annotations

import psycopg
from psycopg import sql

from boreal.observability import logs
from compute_node.config import MASTER
from compute_node.engines.postgres.server import catalog
from compute_node.engines.postgres.server.admin_session import AdminSessions, Connection
from compute_node.orders import ClusterIdentity

_FLEET_ID = "boreal.fleet_id"
_UNLOGGED = (
    "set log_statement = none; set log_min_error_statement = panic;"
    " set log_min_duration_statement = -1; set log_min_duration_sample = -1;"
    " set log_transaction_sample_rate = 0; set log_error_verbosity = terse;"
    " set pg_stat_statements.track = none"
)
"""The SQL that keeps a session's statements out of the log and the statistics.

Even a hash allows guessing a password.
"""

_log = logs.Log()


async def adopt(server: AdminSessions, cluster: ClusterIdentity, password: str) -> None:
    """Give the master user the cluster's password if the database has another fleet's or salt's.

    `password` is that of the instance's own fleet.
    """
    session = await server.session()
    recorded = await catalog.recorded(session, _FLEET_ID)
    if not cluster.fleet or recorded == cluster.password_id:
        return
    if not cluster.lacks_password(recorded):
        await catalog.record(session, _FLEET_ID, cluster.password_id)
        return
    try:
        async with server.connect(session.info.dbname) as connection, connection.transaction():
            await connection.execute(catalog.LOCK_TIMEOUT)
            await set_password(connection, cluster.password(password))
            await catalog.record(connection, _FLEET_ID, cluster.password_id)
    except psycopg.errors.LockNotAvailable:
        # Clients must be admitted all the same: only they can end that transaction.
        _log.error(
            "the master user keeps its former password: an open or prepared transaction has "
            "changed that role. End it (see pg_prepared_xacts), then restart the writer"
        )
        return
    _log.info("the master user has this cluster's password now")


async def set_password(connection: Connection, password: str, role: str = MASTER) -> None:
    """Set a role's password without logging it. The session's later statements are not logged
    either.
    """
    hashed = connection.pgconn.encrypt_password(password.encode(), role.encode(), b"scram-sha-256")
    await hide_statements(connection)
    statement = sql.SQL("alter role {} password {}")
    await connection.execute(statement.format(sql.Identifier(role), hashed.decode()))


async def hide_statements(connection: Connection) -> None:
    """Keep the session's later statements out of the log and the statistics."""
    await connection.execute(_UNLOGGED)
