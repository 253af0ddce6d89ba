"""Whether pg_cron has jobs to run, which a pause would skip."""

from __future__ import annotations

from typing import Final

from compute_node.engines.postgres.server.admin_session import AdminSessions, Connection, rows
from compute_node.engines.postgres.server.catalog import LOCK_TIMEOUT

_DATABASE: Final = """
    select datname::text from pg_database
    where datname = current_setting('cron.database_name', true)
    and datallowconn and not pg_is_in_recovery()
    and current_setting('cron.launch_active_jobs', true) is distinct from 'off'"""
# Only the extension's own table: a user's view of that name would run with the agent's privileges.
_TABLE: Final = """
    select c.oid::regclass::text from pg_extension e
    join pg_depend on refclassid = e.tableoid and refobjid = e.oid and deptype = 'e'
    join pg_class c on classid = c.tableoid and objid = c.oid
    where extname = 'pg_cron' and relname = 'job' and relkind = 'r'"""


async def has_active_jobs(server: AdminSessions) -> bool:
    """Whether this is a writer that has loaded pg_cron, and has an active job."""
    session = await server.session()
    for (database,) in await rows(session, _DATABASE):
        if database == session.info.dbname:
            return await _has_active_jobs(session)
        async with server.connect(database) as connection:
            return await _has_active_jobs(connection)
    return False


async def _has_active_jobs(connection: Connection) -> bool:
    for (table,) in await rows(connection, _TABLE):
        query = f"{LOCK_TIMEOUT}; select from only {table} where active limit 1"
        cursor = await connection.execute(query.encode())
        cursor.nextset()
        return cursor.rowcount > 0
    return False
