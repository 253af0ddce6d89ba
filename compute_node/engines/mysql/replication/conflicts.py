"""Ends clients' transactions that keep a reader from applying the binlog.

A transaction holds a metadata lock on each table that it has read. Replicated DDL waits for it, and
every later query on that table waits for the DDL.
"""

from __future__ import annotations

from typing import Final

from boreal.observability import logs
from compute_node.engines.mysql.server.clients import CLIENTS, kill_sessions
from compute_node.engines.mysql.server.session import Session

MAX_WAIT_S: Final = 10.0

_APPLIER_WAITS: Final = """
    SELECT 1 FROM information_schema.processlist
    WHERE user = 'system user' AND (
        state LIKE 'Waiting for %metadata lock' OR state LIKE 'Waiting for %read lock'
        OR state IN ('Waiting for commit lock', 'Waiting for table flush')
        OR id IN (SELECT trx_mysql_thread_id FROM information_schema.innodb_trx
                  WHERE trx_state = 'LOCK WAIT'))"""
_OLDEST_TRANSACTION: Final = f"""
    SELECT trx_mysql_thread_id FROM information_schema.innodb_trx
    WHERE trx_mysql_thread_id IN ({CLIENTS} AND command <> 'Killed')
        AND trx_started <= now() - INTERVAL {MAX_WAIT_S - 1:.0f} SECOND
    ORDER BY trx_started LIMIT 1"""  # noqa: S608

_log = logs.Log()


async def end_blocking_session(session: Session) -> None:
    """If the applier waits for a lock, end the session with the oldest transaction.

    Without the MDL instrument MySQL does not say who holds a metadata lock. A transaction that
    began during the wait is not the cause, so it is left alone.
    """
    if await session.execute(_APPLIER_WAITS):
        oldest = await session.execute(_OLDEST_TRANSACTION)
        for (number,) in oldest:
            _log.warning("ending a session that may block replication", session=number)
        await kill_sessions(session, oldest)
