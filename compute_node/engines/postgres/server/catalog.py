"""Boreal's objects in a volume's system catalogs: roles, privileges and functions.

A new volume gets them at bootstrap. A volume from an earlier release is migrated by its next
writer, before that admits clients. The version is a comment on the admin role, which no user can
change.

The master user is not a superuser. As in Aurora, its extra privileges come from `rds_superuser`:
predefined roles, settings and functions. Its REPLICATION attribute, its access to all data and
users' event triggers are safe only because Boreal's extension (`extension`) is always loaded.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from typing import Self, cast

import psycopg
from psycopg import sql

from boreal.engines.majors import Major
from boreal.engines.postgres.predefined_roles import FIXED_OIDS, RDS_PASSWORD, RDSADMIN
from boreal.engines.quoting import literal
from boreal.observability import logs
from compute_node.config import ADMIN, MASTER
from compute_node.engines.postgres.names import DATABASE
from compute_node.engines.postgres.server import aurora_functions
from compute_node.engines.postgres.server.admin_session import AdminSessions, Connection

MANAGERS = "rds_superuser"
REPLICATORS = "rds_replication"
IAM_USERS = "rds_iam"
"""The role whose members log in with an IAM token (`extension/iam_auth.c`).

`rds_superuser` has no admin option on it, which would make its members token users too. The
extension performs the grant.
"""

_NUMBER = 13
"""The version of Boreal's catalog objects. Increment it with each change to this module's SQL."""

_MAY_HAVE_UNFROZEN_ROWS = range(9, 12)
"""The catalog versions of volumes that a major upgrade by release 1.0 or 1.1 may have made."""

_DATABASES_AT_ONCE = 4
"""The number of databases that are migrated concurrently.

Clients wait meanwhile, and a session that starts spends most of its time waiting for pages.
"""

GRANTED_ROLES = (
    *("pg_monitor", "pg_read_all_settings", "pg_read_all_stats", "pg_stat_scan_tables"),
    *("pg_signal_backend", "pg_checkpoint", "pg_use_reserved_connections"),
    *("pg_create_subscription", "pg_read_all_data", "pg_write_all_data", REPLICATORS),
)
"""Roles granted to `rds_superuser` with admin option, besides `rds_password`."""

_SETTINGS = (
    *("session_replication_role", "deadlock_timeout", "temp_file_limit"),
    *("log_statement", "log_duration", "log_min_duration_statement", "log_min_duration_sample"),
    *("log_statement_sample_rate", "log_transaction_sample_rate", "log_parameter_max_length"),
    *("log_min_messages", "log_min_error_statement", "log_error_verbosity"),
    *("log_lock_waits", "log_temp_files", "log_replication_commands"),
    *("log_executor_stats", "log_parser_stats", "log_planner_stats", "log_statement_stats"),
    *("track_functions", "track_io_timing", "track_wal_io_timing", "compute_query_id"),
    *("rds.allowed_delegated_extensions", "rds.delegated_extension_allow_drop_cascade"),
)
"""The superuser settings that `rds_superuser` may set, because they cannot harm other sessions.

They exclude `track_activities`, which is needed to find sessions to terminate, and
`wal_consistency_checking`, whose page images storage relies on.
"""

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
"""The functions that `rds_superuser` may execute, although by default only superusers can."""
_AS_INITIAL = (
    "update pg_catalog.pg_init_privs set initprivs = proacl from pg_catalog.pg_proc"
    " where objoid = pg_proc.oid and classoid = 'pg_catalog.pg_proc'::regclass"
)
"""The statement that records functions' grants as initial privileges, so that pg_dump omits
them.
"""

_RECORDED = """
    select split_part(setting, '=', 2) from pg_db_role_setting, unnest(setconfig) setting
    where setrole = %s::regrole and setdatabase = 0 and split_part(setting, '=', 1) = %s"""

LOCK_TIMEOUT = "set local lock_timeout = '2s'"
"""The statement that bounds lock waits during a writer's start.

Before clients are admitted, only a prepared transaction can hold a lock for long.
"""

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class CatalogVersion:
    """The version of Boreal's objects, stored as the admin role's comment."""

    number: int = _NUMBER
    with_extension: bool = True
    """Whether the volume has the extension's privileges, which some earlier releases did not
    grant.
    """

    @classmethod
    def parse(cls, comment: str | None) -> Self:
        """Parse the version from the admin role's comment. The earliest releases wrote none."""
        found = re.search(r"catalogs (\d+)( with module)?$", comment or "")
        return cls(number=int(found[1]) if found else 0, with_extension=bool(found and found[2]))

    def __str__(self) -> str:
        return f"Boreal itself; catalogs {self.number}" + " with module" * self.with_extension

    def migrated(self) -> Self:
        """Return the catalog version to store after a migration. A newer release's number
        is kept.
        """
        return type(self)(number=max(self.number, _NUMBER))


# --- statements: one per line, each idempotent ---


def database_sql() -> list[str]:
    """Return the statements that create Boreal's functions and grants, to run in every database."""
    functions = [f"pg_catalog.{function}" for function in _FUNCTIONS]
    oids = ", ".join(f"'{function}'::regprocedure" for function in functions)
    return [
        *aurora_functions.create_sql(MANAGERS),
        f"grant execute on function {', '.join(functions)} to {MANAGERS}",
        _AS_INITIAL + f" and pg_proc.oid in ({oids})",
        # Major upgrades by earlier releases lost the owners, and left no record of them.
        handover_sql("pg_extension", "extowner", f"'{MANAGERS}'::regrole", "extname <> 'plpgsql'"),
    ]


def handover_sql(table: str, column: str, role: int | str, condition: str) -> str:
    """Return SQL that gives `role`, an OID, the admin's objects in `table` that meet `condition`.

    It is for objects without privileges that ALTER ... OWNER cannot give away.
    """
    return (
        f"with given as (update {table} set {column} = {role}"  # noqa: S608
        f" where {column} = '{ADMIN}'::regrole and {condition} returning tableoid as class, oid)"
        " insert into pg_shdepend"
        f" select d.oid, class, given.oid, 0, 'pg_authid'::regclass, {role}, 'o'"
        " from given, pg_database d where datname = current_database()"
    )


def role_sql() -> list[str]:
    """The statements that create the roles."""
    return [
        *(
            f"do $$ begin create role {role}; exception when duplicate_object then null; end $$"
            for role in (MANAGERS, REPLICATORS, IAM_USERS)
        ),
        *(_fixed_role_sql(name, oid) for name, oid in FIXED_OIDS.items()),
    ]


def _fixed_role_sql(name: str, oid: int) -> str:
    """Return SQL that creates a role without privileges under a fixed OID, unlike CREATE ROLE.

    If a user's role has the name, this one gets a prefix, as in `extension/predefined_roles.c`.
    The connection limit lets an import tell this `rdsadmin` from a user's.
    """
    return (
        "insert into pg_catalog.pg_authid (oid, rolname, rolinherit, rolconnlimit, rolsuper,"  # noqa: S608
        " rolcreaterole, rolcreatedb, rolcanlogin, rolreplication, rolbypassrls)"
        f" select {oid}, name, true, {0 if name == RDSADMIN else -1},"
        " false, false, false, false, false, false"
        f" from generate_series(0, 7) n, concat(repeat('boreal_', n), '{name}') name"
        f" where not exists (select from pg_catalog.pg_authid where oid = {oid} or rolname = name)"
        " order by n limit 1"
    )


def volume_sql(version: CatalogVersion) -> list[str]:
    """One transaction that grants the cluster-wide privileges and records `version`."""
    grant = f"grant %s to {MANAGERS} with admin option"
    return [
        "begin",
        *(_unless_circular(grant % role) for role in GRANTED_ROLES),
        f"do $$ begin execute format('{grant}', {FIXED_OIDS[RDS_PASSWORD]}::regrole); end $$",
        f"grant {MANAGERS} to {MASTER} with admin option",
        f"grant set on parameter {', '.join(_SETTINGS)} to {MANAGERS}",
        f"alter role {MASTER} replication",
        f"comment on role {ADMIN} is '{version}'",
        "commit",
    ]


def _unless_circular(grant: str) -> str:
    """Wrap a GRANT so that a circular role membership only raises a warning.

    A user may have granted the roles the other way round, which must not prevent a start.
    """
    handler = "when invalid_grant_operation then raise warning '%', sqlerrm"
    return f"do $$ begin {grant}; exception {handler}; end $$"


def new_volume_sql(password: str, major: Major) -> list[str]:
    """The statements for a new volume's master user and shared objects, after `role_sql`."""
    return [
        f"create role {MASTER} login createdb createrole password {literal(password)}",
        f"alter database {DATABASE} owner to {MASTER}",
        *_major_sql(major),
        *volume_sql(CatalogVersion()),
    ]


def upgraded_sql(major: Major) -> list[str]:
    """Return the statements to run after pg_upgrade, which drops Boreal's objects in pg_catalog.

    They reset the catalog version, so that `migrate` restores those objects.
    """
    return [*_major_sql(major), f"comment on role {ADMIN} is '{CatalogVersion(number=0)}'"]


def _major_sql(major: Major) -> list[str]:
    return [
        *(f"grant {each} to {MANAGERS}" for each in major.master_grants),
        *(f"alter role {ADMIN} set {each}" for each in major.admin_settings),
    ]


# --- a volume in use ------------------------------------------------------------------------------


async def stored_version(server: AdminSessions) -> CatalogVersion:
    """Read the version of Boreal's catalog objects that the volume has."""
    result = await (await server.session()).execute(
        f"select pg_catalog.shobj_description('{ADMIN}'::regrole, 'pg_authid')".encode()
    )
    row = await result.fetchone()
    return CatalogVersion.parse(str(row[0]) if row else None)


async def record(connection: Connection, name: str, value: str) -> None:
    """Store a setting of the admin role: transactional, in all databases, and safe from users."""
    statement = sql.SQL("alter role {} set {} = {}")
    await connection.execute(statement.format(sql.Identifier(ADMIN), sql.Identifier(name), value))


async def recorded(connection: Connection, name: str) -> str | None:
    """Return the value that `record` stored as the admin role's setting `name`, or None."""
    row = await (await connection.execute(_RECORDED, (ADMIN, name))).fetchone()
    return str(row[0]) if row else None


async def migrate(server: AdminSessions) -> None:
    """Create those of Boreal's catalog objects that the volume lacks, before a writer admits
    clients.
    """
    version = await stored_version(server)
    if version == version.migrated():
        return
    _log.info("migrating the catalogs", version=str(version))
    session = await server.session()
    await _run(session, role_sql())
    if version.number in _MAY_HAVE_UNFROZEN_ROWS:
        await _remove_unfrozen_rows(server)
    await in_every_database(server, database_sql())
    await _run(session, volume_sql(version.migrated()))


async def _remove_unfrozen_rows(server: AdminSessions) -> None:
    """Remove the rows of Aurora's functions whose xmin is below their catalog's relfrozenxid.

    Releases 1.0 and 1.1 created them in template0 before pg_upgrade. They are dead, because the
    first writer replaced the functions, but cannot be read once the commit log is truncated.
    """
    vacuum = "vacuum (skip_locked, index_cleanup off, truncate off) pg_proc, pg_depend"
    try:
        await in_every_database(server, [vacuum])
    except psycopg.Error as error:  # the cluster must start all the same
        _log.warning("could not vacuum pg_proc and pg_depend", why=str(error))


async def in_every_database(server: AdminSessions, statements: Sequence[str]) -> None:
    """Run `statements` as one transaction in each open database and in template0, a few at a
    time.
    """
    session, gate = await server.session(), asyncio.Semaphore(_DATABASES_AT_ONCE)

    async def visit(name: str) -> None:
        async with gate, server.connect(name) as connection:
            await connection.execute(";\n".join(statements).encode())

    await session.execute("alter database template0 allow_connections true")
    visits = [visit(name) for name in await open_databases(session)]
    for outcome in await asyncio.gather(*visits, return_exceptions=True):
        if isinstance(outcome, BaseException):
            raise outcome
    await session.execute("alter database template0 allow_connections false")


async def open_databases(session: Connection, condition: str = "true") -> list[str]:
    """The databases that allow connections and whose pg_database row meets `condition`."""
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
