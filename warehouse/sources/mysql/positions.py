"""Converts binlog positions to offsets, and reads the writer's current position.

The binlogs are files of the volume, so a file and a position in it outlast a failover.
"""

from __future__ import annotations

import re
from typing import Final

from boreal.errors import NotNow
from warehouse.model import Position
from warehouse.sources.mysql.session import Session

_POSITION_BITS: Final = 36
"""The low bits of an offset that hold the position within a binlog file.

A binlog is closed at 8 MB, but its last transactions can have 4 GB each.
"""
_COMMITTING_S: Final = 10
_OWNER: Final = re.compile(r"#\d+")
"""The thread id after each GTID in `gtid_owned`."""


def offset_of(binlog: str, position: int) -> int:
    """Combine a binlog file's number and a position in it into one offset."""
    return int(binlog.rpartition(".")[2]) << _POSITION_BITS | position


def number_of(offset: int) -> int:
    """The sequence number of the binlog that `offset` is in."""
    return offset >> _POSITION_BITS


def start_of(offset: int) -> int:
    """The offset of the beginning of the binlog that `offset` is in."""
    return number_of(offset) << _POSITION_BITS


def binlog_of(offset: int, base_name: str) -> str:
    """The name of the binlog that an offset is in, given the name before the dot."""
    return f"{base_name}.{number_of(offset):06}"


async def logged_position(session: Session) -> Position:
    """Return the current end of the binlog. No commit after it is visible yet."""
    ((binlog, position, *_),) = await session.rows("SHOW BINARY LOG STATUS")
    return Position(history=session.history, offset=offset_of(binlog, position))


async def committed_position(session: Session) -> Position:
    """The end of the binlog, once all commits up to there are durable and visible.

    A transaction is in the binlog before it commits, and owns its GTID until then.
    """
    position = await logged_position(session)
    ((owned,),) = await session.rows("SELECT @@global.gtid_owned")
    if owned:
        ((timed_out,),) = await session.rows(
            "SELECT wait_for_executed_gtid_set(%s, %s)", (_OWNER.sub("", owned), _COMMITTING_S)
        )
        if timed_out:
            raise NotNow(f"a commit at the source has not finished within {_COMMITTING_S} s")
    return position
