"""Writing the exact position of sequences to the WAL.

PostgreSQL logs a sequence 32 values ahead (SEQ_LOG_VALS, commands/sequence.c) and writes the exact
position only to the data file. Here every start builds pages from the WAL, so a sequence would skip
values as after a crash. setval() logs the position it is given.
"""

from __future__ import annotations

from typing import Final, LiteralString, cast

import psycopg
from psycopg import sql

from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.errors import NotNow
from boreal.observability import logs
from compute_node.engines.postgres.server.server import Connection, Postgres

_WITHIN_S: Final = 10.0
"""The time limit for logging all sequences, because clients that connect meanwhile have to wait."""

_DATABASES: LiteralString = """
    select convert_to(datname, 'SQL_ASCII') from pg_database
    where datallowconn and datconnlimit <> -2"""
"""The query for the names of the open databases, as bytes because they need not be UTF-8.

A connection limit of -2 marks a database that is half dropped.
"""
_SETTINGS: LiteralString = """
    set synchronous_commit = off;
    set lock_timeout = '10ms';
    set pg_stat_statements.track = none"""
"""The settings of a session that logs sequences.

Commits are asynchronous, because the shutdown makes them durable. Lock waits are short, because a
prepared transaction may hold a lock on a sequence.
"""
_SEQUENCES: LiteralString = """
    select c.oid, n.nspname::text, c.relname::text
    from pg_sequence join pg_class c on c.oid = seqrelid join pg_namespace n on n.oid = relnamespace
    where relpersistence <> 't'"""
_LOG = sql.SQL("select setval({}::oid::regclass, last_value, is_called) from {} where log_cnt > 0")

_log = logs.Log()


async def log_positions(postgres: Postgres) -> None:
    """Write the exact position of every sequence of a writer to the WAL.

    No client may be connected: it could get a value twice. A sequence that cannot be reached, or
    not in time, skips up to 32 values at the next start.
    """
    deadline = LoadAwareTimeout(_WITHIN_S)
    try:
        databases = await (await (await postgres.session()).execute(_DATABASES)).fetchall()
    except psycopg.OperationalError as error:
        raise NotNow(f"PostgreSQL does not answer: {error}") from error
    for (name,) in databases:
        try:
            async with postgres.connect(cast("bytes", name).decode()) as connection:
                await _log_database(connection, deadline)
        except (psycopg.Error, UnicodeError) as error:
            _log.warning("a database's sequences may skip values", reason=str(error))
        if deadline.is_over():
            _log.warning("some sequences may skip values", reason="there are too many to log")
            return


async def _log_database(connection: Connection, deadline: LoadAwareTimeout) -> None:
    await connection.execute(_SETTINGS)
    for oid, schema, name in await (await connection.execute(_SEQUENCES)).fetchall():
        if deadline.is_over():
            return
        try:
            await connection.execute(_LOG.format(oid, sql.Identifier(str(schema), str(name))))
        except psycopg.errors.LockNotAvailable:
            _log.warning("a locked sequence may skip values", sequence=f"{schema}.{name}")
