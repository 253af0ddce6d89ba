"""The record of a deployment, with the fingerprints that show what replication would miss."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field, replace
from typing import Final

from compute_node.engines.postgres.blue_green import limits
from compute_node.engines.postgres.server import catalog
from compute_node.engines.postgres.server.admin_session import AdminSessions, Connection

RECORD_SETTING: Final = "boreal.blue_green"


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """What blue stores of its deployment, and green inherits."""

    id: str = ""
    slots: Mapping[str, str] = field(default_factory=dict)
    """By database. One without tables has none."""
    fingerprints: Mapping[str, str] = field(default_factory=dict)
    """By what a change of each means. Empty until all is set up."""


async def load_record(server: AdminSessions) -> Record:
    """The stored record, or an empty one."""
    text = await catalog.recorded(await server.session(), RECORD_SETTING)
    return Record(**json.loads(bytes.fromhex(text))) if text else Record()


async def store_record(server: AdminSessions, record: Record) -> None:
    """Replace the stored record."""
    text = json.dumps(asdict(record)).encode().hex()  # a database's name may have a `=`
    await catalog.record(await server.session(), RECORD_SETTING, text)


async def read_fingerprints(server: AdminSessions, *, with_rows: bool) -> dict[str, str]:
    """The present fingerprints; `with_rows` adds large objects and materialized views."""
    session = await server.session()
    found = {what: await _value(session, query) for what, query in limits.SHARED.items()}
    for database in await catalog.open_databases(session):
        async with server.connect(database) as connection:
            queries = {"the schema": limits.SCHEMA}
            if with_rows:
                queries["large objects"] = limits.LARGE_OBJECTS
                views = await _texts(connection, limits.MATERIALIZED_VIEWS)
                versions = (limits.versions_of(name) for name in views)
                queries["a materialized view"] = limits.fingerprint("select 0", *versions)
            for what, query in queries.items():
                found[f"{what} in database {database}"] = await _value(connection, query)
    return found


async def migrate_catalog(server: AdminSessions) -> None:
    """Run `catalog.migrate`, before clients are admitted, without invalidating a deployment.

    Green's writer makes the same changes. A fingerprint that differed before still differs
    afterwards, and so may any after a crash in between.
    """
    version = await catalog.stored_version(server)
    if version == version.migrated():
        return
    record = await load_record(server)
    before = await read_fingerprints(server, with_rows=False) if record.fingerprints else {}
    await catalog.migrate(server)
    if intact := [what for what in before if before[what] == record.fingerprints.get(what)]:
        after = await read_fingerprints(server, with_rows=False)
        renewed = {**record.fingerprints, **{what: after.get(what, "") for what in intact}}
        await store_record(server, replace(record, fingerprints=renewed))


async def _texts(connection: Connection, query: str) -> list[str]:
    return [str(text) for (text,) in await (await connection.execute(query.encode())).fetchall()]


async def _value(connection: Connection, query: str) -> str:
    (value,) = await _texts(connection, query)
    return value
