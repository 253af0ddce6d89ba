"""What Boreal keeps in a volume's catalogs: its roles, their rights, its functions.

A new volume has them from the start; one that an earlier release made gets them from the next
writer, before that admits clients. A comment on our own role, which no user can change, says what a
volume has. So there is nothing to do but to read it, mostly.

The master user is no superuser. What Aurora's may do beyond an ordinary user comes with
`rds_superuser`: membership in PostgreSQL's own roles, settings, functions. Replication is safe to
give only where our module is loaded (`extension`), and so are the event triggers that
the module lets users make. A volume that was served with it is not served without.
"""

from __future__ import annotations

import re
from collections.abc import Iterable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from typing import Protocol, Self, cast

from boreal.errors import BadUsage
from boreal.observability import logs
from compute_node.config import ADMIN, MASTER
from compute_node.engines.postgres.names import DATABASE
from compute_node.engines.postgres.server import injection
from compute_node.engines.postgres.server.own_session import Connection
from compute_node.engines.postgres.server.replica_status import create_functions_sql

MANAGERS = "rds_superuser"
REPLICATORS = "rds_replication"
IAM_USERS = "rds_iam"
"""Its members log in with a token (`extension/logins.c`). Not one of the roles that
`rds_superuser` may grant on, for then those who grant would be members: the module grants it."""

_NUMBER = 5
"""To be raised with every change of what follows."""

_ROLES = (
    *("pg_monitor", "pg_read_all_settings", "pg_read_all_stats", "pg_stat_scan_tables"),
    *("pg_signal_backend", "pg_checkpoint", "pg_use_reserved_connections"),
    *("pg_create_subscription", REPLICATORS),
)
"""What members of `rds_superuser` are, too, and may grant on."""

_SETTINGS = (
    *("session_replication_role", "deadlock_timeout", "temp_file_limit"),
    *("log_statement", "log_duration", "log_min_duration_statement", "log_min_duration_sample"),
    *("log_statement_sample_rate", "log_transaction_sample_rate", "log_parameter_max_length"),
    *("log_min_messages", "log_min_error_statement", "log_error_verbosity"),
    *("log_lock_waits", "log_temp_files", "log_replication_commands"),
    *("log_executor_stats", "log_parser_stats", "log_planner_stats", "log_statement_stats"),
    *("track_functions", "track_io_timing", "track_wal_io_timing", "compute_query_id"),
)
"""Settings of superusers that harm nobody else. Not `track_activities`, by which sessions are found
that must end, nor `wal_consistency_checking`, on whose images storage relies."""

_FUNCTIONS = (
    *("pg_stat_reset()", "pg_stat_reset_shared(text)", "pg_stat_reset_slru(text)"),
    *("pg_stat_reset_single_table_counters(oid)", "pg_stat_reset_single_function_counters(oid)"),
    *("pg_stat_reset_replication_slot(text)", "pg_stat_reset_subscription_stats(oid)"),
    *("pg_log_backend_memory_contexts(int)", "pg_log_standby_snapshot()"),
    *("pg_replication_origin_create(text)", "pg_replication_origin_drop(text)"),
    *("pg_replication_origin_oid(text)", "pg_replication_origin_progress(text, bool)"),
    *("pg_replication_origin_advance(text, pg_lsn)", "pg_replication_origin_session_setup(text)"),
    *("pg_replication_origin_session_reset()", "pg_replication_origin_session_is_setup()"),
    *("pg_replication_origin_session_progress(bool)", "pg_replication_origin_xact_reset()"),
    "pg_replication_origin_xact_setup(pg_lsn, timestamptz)",
    "pg_show_replication_origin_status()",
)
"""Functions that PostgreSQL leaves to superusers until they are granted."""
_AS_INITIAL = (
    "update pg_catalog.pg_init_privs set initprivs = proacl from pg_catalog.pg_proc"
    " where objoid = pg_proc.oid and classoid = 'pg_catalog.pg_proc'::regclass"
)
"""As if initdb had granted them: else a dump would have whoever restores it grant them again."""

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class State:
    """What a volume's catalogs hold."""

    number: int = 0
    with_module: bool = False
    """Whether that includes rights which are safe only with our module."""

    @classmethod
    def read(cls, comment: str | None) -> Self:
        """From our role's comment; a volume of an earlier release has none."""
        found = re.search(r"catalogs (\d+)( with module)?$", comment or "")
        return cls(number=int(found[1]), with_module=bool(found[2])) if found else cls()

    def __str__(self) -> str:
        return f"Boreal itself; catalogs {self.number}" + " with module" * self.with_module

    def wanted(self, *, module: bool) -> Self | None:
        """What it is to become where the module is loaded or not; None: it can stay.

        What a newer release has made stays, too. BadUsage if it cannot be served so.
        """
        if self.with_module and not module:
            raise BadUsage(
                "this volume's users hold rights that are safe only with Boreal's module in "
                "PostgreSQL, and this instance could not build it: its log says why at its start. "
                "Install a C compiler (`apt-get install gcc`) and start it again"
            )
        if self.number >= _NUMBER and self.with_module == module:
            return None
        return type(self)(number=max(self.number, _NUMBER), with_module=module)


# --- the statements: one a line, each may be run again -------------------------------------------


def database_sql() -> list[str]:
    """What each database has."""
    functions = [f"pg_catalog.{function}" for function in _FUNCTIONS]
    oids = ", ".join(f"'{function}'::regprocedure" for function in functions)
    return [
        *create_functions_sql().splitlines(),
        *injection.create_functions_sql(MANAGERS),
        f"grant execute on function {', '.join(functions)} to {MANAGERS}",
        _AS_INITIAL + f" and pg_proc.oid in ({oids})",
    ]


def role_sql() -> list[str]:
    """The roles that grants are for."""
    return [
        f"do $$ begin create role {role}; exception when duplicate_object then null; end $$"
        for role in (MANAGERS, REPLICATORS, IAM_USERS)
    ]


def volume_sql(state: State) -> list[str]:
    """What all databases share, once the master user is there.

    In one transaction: no right that needs the module is there without the comment that says so.
    """
    return [
        "begin",
        f"grant {', '.join(_ROLES)} to {MANAGERS} with admin option",
        f"grant {MANAGERS} to {MASTER} with admin option",
        f"grant set on parameter {', '.join(_SETTINGS)} to {MANAGERS}",
        *([f"alter role {MASTER} replication"] if state.with_module else []),
        f"comment on role {ADMIN} is '{state}'",
        "commit",
    ]


def new_volume_sql(password: str, *, module: bool) -> list[str]:
    """What makes the master user of a fresh volume, after `role_sql`, and all that is shared."""
    literal = "'" + password.replace("'", "''") + "'"
    return [
        f"create role {MASTER} login createdb createrole password {literal}",
        f"alter database {DATABASE} owner to {MASTER}",
        *volume_sql(State(number=_NUMBER, with_module=module)),
    ]


# --- a volume in use ------------------------------------------------------------------------------


class Server(Protocol):
    """The PostgreSQL: `compute_node.engines.postgres.server.server.Postgres`."""

    async def session(self) -> Connection:
        """A connection that is kept."""

    def connect(self, database: str) -> AbstractAsyncContextManager[Connection]:
        """One of its own."""


async def check(server: Server, *, module: bool) -> State | None:
    """Return what the catalogs lack; BadUsage if they must not be served without the module."""
    asked = await (await server.session()).execute(
        f"select pg_catalog.shobj_description('{ADMIN}'::regrole, 'pg_authid')".encode()
    )
    row = await asked.fetchone()
    return State.read(str(row[0]) if row else None).wanted(module=module)


async def bring_up(server: Server, *, module: bool) -> None:
    """Give the volume what it lacks, as its writer, before clients are admitted."""
    state = await check(server, module=module)
    if state is None:
        return
    _log.info("bringing the catalogs up to date", state=str(state))
    session = await server.session()
    await _run(session, role_sql())
    for name in await open_databases(session):
        async with server.connect(name) as connection:
            await _run(connection, database_sql())
    # The template of databases that are to have nothing in them is closed to everybody.
    await session.execute("alter database template0 allow_connections true")
    async with server.connect("template0") as connection:
        await _run(connection, database_sql())
    await session.execute("alter database template0 allow_connections false")
    await _run(session, volume_sql(state))


async def open_databases(session: Connection, condition: str = "true") -> list[str]:
    """The databases that we can connect to, of those whose row in pg_database meets `condition`."""
    query = "select namesend(datname) from pg_database where datallowconn and datconnlimit <> -2"
    names = []
    for (raw,) in await (await session.execute(f"{query} and {condition}".encode())).fetchall():
        try:
            names.append(cast("bytes", raw).decode())
        except UnicodeDecodeError:
            _log.warning("a database whose name is no UTF-8 is left as it is", database=repr(raw))
    return names


async def _run(connection: Connection, statements: Iterable[str]) -> None:
    for statement in statements:
        await connection.execute(statement.encode())
