"""The SQL that shows which sessions of a writer listen on a channel, or hold a named lock."""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Sequence
from typing import Any, Final, NamedTuple

from boreal.engines import MYSQL
from boreal.engines.mysql.tool_comment import TOOL_COMMENT

RowsOf = Callable[[str], Iterable[Sequence[Any]]]
"""A function that runs a statement on one server, and returns its rows."""

CHANNEL, ADVISORY_LOCK, USER_LOCK = "LISTEN", "advisory lock", "GET_LOCK"

_RECORD_MYSQL_LOCKS: Final = tuple(
    f"{TOOL_COMMENT} UPDATE performance_schema.{table} SET enabled = 'YES' WHERE name = '{name}'"  # noqa: S608
    for table, name in (
        ("setup_instruments", "wait/lock/metadata/sql/mdl"),
        ("setup_consumers", "global_instrumentation"),
    )
)
_POSTGRES: Final = """select concat(pid, ' ', backend_start), query, array(
        select case objsubid when 1 then (classid::int8 << 32 | objid::int8)::text
            else concat(classid::int4, ', ', objid::int4) end
        from pg_locks l where l.pid = a.pid and locktype = 'advisory' and granted)
    from pg_stat_activity a
    where backend_type = 'client backend' and not pg_is_in_recovery()"""
_LISTEN: Final = re.compile(r'(?:^|;|\*/)\s*listen\s+(?:"([^"]+)"|([\w$]+))', re.IGNORECASE)
_MYSQL_SESSIONS: Final = """select id, concat(id, ' ', host) from information_schema.processlist
    where not @@innodb_read_only"""
_MYSQL_LOCKS: Final = f"""{TOOL_COMMENT} select object_name from performance_schema.metadata_locks
    where object_type = 'USER LEVEL LOCK'"""  # noqa: S608 - a constant


class Holding(NamedTuple):
    """A channel or lock that one session has."""

    session: str
    kind: str
    name: str


def record_mysql_locks(rows_of: RowsOf) -> bool:
    """Make the Performance Schema record metadata locks until the server's next start, and return
    whether the server is a writer.

    Nothing else lists those locks; the ones from before stay unknown.
    """
    for statement in _RECORD_MYSQL_LOCKS:
        rows_of(statement)
    ((is_reader,),) = rows_of("select @@innodb_read_only")
    return not is_reader


def read_session_state(
    engine: str, rows_of: RowsOf, known: Collection[str]
) -> tuple[set[str], set[Holding]]:
    """Return a writer's client sessions, with this one, and their channels and locks.

    A reader has none.

    PostgreSQL does not list other sessions' channels, so one shows only while its `LISTEN` is the
    session's last statement. MySQL is also asked for the `known` locks by name, because it may not
    have recorded them.
    """
    if engine == MYSQL:
        return _of_mysql(rows_of, known)
    sessions, held = set[str](), set[Holding]()
    for session, query, locks in rows_of(_POSTGRES):
        sessions.add(session)
        channels = (quoted or plain.lower() for quoted, plain in _LISTEN.findall(query or ""))
        held.update(Holding(session, CHANNEL, channel) for channel in channels)
        held.update(Holding(session, ADVISORY_LOCK, key) for key in locks)
    return sessions, held


def _of_mysql(rows_of: RowsOf, known: Collection[str]) -> tuple[set[str], set[Holding]]:
    sessions = {row[0]: str(row[1]) for row in rows_of(_MYSQL_SESSIONS)}
    held = set()
    for name in {*known, *(row[0] for row in rows_of(_MYSQL_LOCKS))} if sessions else ():
        ((holder,),) = rows_of(f"select is_used_lock(_utf8mb4 x'{name.encode().hex()}')")
        if holder in sessions:
            held.add(Holding(sessions[holder], USER_LOCK, name))
    return set(sessions.values()), held
