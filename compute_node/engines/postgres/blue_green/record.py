"""The record of a deployment, with the fingerprints that show what replication would miss."""

from __future__ import annotations

import json
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass, field, replace
from typing import Final

import psycopg

from boreal.engines.postgres.compared_server import NO_INDEXES
from boreal.errors import BadUsage
from compute_node.engines.postgres.blue_green import fingerprints, limits
from compute_node.engines.postgres.blue_green.read_session import read_session
from compute_node.engines.postgres.server import catalog
from compute_node.engines.postgres.server.admin_session import AdminSessions, Connection

RECORD_SETTING: Final = "boreal.blue_green"
FORMAT: Final = 2
_ADDED: Final = "since format 2"
"""The key in `fingerprints` under which releases 1.1 and 1.2 stored some of the fields."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """What blue stores of its deployment, and green inherits."""

    id: str = ""
    slots: Mapping[str, str] = field(default_factory=dict)
    """The replication slots' names, by database. A database without tables usually has none."""
    fingerprints: Mapping[str, str] = field(default_factory=dict)
    """The hashes of what logical replication does not carry, by a description such as "the schema
    in database app". Empty until the deployment is set up.
    """
    format: int = FORMAT
    """The version of the queries that gave the fingerprints."""
    missing_values: Mapping[str, str] = field(default_factory=dict)
    """The result of the query `fingerprints.MISSING_VALUES` in each database, from just before the
    fingerprints were taken.
    """


async def load_record(server: AdminSessions) -> Record:
    """The stored record of the deployment; an empty record if there is none."""
    text = await catalog.recorded(await server.session(), RECORD_SETTING)
    if not text:
        return Record()
    stored = json.loads(bytes.fromhex(text))
    added = stored["fingerprints"].pop(_ADDED, {})
    return Record(**({"format": 1} | stored | added))


async def store_record(server: AdminSessions, record: Record) -> None:
    """Store the blue/green deployment's record as a setting of the admin role, replacing
    any other.
    """
    text = json.dumps(asdict(record)).encode().hex()  # a database's name may have a `=`
    await catalog.record(await server.session(), RECORD_SETTING, text)


async def with_fingerprints(server: AdminSessions, record: Record, *, with_rows: bool) -> Record:
    """Return a copy of a blue/green deployment's record with new fingerprints: hashes of what
    logical replication does not carry, such as the schema.

    With `with_rows`, they also cover large objects and the rows of materialized views.
    """
    missing_values = {}
    for database in await catalog.open_databases(await server.session()):
        async with server.connect(database) as connection:
            missing_values[database] = await _value(connection, fingerprints.MISSING_VALUES)
    record = replace(record, missing_values=missing_values)
    taken = await read_fingerprints(server, record, with_rows=with_rows)
    return replace(record, fingerprints=taken)


async def read_fingerprints(
    server: AdminSessions, record: Record, *, with_rows: bool
) -> dict[str, str]:
    """Compute the present fingerprints of a deployment. Raises BadUsage if release 1.0 began it.

    `with_rows` adds those of large objects and materialized views.
    """
    if record.format != FORMAT:
        raise BadUsage("release 1.0 of Boreal began this deployment; delete it and begin again")
    session = await server.session()
    found = {what: await _value(session, query) for what, query in fingerprints.SHARED.items()}
    for database in await catalog.open_databases(session):
        async with server.connect(database) as connection:
            await connection.execute("set jit = off")  # compiling would take longer than running
            schema = fingerprints.schema(record.missing_values.get(database, "{}"))
            queries = {"the schema": schema}
            if with_rows:
                queries["large objects"] = fingerprints.LARGE_OBJECTS
            for what, query in queries.items():
                found[f"{what} in database {database}"] = await _value(connection, query)
            if with_rows:
                views = await _texts(connection, limits.MATERIALIZED_VIEWS)
                what = f"a materialized view in database {database}"
                found[what] = await _of_views(server, database, views)
    return found


async def _of_views(server: AdminSessions, database: str, views: Sequence[str]) -> str:
    """Return one fingerprint for the rows of all these materialized views, plus one row whose hash
    is 0.

    Each view has a query of its own, which the server can plan with the rights of its owner.
    """
    count, total = 1, 0
    if views:
        async with read_session(server, database) as connection:
            await connection.execute(f"set jit = off; {NO_INDEXES}".encode())
            for name in views:
                its_count, its_total = map(int, (await _of_view(connection, name)).split(":"))
                count, total = count + its_count, total + its_total
    return f"{count}:{total}"


async def _of_view(connection: Connection, name: str) -> str:
    """The fingerprint of one materialized view. BadUsage if another attempt would fail too."""
    try:
        return await _value(connection, fingerprints.fingerprint(fingerprints.versions_of(name)))
    except psycopg.OperationalError, psycopg.errors.UndefinedTable:
        raise
    except psycopg.Error as error:
        raise BadUsage(
            f"the materialized view {name} in database {connection.info.dbname} cannot be read: "
            f"{error.diag.message_primary}. Correct or drop its indexes on expressions"
        ) from None


async def migrate_catalog(server: AdminSessions) -> None:
    """Run `catalog.migrate`, before clients are admitted, without invalidating a deployment.

    Green's writer makes the same changes. A fingerprint that differed before still differs
    afterwards, and so may any after a crash in between.
    """
    version, record = await catalog.stored_version(server), await load_record(server)
    if version == version.migrated():
        return
    is_open = record.fingerprints and record.format == FORMAT
    before = await read_fingerprints(server, record, with_rows=False) if is_open else {}
    await catalog.migrate(server)
    if intact := [what for what in before if before[what] == record.fingerprints.get(what)]:
        after = await with_fingerprints(server, record, with_rows=False)
        renewed = {what: after.fingerprints.get(what, "") for what in intact}
        await store_record(server, replace(after, fingerprints={**record.fingerprints, **renewed}))


async def _texts(connection: Connection, query: str) -> list[str]:
    return [str(text) for (text,) in await (await connection.execute(query.encode())).fetchall()]


async def _value(connection: Connection, query: str) -> str:
    (value,) = await _texts(connection, query)
    return value
