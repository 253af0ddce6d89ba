"""A writer-to-be gets the logical replication slots of the one before it.

PostgreSQL reads the files of its slots only when it starts, and it is running: so it is told to do
so once more, for these (shim/slots.c). That is done while it is still a standby. From its first
write on the slots then hold back vacuum and the removal of log, as they did with the former writer;
and nothing can have been taken from them before, for what a standby removes the log tells it to,
and the log is that of a writer whose slots were the same (bundles.slot_keeping).
"""

from __future__ import annotations

import asyncio
import shutil
import zlib
from pathlib import Path

import psycopg

from boreal.engines.postgres.binaries import Account
from boreal.errors import BorealError, CorruptData
from boreal.observability import logs
from boreal.types import wal_file_name, wal_segment_start
from compute_node.engines.postgres.bundles.slot_keeping import LOADED_REVISION
from compute_node.engines.postgres.context import InstanceContext
from compute_node.engines.postgres.server import slots
from compute_node.engines.postgres.server.pgdata import AGENT_DIRECTORY
from compute_node.engines.postgres.server.server import Connection
from compute_node.engines.postgres.server.slots import Slots

_LOADED_FROM = f"{AGENT_DIRECTORY}/slots"
"""shim/slots.c has it, too."""
_LOGICAL = (
    "select slot_name::text, active_pid from pg_replication_slots where slot_type = 'logical'"
)

_log = logs.Log()


async def load_slots(parts: InstanceContext) -> Slots:
    """Give PostgreSQL, a standby, the slots that the volume has; return them.

    To be called once no other writer can store any. Slots that were made here, on a reader, end,
    as they would with its next start. Should PostgreSQL not take those of the volume they are
    lost, for a volume must have a writer.
    """
    stored = await parts.fleet.latest_slots()
    if stored:
        await parts.fleet.put_slots(LOADED_REVISION, stored)  # slot_keeping.py says why
    try:
        async with parts.postgres.connect() as session:
            await _end_own(session)
        found = Slots.unpack(stored)
        if found.states:
            await _load(parts, found)
    except (BorealError, OSError, psycopg.Error, ValueError, KeyError, zlib.error) as error:
        _log.error("replication slots are lost; subscribers must begin anew", why=str(error))
        return Slots()
    return found


async def _load(parts: InstanceContext, found: Slots) -> None:
    await asyncio.to_thread(_lay_out_states, parts, found)
    await parts.postgres.load_shim()
    async with parts.postgres.connect() as session:
        rows = await (await session.execute(_LOGICAL.encode())).fetchall()
    if missing := found.states.keys() - {name for name, _ in rows}:
        raise CorruptData(f"PostgreSQL did not take {', '.join(sorted(missing))}")
    # Now, for what no slot needs a checkpoint removes.
    await asyncio.to_thread(_lay_out_others, parts, found)
    _log.info("replication slots are there again", slots=sorted(found.states))


async def _end_own(session: Connection) -> None:
    for name, pid in await (await session.execute(_LOGICAL.encode())).fetchall():
        if pid is not None:
            await session.execute("select pg_terminate_backend(%s, 5000)", (pid,))
        await session.execute("select pg_drop_replication_slot(%s)", (name,))


def _lay_out_states(parts: InstanceContext, found: Slots) -> None:
    pgdata, account = parts.config.pgdata, parts.engine.account
    shutil.rmtree(pgdata / _LOADED_FROM, ignore_errors=True)
    for name, state in found.states.items():
        for directory in (pgdata, pgdata / _LOADED_FROM):
            _write(directory, f"{slots.DIRECTORY}/{name}/state", state, account)


def _lay_out_others(parts: InstanceContext, found: Slots) -> None:
    for path, content in found.others.items():
        _write(parts.config.pgdata, path, content, parts.engine.account)
    _forget_foreword(parts)


def _write(directory: Path, path: str, content: bytes, account: Account) -> None:
    target = directory / path
    missing = [parent for parent in target.parents if not parent.exists()]
    target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    target.write_bytes(content)
    target.chmod(0o600)
    for made in (target, *missing):
        account.own(made)


def _forget_foreword(parts: InstanceContext) -> None:
    """Remove what a bundle brought along that is not the volume's log (foreword.py)."""
    first = wal_file_name(0, wal_segment_start(parts.restored_redo))[8:]
    for path in (parts.config.pgdata / "pg_wal").glob("[0-9A-F]" * 24):
        if path.name[8:] < first:
            path.unlink()
