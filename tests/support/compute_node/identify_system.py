"""IDENTIFY_SYSTEM on a WalStream, which the agent itself never sends."""

from __future__ import annotations

from types import SimpleNamespace

from boreal.types import parse_lsn


async def identify_system(stream):
    ((identifier, timeline, flushed, _),) = await stream._connection.execute("IDENTIFY_SYSTEM")
    return SimpleNamespace(
        system_identifier=int(identifier), timeline=int(timeline), flushed=parse_lsn(flushed)
    )
