"""The SQL of a blue/green deployment, on blue's and on green's writer."""

from __future__ import annotations

import asyncio
import secrets
from collections.abc import Collection, Mapping
from contextlib import aclosing
from functools import partial
from itertools import groupby
from pathlib import Path
from typing import Any, Final, cast

import psycopg
from psycopg import sql
from psycopg.conninfo import make_conninfo

from boreal.comparison.server import Pair, Server, Table
from boreal.engines.postgres import search_path
from boreal.engines.postgres.compared_server import PostgresServer, connector
from boreal.engines.postgres.relations import ENABLE_LOGICAL, REPLICATE_UNLOGGED
from boreal.engines.quoting import literal
from boreal.errors import BadUsage, Failed, NotNow
from boreal.rpc.generated.compute_pb2 import BlueContents, BlueGreenRequest, BlueGreenResponse
from boreal.types import format_lsn
from compute_node.config import ADMIN
from compute_node.engines.blue_green import NAME, Deployment
from compute_node.engines.blue_green_comparison import listed
from compute_node.engines.postgres.blue_green import exactness, limits, sequences
from compute_node.engines.postgres.blue_green.read_session import read_session
from compute_node.engines.postgres.blue_green.record import (
    RECORD_SETTING,
    Record,
    load_record,
    read_fingerprints,
    store_record,
    with_fingerprints,
)
from compute_node.engines.postgres.names import DATABASE
from compute_node.engines.postgres.server import catalog, master_password
from compute_node.engines.postgres.server.admin_session import AdminSessions, Connection
from compute_node.engines.postgres.server.pgdata import AGENT_DIRECTORY
from compute_node.engines.postgres.server.server import make_durable
from compute_node.orders import Orders

# ruff: noqa: S608 - the statements are composed of constants and quoted names

_POLL_S: Final = 0.005
_TIMEOUTS: Final = {"connect_timeout": 60, "keepalives_idle": 30, "keepalives_interval": 5}
_LOCK_TIMEOUT: Final = "set lock_timeout = '5s'"
_OURS: Final = f"starts_with({{}}::text, '{NAME}')".format
_GUARD: Final = f"""
create schema {NAME};
create function {NAME}.guard() returns event_trigger language plpgsql
security definer set search_path = pg_catalog, pg_temp as $$
declare
  keyless text;
begin
  select string_agg(format('only %s', r.oid::regclass), ', ') into keyless
    from pg_publication p join pg_publication_rel on prpubid = p.oid
    join pg_class r on r.oid = prrelid where pubname = '{NAME}' and not {limits.HAS_IDENTITY};
  if keyless is not null then
    execute 'alter publication {NAME} drop table ' || keyless;
  end if;
end $$;
create event trigger {NAME} on ddl_command_end execute function {NAME}.guard();
alter event trigger {NAME} enable always"""
"""SQL for an event trigger that removes tables without a replica identity from the publication.

A table is removed in the transaction in which it loses its key, so writes to it go on. One
statement removes all such tables, because that statement fires the trigger again.
"""
_UNPUBLISHED: Final = f"select name from {limits.PUBLISHED} and not {limits.IS_IN_PUBLICATION}"
_OPEN: Final = "select count(*) from pg_database where datallowconn and datconnlimit <> -2"
_SLOTS: Final = f"from pg_replication_slots where {_OURS('slot_name')}"
_LAG: Final = f"""select count(*), coalesce(max(pg_current_wal_lsn() - confirmed_flush_lsn), 0)
  {_SLOTS} and wal_status <> 'lost'"""
_ROOM: Final = """select least(current_setting('max_logical_replication_workers')::int,
  current_setting('max_worker_processes')::int - 2, current_setting('max_wal_senders')::int - 1,
  current_setting('max_replication_slots')::int - 1)"""
_END_CLIENTS: Final = f"""select pg_terminate_backend(pid) from pg_stat_activity
  where backend_type = 'client backend' and usename <> '{ADMIN}'"""
_END_WRITERS: Final = f"""select from pg_stat_activity where case
  when usename <> '{ADMIN}' and backend_xid is not null
  then not pg_terminate_backend(pid, 5000) end"""
"""A query that ends the clients' sessions that have written; it returns a row for each survivor."""
_BLOCK_FILE: Final = f"{AGENT_DIRECTORY}/block_writes"
"""The file in PGDATA whose presence makes `extension/cutover.c` refuse clients' writes."""
_GRANT: Final = f"alter role {NAME} bypassrls; grant pg_read_all_data to {NAME}"
"""SQL that lets the blue/green deployment's role read all rows, to compare the tables.

`extension/cutover.c` also lets the role lock tables.
"""
_WORKERS: Final = f"""from pg_stat_subscription w join pg_stat_subscription_stats using (subid)
  join pg_subscription s on s.oid = subid join pg_database d on d.oid = subdbid
  where {_OURS("s.subname")}"""


class PostgresDeployment(Deployment):
    """A PostgreSQL writer's part in a blue/green deployment, as blue or as green."""

    error = psycopg.Error

    def __init__(self, orders: Orders, server: AdminSessions, pgdata: Path) -> None:
        super().__init__(orders)
        self._server = server
        self._pgdata = pgdata
        self._apply_errors: dict[str, int] = {}

    async def recorded(self) -> str:
        """The deployment's id, stored in a setting of the admin role; empty if there is none."""
        return (await load_record(self._server)).id

    async def remove(self) -> None:
        """Drop the deployment's slots, subscriptions, publications, schemas, role and record.

        The slots go first: they hold WAL, and need no lock.
        """
        session = await self._server.session()
        await _rows(session, f"select pg_terminate_backend(active_pid, 2000) {_SLOTS}")
        await _rows(session, f"select pg_drop_replication_slot(slot_name) {_SLOTS}")
        for database in await catalog.open_databases(session):
            async with self._server.connect(database) as connection:
                await connection.execute(_LOCK_TIMEOUT)
                await _unsubscribe(connection)
                await _run(connection, f"drop schema if exists {NAME} cascade")
                await _run(connection, f"drop publication if exists {NAME}")
        async with self._server.connect(session.info.dbname) as connection:
            await connection.execute(_LOCK_TIMEOUT)
            if await _rows(connection, f"select from pg_roles where rolname = '{NAME}'"):
                await _run(connection, f"drop owned by {NAME}; drop role {NAME}")
            await _run(connection, f"alter role {ADMIN} reset {RECORD_SETTING}")

    # --- blue ------------------------------------------------------------------------------------

    async def check(self) -> None:
        """Check that blue can be replicated. BadUsage with every reason if not."""
        await self._require_logical_wal()
        session = await self._server.session()
        reasons, with_tables = await self._blockers(is_published=False), 0
        for database in await catalog.open_databases(session):
            async with self._server.connect(database) as connection:
                found = await _complaints(connection, limits.UNSUPPORTED)
                reasons += (f"in database {database}, {each}" for each in found)
                with_tables += bool(
                    await _rows(connection, f"select from {limits.PUBLISHED} limit 1")
                )
            async with aclosing(PostgresServer(self._server.connect)) as server:
                reasons += await search_path.complaints(server, database)
        ((room,),) = await _rows(session, _ROOM)
        if with_tables > room:
            reasons.append(
                f"{with_tables} databases have tables, and replication has room for {room}; "
                "raise max_logical_replication_workers, max_worker_processes, max_wal_senders "
                "and max_replication_slots"
            )
        if reasons:
            raise BadUsage("; ".join(reasons))

    async def publish(self, deployment: str) -> str:
        """Set up blue for green's subscriptions, and return a new password for green's role.

        What an interrupted attempt has left is removed first.
        """
        if not (record := await load_record(self._server)).fingerprints:
            if record.id:
                await self.remove()
            await self._set_up(deployment)
        password = secrets.token_urlsafe(32)
        async with self._server.connect("template1") as connection:
            await master_password.set_password(connection, password, NAME)
        return password

    async def _set_up(self, deployment: str) -> None:
        """Create the deployment's role, publications and slots on blue, and store its record.

        The fingerprints precede the slots, so no DDL before green's start goes unnoticed.
        """
        await self.check()
        session = await self._server.session()
        await store_record(self._server, Record(id=deployment))
        await _run(session, f"create role {NAME} login replication; {_GRANT}")
        await self._allow_connections()
        slots = {}
        for database in await catalog.open_databases(session):
            async with self._server.connect(database) as connection:
                if slot := await _publish(connection):
                    slots[database] = slot
        if not slots:  # green keeps blue's login in a subscription
            async with self._server.connect(DATABASE) as connection:
                slots[DATABASE] = await _publish(connection, even_if_empty=True)
        record = Record(id=deployment, slots=slots)
        record = await with_fingerprints(self._server, record, with_rows=True)
        for database in await catalog.open_databases(session):
            async with self._server.connect(database) as connection:
                if await _rows(connection, _UNPUBLISHED):
                    raise NotNow(f"tables are being created in database {database}")
                if database in slots:
                    create = "select pg_create_logical_replication_slot(%s, 'pgoutput')"
                    await connection.execute(create.encode(), (slots[database],))
        await store_record(self._server, record)

    async def watch(self) -> BlueGreenResponse:
        """Report green's lag and what blocks a switchover. BadUsage if green can no longer follow.

        Large objects and materialized views are scanned only by `read`.
        """
        return await self._watch(with_rows=False)

    async def _watch(self, *, with_rows: bool) -> BlueGreenResponse:
        await self._require_logical_wal()
        record = await load_record(self._server)
        if not record.fingerprints:
            raise BadUsage("blue has no record of the deployment")
        now = await read_fingerprints(self._server, record, with_rows=with_rows)
        if changed := [what for what in now if now[what] != record.fingerprints.get(what)]:
            raise BadUsage(f"logical replication does not carry blue's change of {changed[0]}")
        ((slots, lag_bytes),) = await _rows(await self._server.session(), _LAG)
        if slots < len(record.slots):
            raise BadUsage("a replication slot on blue was dropped, or green fell too far behind")
        problem = "; ".join(await self._blockers(is_published=True))
        return BlueGreenResponse(lag_bytes=max(int(lag_bytes), 0), problem=problem)

    async def read(self, compared: BlueContents, *, final: bool) -> BlueGreenResponse:
        """Check that blue allows a switchover, and return its sequences and an LSN after the last
        commit of a client.

        With `final`, sessions that may have written are ended first. Raises Failed if a table was
        rewritten or renamed while blue's and green's tables were compared.
        """
        session = await self._server.session()
        # The statistics have all writes of a session only once it has ended.
        ending = _END_CLIENTS if compared.tables else f"{_END_CLIENTS} and backend_xid is not null"
        while final and await _rows(session, ending):
            await asyncio.sleep(_POLL_S)
        position = format_lsn(await make_durable(session))
        response = await self._watch(with_rows=True)
        response.contents.position = position
        async with aclosing(self.own_server()) as server:
            if await self.schema_version(server) != compared.schema_version:
                raise Failed(
                    "a table on blue was rewritten or renamed during the comparison. Repeat the "
                    "switchover"
                )
        for database in await catalog.open_databases(session):
            async with read_session(self._server, database) as connection:
                await connection.execute(_LOCK_TIMEOUT)
                response.contents.sequences.extend(await sequences.read(connection, database))
        return response

    async def _require_logical_wal(self) -> None:
        if await _rows(await self._server.session(), "show wal_level") != [("logical",)]:
            raise BadUsage(f"blue/green deployments need logical replication. {ENABLE_LOGICAL}")

    async def _blockers(self, *, is_published: bool) -> list[str]:
        session = await self._server.session()
        reasons = await _complaints(session, limits.BLOCKERS)
        if await _rows(session, _OPEN) != [(len(await catalog.open_databases(session)),)]:
            reasons.append("rename the databases whose names are not UTF-8")
        for database in await catalog.open_databases(session):
            text = f"truncate the unlogged tables in database {database}, or SET LOGGED"
            queries = {limits.FILLED_UNLOGGED: text}
            if is_published:
                queries[limits.UNLOGGED_UNDER_OTHER_SETTING] = (
                    f"set {REPLICATE_UNLOGGED} back to its value at the deployment's creation, "
                    f"for these tables in database {database}"
                )
            async with self._server.connect(database) as connection:
                reasons += await _complaints(connection, queries)
        return reasons

    # --- green -----------------------------------------------------------------------------------

    async def subscribe(self, request: BlueGreenRequest) -> None:
        """Subscribe green's databases to blue's slots, from the LSN at which green was cloned.

        The replication origin, not the slot, says where to begin: a failover may set a slot back.
        """
        host, _, port = request.endpoint.rpartition(":")
        session = await self._server.session()
        # Blue sends the transactions that were prepared at the clone's time once they commit.
        inherited = "select database::text, gid from pg_prepared_xacts"
        for database, name in await _rows(session, inherited):
            async with self._server.connect(database) as connection:
                await _run(connection, f"rollback prepared {literal(name)}")
        for database in await catalog.open_databases(session):
            async with self._server.connect(database) as connection:
                await _empty_unlogged_tables(connection)
        for database, slot in (await load_record(self._server)).slots.items():
            login = make_conninfo(
                host=host, port=port, user=NAME, password=request.password, dbname=database
            )
            async with self._server.connect(database) as connection:
                await master_password.hide_statements(connection)
                await _subscribe(connection, slot, login, format_lsn(request.start_lsn))

    async def problem(self) -> str:
        """A message that names the databases whose replication fails; empty if there are none.

        A worker that fails starts again at once, so any new error since the last call counts.
        """
        query = f"select datname::text, apply_error_count, w.pid is not null {_WORKERS}"
        rows, before = await _rows(await self._server.session(), query), self._apply_errors
        self._apply_errors = {database: errors for database, errors, _ in rows}
        failing = [
            database
            for database, errors, runs in rows
            if not runs or errors > before.get(database, errors)
        ]
        return f"replication fails in {listed(failing)}; green's log says why" if failing else ""

    def own_server(self) -> PostgresServer:
        """A connection to this writer's server for comparing tables, as the deployment's role."""
        return PostgresServer(
            partial(read_session, self._server), skips_functions=True, unlogged=True
        )

    async def blue_server(self, endpoint: str) -> PostgresServer:  # noqa: ARG002
        """Green's connection to blue for comparing tables. BadUsage if there is no subscription.

        The address and the password come from any one subscription, since all share them.
        """
        query = f"select subconninfo from pg_subscription where {_OURS('subname')} limit 1"
        if not (found := await _rows(await self._server.session(), query)):
            raise BadUsage("green has no subscription to blue")
        return PostgresServer(
            connector(found[0][0], client_encoding="UTF8", **_TIMEOUTS),
            skips_functions=True,
            unlogged=True,
        )

    async def block_writes(self) -> None:
        """Make green refuse clients' writes. Failed if it has prepared transactions.

        A transaction that has written may be past the extension's check, so it is ended.
        """
        await self._allow_connections()  # a user may have created or closed a database on green
        self.allow_writes()  # PostgreSQL owns the directory, so do not follow a symlink
        (self._pgdata / _BLOCK_FILE).touch(exist_ok=False)
        async with self._server.connect(DATABASE) as connection:
            while await _rows(connection, _END_WRITERS):
                await asyncio.sleep(_POLL_S)
            text = "commit or roll back green's prepared transactions"
            if found := await _complaints(connection, {"select gid from pg_prepared_xacts": text}):
                raise Failed(found[0])

    def allow_writes(self) -> None:
        """Let clients write to green again, after `block_writes`."""
        (self._pgdata / _BLOCK_FILE).unlink(missing_ok=True)

    async def schema_version(self, blue: Server) -> str:
        """A value that changes when a table or a type on blue is altered or renamed."""
        return await exactness.schema_version(blue)

    async def inexact_tables(self, pair: Pair, tables: Collection[Table]) -> dict[Table, str]:
        """Return the tables in which green may store a replicated change differently from blue.

        Each maps to a query whose result changes when blue writes to it; empty if there is no such
        query.
        """
        return await exactness.inexact_tables(pair, tables)

    async def known_causes(self, pair: Pair, tables: Collection[Table]) -> dict[Table, str]:
        """The tables in which green generates other word stems than blue, each with a message."""
        return await exactness.stemmed_tables(pair, tables)

    async def has_applied(self, position: str) -> bool:
        """Whether every subscription has applied blue's changes up to the LSN `position`.

        A worker notes a keepalive's position after it has applied all that came before.
        """
        behind = f"select {_WORKERS} and (latest_end_lsn >= {literal(position)}) is not true"
        return not await _rows(await self._server.session(), behind)

    async def set_counters(self, contents: BlueContents) -> None:
        """Set green's sequences to the states of blue's."""
        for database, its in groupby(contents.sequences, key=lambda each: each.database):
            async with self._server.connect(database) as connection:
                await connection.execute(_LOCK_TIMEOUT)
                await sequences.restore(connection, list(its))

    async def take_over(self, contents: BlueContents) -> int:  # noqa: ARG002
        """Make green's WAL durable, and return its end. Replicated commits do not wait for that."""
        return await make_durable(await self._server.session())

    async def _allow_connections(self) -> None:
        """Let the deployment's role connect to every open database."""
        closed = f"not has_database_privilege('{NAME}', oid, 'connect')"
        for database in await catalog.open_databases(await self._server.session(), closed):
            async with self._server.connect(database) as connection:
                await connection.execute(_LOCK_TIMEOUT)
                grant = sql.SQL("grant connect on database {} to {}")
                await connection.execute(grant.format(*map(sql.Identifier, (database, NAME))))


async def _publish(connection: Connection, *, even_if_empty: bool = False) -> str:
    """Publish the database's tables, and return its slot's name; empty if nothing is published."""
    here = "select oid from pg_database where datname = current_database()"
    ((oid,),) = await _rows(connection, here)
    await connection.execute(_LOCK_TIMEOUT)
    names = await _rows(connection, f"select 'only ' || name from {limits.PUBLISHED}")
    if not names and not even_if_empty:
        return ""
    tables = f"for table {', '.join(name for (name,) in names)}" if names else ""
    await _run(connection, f"create publication {NAME} {tables}; {_GUARD}")
    return f"{NAME}_{oid}"


async def _empty_unlogged_tables(green: Connection) -> None:
    """Remove the unlogged rows that green has from the clone, which no change on blue reaches."""
    unpublished = await _rows(green, limits.UNPUBLISHED_UNLOGGED)
    if any(has_rows for _, has_rows in unpublished):
        tables = ", ".join(f"only {name}" for name, _ in unpublished)
        await _run(green, f"set local session_replication_role = replica; truncate {tables}")


async def _subscribe(connection: Connection, slot: str, login: str, start: str) -> None:
    """Create a subscription that begins at the LSN `start`, or update the login of one.

    With `synchronous_commit = local`, its commits do not wait for storage, and blue still hears
    only of durable ones.
    """
    own = f"from pg_subscription where subname = '{slot}'"
    if await _rows(connection, f"select {own}"):
        await _run(connection, f"alter subscription {slot} connection {literal(login)}")
        return
    async with connection.transaction():
        await _run(
            connection,
            f"create subscription {slot} connection {literal(login)} publication {NAME} with ("
            "create_slot = false, copy_data = false, streaming = off, synchronous_commit = local)",
        )
        await _run(
            connection, f"select pg_replication_origin_advance('pg_' || oid, '{start}') {own}"
        )


async def _unsubscribe(connection: Connection) -> None:
    """Drop the database's subscription, and leave blue's slot alone."""
    own = f"""select quote_ident(subname) from pg_subscription join pg_database d on d.oid = subdbid
      where {_OURS("subname")} and datname = current_database()"""
    for (name,) in await _rows(connection, own):
        await _run(connection, f"alter subscription {name} disable")
        await _run(connection, f"alter subscription {name} set (slot_name = none)")
        await _run(connection, f"drop subscription {name}")


async def _complaints(connection: Connection, queries: Mapping[str, str]) -> list[str]:
    found = {text: await _rows(connection, query) for query, text in queries.items()}
    return [f"{text}: {listed(name for (name,) in rows)}" for text, rows in found.items() if rows]


async def _run(connection: Connection, statements: str) -> None:
    await connection.execute(statements.encode())


async def _rows(connection: Connection, query: str) -> list[tuple[Any, ...]]:
    return cast(
        "list[tuple[Any, ...]]", await (await connection.execute(query.encode())).fetchall()
    )
