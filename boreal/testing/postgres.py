"""The template database for tests on PostgreSQL, which copies databases itself."""

from __future__ import annotations

import time
from functools import cached_property
from typing import Final

import psycopg
from psycopg import errors

from boreal.engines.postgres.wal_positions import INSERT_LSN
from boreal.system.environment import own_conninfo
from boreal.testing.database_properties import DatabaseProperties
from boreal.testing.template import DROP_WAIT_S, TEMPLATE

_OPTIONS: Final = (
    "-c statement_timeout=0 -c idle_session_timeout=0 -c default_transaction_read_only=off"
)
"""The options of Boreal's sessions. The user's settings are for their own."""
_LOG_SEQUENCES: Final = """
    SELECT setval(oid, pg_sequence_last_value(oid)) FROM pg_class
    WHERE CASE WHEN relkind = 'S' AND relpersistence <> 't'
        THEN has_sequence_privilege(oid, 'UPDATE') AND has_sequence_privilege(oid, 'SELECT, USAGE')
    END"""
"""SQL that logs each sequence's exact value. Otherwise the WAL has it up to 32 values ahead, and a
clone would continue from there.
"""
_END_LOCK_HOLDERS: Final = """
    SELECT pg_terminate_backend(pid) FROM pg_locks JOIN pg_stat_activity USING (pid)
    WHERE locktype = 'object' AND classid = 'pg_database'::regclass AND datid <> objid
        AND backend_type = 'client backend'
        AND objid = (SELECT oid FROM pg_database WHERE datname = %s)"""
_END_SESSIONS: Final = """
    SELECT pg_terminate_backend(pid) FROM pg_stat_activity
    WHERE datname = %s AND backend_type = 'client backend' AND pg_has_role(usesysid, 'USAGE')"""
_END_SESSIONS_S: Final = 0.05
"""How long to wait for ended sessions to exit, before the drop does that."""
_POLL_S: Final = 0.001
_AFFECTS_SERVER: Final = f"""
    WITH used AS (
        SELECT datname, refobjid FROM pg_shdepend JOIN pg_database AS d
        ON dbid = d.oid OR (classid = 'pg_database'::regclass AND objid = d.oid))
    SELECT EXISTS (SELECT refobjid FROM used WHERE datname = %(name)s
            EXCEPT SELECT refobjid FROM used WHERE datname = '{TEMPLATE}')
        OR EXISTS (SELECT FROM pg_stat_activity
            WHERE datname = %(name)s AND usesysid IS NOT NULL)
        OR EXISTS (SELECT FROM pg_prepared_xacts WHERE database = %(name)s)
        OR EXISTS (SELECT FROM pg_replication_slots WHERE database = %(name)s)
        OR EXISTS (SELECT subdbid FROM pg_subscription)"""  # noqa: S608
"""SQL that tells whether a database uses roles or tablespaces that the template does not, or has
something else that belongs to the whole server.
"""


class PostgresTemplate:
    """A `Template` for PostgreSQL: creates the tests' template database, copies it and drops the
    copies.
    """

    def __init__(self, dsn: str) -> None:
        self._dsn = dsn
        self._connection = psycopg.connect(own_conninfo(dsn, options=_OPTIONS), autocommit=True)

    def create(self) -> None:
        """Create the template database, empty."""
        self._execute(f"CREATE DATABASE {TEMPLATE}")

    def finish(self) -> None:
        """Finish the prepared template: log its sequences' exact values, and end its sessions,
        which would block a copy.
        """
        conninfo = own_conninfo(self._dsn, dbname=TEMPLATE, options=_OPTIONS)
        with psycopg.connect(conninfo, autocommit=True) as session:
            session.execute(_LOG_SEQUENCES)
        self._execute(f"ALTER DATABASE {TEMPLATE} ALLOW_CONNECTIONS false")
        self._connection.execute(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity "
            "WHERE datname = %s AND backend_type = 'client backend'",
            [TEMPLATE],
        )

    def warm(self) -> None:
        """Fetch the template's pages into a new clone, by making and dropping a copy with the
        strategy WAL_LOG.

        That reads each page, whereas FILE_COPY copies the holes of unfetched pages as holes.
        """
        self._execute(f"CREATE DATABASE {TEMPLATE}_warm TEMPLATE {TEMPLATE} STRATEGY wal_log")
        self.drop(f"{TEMPLATE}_warm")

    def copy(self, name: str) -> None:
        """Create the database `name` from the template, with FILE_COPY, which writes one WAL record
        instead of every page.
        """
        options = self._properties.options
        self._execute(f"CREATE DATABASE {name} TEMPLATE {TEMPLATE} STRATEGY file_copy {options}")
        if statements := self._properties.statements(name):
            self._execute(";".join(statements))  # in one commit

    def isolate(self, name: str) -> bool:
        """End the sessions of a test's database; return False if it can still affect the next
        test.
        """
        self._connection.execute(_END_LOCK_HOLDERS, [name])
        deadline = time.monotonic() + _END_SESSIONS_S
        while self._connection.execute(_END_SESSIONS, [name]).rowcount:
            if time.monotonic() > deadline:
                return False
            time.sleep(_POLL_S)
        ((affects_server,),) = self._connection.execute(_AFFECTS_SERVER, {"name": name}).fetchall()
        return not affects_server

    def drop(self, name: str) -> bool:
        """Drop a test's database and end its sessions; return False if it stays in use.

        FORCE ends only that database's own sessions, so those elsewhere that have locked it are
        ended first.
        """
        self._connection.execute(_END_LOCK_HOLDERS, [name])
        self._execute(f"SET lock_timeout = '{DROP_WAIT_S}s'")
        try:
            self._execute(f"DROP DATABASE IF EXISTS {name} WITH (FORCE)")
        except errors.LockNotAvailable, errors.ObjectInUse:
            return False
        finally:
            self._execute("SET lock_timeout = 0")
        return True

    def lsn(self) -> int:
        """The end of the server's WAL, in bytes."""
        ((lsn,),) = self._connection.execute(f"SELECT {INSERT_LSN} - '0/0'".encode()).fetchall()
        return int(lsn)

    def close(self) -> None:
        """Close the connection."""
        self._connection.close()

    @cached_property
    def _properties(self) -> DatabaseProperties:
        return DatabaseProperties.read(self._connection, TEMPLATE)

    def _execute(self, statement: str) -> None:
        self._connection.execute(statement.encode())
