"""The sessions of clients: their activity for auto-pause, and ending them for a switchover."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterable

import pymysql
from pymysql.constants import ER

from boreal.rpc.generated.compute_pb2 import Activity
from compute_node.config import ADMIN
from compute_node.engines.blue_green import NAME as GREEN
from compute_node.engines.mysql.server.accounts import REPLICATION
from compute_node.engines.mysql.server.server import Mysqld
from compute_node.engines.mysql.server.session import Row, Session

_TRANSACTIONS_S = 1.0
"""How long running transactions get to finish when the writer steps down."""
TRANSACTIONS_POLL_S = 0.11
"""The interval for polling INNODB_TRX, which InnoDB refreshes only if it was not read for 0.1 s."""
_GONE_POLL_S = 0.01

CLIENTS = f"""
    SELECT id FROM information_schema.processlist
    WHERE user NOT IN ('system user', 'event_scheduler', '{ADMIN}', '{REPLICATION}')
    AND NOT (user = '{GREEN}' AND command = 'Binlog Dump GTID')"""  # noqa: S608
_IDLE_CLIENTS = f"""{CLIENTS} AND command = 'Sleep'
    AND id NOT IN (SELECT trx_mysql_thread_id FROM information_schema.innodb_trx)"""  # noqa: S608
_ENABLED_EVENT = """
    SELECT 1 FROM information_schema.events
    WHERE status = 'ENABLED' AND @@event_scheduler = 'ON' LIMIT 1"""


async def current_activity(mysqld: Mysqld) -> Activity:
    """Return the clients' activity, for auto-pause.

    The server was idle between two results that are equal and not busy.
    """
    try:
        connected = await mysqld.session.execute(CLIENTS)
        scheduled = not connected and await mysqld.session.execute(_ENABLED_EVENT)
        ((_, connections),) = await mysqld.session.execute("SHOW GLOBAL STATUS LIKE 'Connections'")
    except pymysql.Error as error:
        return Activity(busy=f"MySQL does not answer: {error}")
    return Activity(
        busy="a client is connected" if connected else "an event is enabled" if scheduled else "",
        client_sessions=int(connections) - mysqld.own_connections,
    )


async def end_sessions(mysqld: Mysqld) -> int:
    """End clients' sessions as they become idle, for up to a second. Return how many remain.

    New transactions must be held back already.
    """
    deadline = time.monotonic() + _TRANSACTIONS_S
    while (stale_s := mysqld.transactions_read_at + TRANSACTIONS_POLL_S - time.monotonic()) > 0:
        await asyncio.sleep(stale_s)
    while True:
        await kill_sessions(mysqld.session, await mysqld.session.execute(_IDLE_CLIENTS))
        left = await mysqld.session.execute(CLIENTS + " AND command <> 'Killed'")
        if not left or time.monotonic() > deadline:
            return len(left)
        await asyncio.sleep(TRANSACTIONS_POLL_S)


async def end_transactions(mysqld: Mysqld) -> None:
    """Kill the clients' sessions, and return once they are gone, so that none can still commit."""
    while left := await mysqld.session.execute(CLIENTS + " AND user <> 'unauthenticated user'"):
        await kill_sessions(mysqld.session, left)
        await asyncio.sleep(_GONE_POLL_S)


async def kill_sessions(admin: Session, sessions: Iterable[Row]) -> None:
    """End the sessions with these ids, unless they have ended."""
    for (session,) in sessions:
        try:
            await admin.execute("KILL %s", (session,))
        except pymysql.DatabaseError as error:
            if error.args[0] != ER.NO_SUCH_THREAD:
                raise
