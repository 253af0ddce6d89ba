"""Tells which of a server's tables have not changed since some moment.

The binlog cannot tell: it lacks what was written with `sql_log_bin=0`. InnoDB's update times have
every commit. They are lost at a restart, by DDL, and when the dictionary cache evicts a table.
"""

from __future__ import annotations

from typing import NamedTuple, Self

from boreal.engines.mysql.compared_server import USERS_TABLES
from boreal.engines.mysql.exactness import EVICTS_TABLES
from boreal.mysql_inspection.inventory import Name
from boreal.mysql_inspection.session import Session

# ruff: noqa: S608 - the queries are composed of constants

_CLOCK = """SELECT @@server_uuid, FLOOR(@@timestamp - 0.25), UNIX_TIMESTAMP() - variable_value
    FROM performance_schema.global_status WHERE variable_name = 'Uptime'"""
"""A query for the server's id, the earliest update time that a later commit can get, and its start.

InnoDB reads the kernel's coarse clock, which is some ticks behind the clock that SQL shows.
"""
_DDL = """SHOW GLOBAL STATUS WHERE variable_name IN ('Com_alter_table', 'Com_rename_table',
    'Com_truncate', 'Com_optimize', 'Com_repair', 'Com_create_index', 'Com_drop_index',
    'Com_reset')"""
"""A query for the counts of statements that can change a table's rows without its update time.

RESET is included, since it can discard changes that a replica has not read yet.
"""
_RUNNING_DDL = r"""SELECT 1 FROM information_schema.processlist WHERE id != CONNECTION_ID()
    AND CONVERT(info USING utf8mb4)
    RLIKE '(^|\\*/|\\n)\\s*(alter|rename|truncate|optimize|repair|create|drop)\\b'"""
"""A query for running DDL, which was counted when it began and may change a table much later."""
_TIMES = f"""SELECT table_schema, table_name, UNIX_TIMESTAMP(create_time),
    UNIX_TIMESTAMP(update_time) FROM {USERS_TABLES} AND engine = 'InnoDB'"""


class Baseline(NamedTuple):
    """A server's identity, start time and count of DDL statements at one moment.

    The times are Unix times of the server's own clock.
    """

    server_uuid: str
    taken_at: int
    started_at: int
    """When the server started; 0 if DDL was running when the baseline was taken, so that `holds` is
    always false.
    """
    ddl_statements: int

    @classmethod
    def of(cls, session: Session) -> Self:
        """Take a baseline of the session's server now."""
        ((uuid, now, started_at),) = session.rows(_CLOCK)
        statements = sum(int(count) for _, count in session.rows(_DDL))
        started_at = 0 if session.rows(_RUNNING_DDL) else int(started_at)
        return cls(uuid, int(now), started_at, statements)

    def holds(self, session: Session) -> bool:
        """Whether the session is on the baseline's server, with no restart and no DDL since."""
        now = Baseline.of(session)
        is_same_run = now.started_at == self.started_at != 0 and now.taken_at >= self.taken_at
        is_same_server = now.server_uuid == self.server_uuid
        return is_same_server and is_same_run and now.ddl_statements == self.ddl_statements

    def kept_tables(self, session: Session) -> set[Name]:
        """The InnoDB tables that were created before this baseline was taken. The result is valid
        only if `holds` is true.
        """
        return {Name(*row[:2]) for row in session.rows(_TIMES) if row[2] < self.taken_at}

    def unchanged_tables(self, session: Session) -> set[Name]:
        """The tables that are known not to have been written to since the baseline."""
        unknown = self.taken_at if session.value(EVICTS_TABLES) else 0
        unchanged = {
            Name(schema, name)
            for schema, name, created_at, updated_at in session.rows(_TIMES)
            if max(created_at, updated_at or unknown) < self.taken_at
        }
        return unchanged if self.holds(session) else set()
