"""Aurora's account rdsadmin and most of its procedures. A writer adds what its volume lacks."""

from __future__ import annotations

from typing import Final

import pymysql

from boreal.engines.mysql.privileges import RDS_ADMIN
from boreal.observability import logs
from compute_node.config import ADMIN, BLUE_GREEN
from compute_node.engines.mysql.server.session import Session

_DEFINER: Final = f"DEFINER = '{ADMIN}'@'localhost'"
_LAST_PROCEDURE: Final = "rds_rotate_slow_log"

STATEMENTS: Final = (
    # Whoever may execute them can end any user's session. The server still protects the sessions
    # that have SYSTEM_USER, because it looks at the caller's session for that.
    "ALTER PROCEDURE mysql.rds_kill SQL SECURITY DEFINER",
    "ALTER PROCEDURE mysql.rds_kill_query SQL SECURITY DEFINER",
    # They leave the log tables alone: a backup table would be in the volume, unlike their rows.
    f"""CREATE {_DEFINER} PROCEDURE IF NOT EXISTS mysql.rds_rotate_general_log()
        FLUSH LOCAL GENERAL LOGS""",
    f"CREATE {_DEFINER} PROCEDURE IF NOT EXISTS mysql.{_LAST_PROCEDURE}() FLUSH LOCAL SLOW LOGS",
)
"""The statements that add or update Aurora's procedures.

Each is idempotent. The effect of the last shows that all have run.
"""

_SET_READ_ONLY: Final = "rds_set_read_only"
_CREATE_SET_READ_ONLY: Final = f"""CREATE {_DEFINER} PROCEDURE mysql.{_SET_READ_ONLY}(mode INT)
    SET GLOBAL aurora_read_only = mode, GLOBAL read_only = mode OR @@super_read_only"""
"""The statement for the procedure that needs the plugin, which a volume's creation lacks.

Turning `read_only` off would end the `super_read_only` of a reader or an import channel.
"""
_CREATE_ACCOUNT: Final = f"CREATE USER IF NOT EXISTS {RDS_ADMIN}@localhost ACCOUNT LOCK"
"""The statement that adds rdsadmin to an older volume.

It gets no privileges there, because users' objects may already name it as their definer.
"""
_HAS_PROCEDURE: Final = """SELECT 1 FROM information_schema.routines
    WHERE routine_schema = 'mysql' AND routine_name = %s"""
_HAS_ACCOUNT: Final = "SELECT 1 FROM mysql.user WHERE user = %s"

_log = logs.Log()


async def add_missing(session: Session) -> None:
    """Create Aurora's procedures and account where missing. After a failure the next writer
    retries.

    The statements are in the binlog, for readers that have already started. So they wait for a
    start without a blue/green deployment, which does not carry changes of the schema `mysql`.
    """
    try:
        if await session.execute(_HAS_ACCOUNT, (BLUE_GREEN,)):
            return
        if not await session.execute(_HAS_PROCEDURE, (_LAST_PROCEDURE,)):
            for statement in STATEMENTS:
                await session.execute(statement)
        if not await session.execute(_HAS_PROCEDURE, (_SET_READ_ONLY,)):
            await session.execute(_CREATE_SET_READ_ONLY)
        if not await session.execute(_HAS_ACCOUNT, (RDS_ADMIN,)):
            await session.execute(_CREATE_ACCOUNT)
    except pymysql.DatabaseError as error:
        _log.warning("Aurora's account and procedures were not added", why=str(error))
