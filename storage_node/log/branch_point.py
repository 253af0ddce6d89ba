"""Resolves a recovery target to a branch point, for clones and point-in-time restore."""

from __future__ import annotations

import time
from dataclasses import dataclass
from datetime import UTC, datetime

from boreal.engines.interface import LogFormat, ReadWal
from boreal.engines.wal_tail import tail_starts
from boreal.errors import BelowLogStart, NoBundle
from boreal.quorum import Lineage
from boreal.types import Lsn, format_lsn
from storage_node.log.segment import Segment


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveryTarget:
    """An LSN or a time; with neither, the latest state."""

    lsn: int = 0
    unix_us: int = 0
    at_rest: bool = False
    """The volume has no writer any more, so all of its WAL counts, even above the known VDL."""


@dataclass(frozen=True, slots=True, kw_only=True)
class BranchPoint:
    """A position in the WAL at which a branch can start."""

    lsn: Lsn
    """A record's end."""
    bundle_end: Lsn
    """The end of the newest bundle at or below `lsn`."""
    lineage: Lineage
    """The lineage up to `lsn`."""
    log_goes_on: bool
    """Whether WAL past the target follows, so that asking again cannot move the point."""


def find_point(segment: Segment, wanted: RecoveryTarget) -> BranchPoint:
    """Find the branch point in this node's WAL. Reads a lot: call it in a thread.

    BelowLogStart if the retained history does not reach back that far, BadUsage if the time is
    ambiguous. CorruptWal.
    """
    state, bundles = segment.state, segment.bundles
    log = segment.open_reader()
    try:
        known = state.scl if wanted.at_rest else min(state.scl, state.vdl)
        upto = Lsn(min(known, wanted.lsn)) if wanted.lsn else known
        end = _record_end(segment.log_format, log.read, state.start, upto)
        goes_on = 0 < wanted.lsn <= known
        if wanted.unix_us:
            now_us = time.time_ns() // 1000
            found = segment.log_format.find_time(log.read, state.start, end, wanted.unix_us, now_us)
            if found is None:
                raise _too_old(segment)
            found.check_unambiguous()
            # Replay cannot stop before the oldest bundle's end, which has the same commits if no
            # transaction ended in between.
            end = Lsn(min(max(found.lsn, bundles.oldest.end), found.same_until))
            goes_on = found.log_goes_on
    finally:
        log.close()
    try:
        bundle_end = Lsn(bundles.manifest(end).end_lsn)
    except NoBundle:
        raise _too_old(segment) from None
    return BranchPoint(
        lsn=end, bundle_end=bundle_end, lineage=state.lineage.below(end), log_goes_on=goes_on
    )


def durable_record_end(segment: Segment, upto: Lsn) -> Lsn:
    """The last record end at or below both `upto` and the VDL. Call it in a thread.

    BelowLogStart if the WAL has none. CorruptWal.
    """
    state, log = segment.state, segment.open_reader()
    try:
        return _record_end(segment.log_format, log.read, state.start, min(upto, state.vdl))
    finally:
        log.close()


def _record_end(log_format: LogFormat, read: ReadWal, start: Lsn, upto: Lsn) -> Lsn:
    """The last record end in [start, upto]. BelowLogStart if there is none."""
    if upto > start:
        for begin in tail_starts(start, upto):
            if (end := log_format.last_record_end(read(begin, upto), begin)) is not None:
                return end
    raise BelowLogStart(
        f"the WAL begins at {format_lsn(start)}, and no record ends by {format_lsn(upto)}",
        start_lsn=start,
    )


def _too_old(segment: Segment) -> BelowLogStart:
    oldest = segment.bundles.oldest
    if not oldest.end:
        return BelowLogStart("there is no state to restore yet", start_lsn=0)
    when = datetime.fromtimestamp(oldest.unix_s, UTC).isoformat()
    return BelowLogStart(
        f"the oldest state that is kept is that of {format_lsn(oldest.end)}, {when}",
        start_lsn=oldest.end,
    )
