"""Writes samples to the file, and rolls seconds up into minutes and minutes into hours."""

# ruff: noqa: S608 - the SQL is built from constants and integers

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import pairwise
from sqlite3 import Connection
from typing import Final

from aws_api.insights import statistics
from aws_api.insights.folding import COLUMNS, fold
from aws_api.insights.samples import Sample, Source, Term
from aws_api.insights.schema import (
    BUCKET,
    COUNTER_COLUMNS,
    HOURS,
    MINUTES,
    OTHER_ID,
    ROW,
    SECONDS,
    TIERS,
    Tier,
)

_ROLL_UP_DELAY_S: Final = {MINUTES: 5, HOURS: 300}
"""How long after its end a minute's or an hour's samples are rolled up into one bucket. An hour
takes no more samples afterwards, so it waits for agents that lag.
"""
_INSERT_LOAD: Final = f"insert into load values (?, ?, ?, {'?, ' * len(COLUMNS)}?)"
_ADD_STATISTICS: Final = (
    f"insert into statistics values (?, ?, ?, ?{', ?' * statistics.WIDTH}) on conflict do update "
    f"set {', '.join(f'{name} = {name} + excluded.{name}' for name in COUNTER_COLUMNS)}"
)
_ADD_BUCKET: Final = """
    insert into buckets values (?, ?, ?, ?, ?, ?, ?, ?, ?) on conflict do update set
        sampled_s = sampled_s + excluded.sampled_s,
        sessions = sessions + excluded.sessions,
        lowest = coalesce(min(lowest, excluded.lowest), lowest, excluded.lowest),
        highest = coalesce(max(highest, excluded.highest), highest, excluded.highest),
        counted_s = counted_s + excluded.counted_s
"""
_CHILDREN: Final = "source = ?1 and resolution_s = ?2 and time_s >= ?4 and time_s < ?4 + ?3"
_PARENT: Final = "source = ?1 and resolution_s = ?3 and time_s = ?4"
_FAMILY: Final = f"""
    (select {BUCKET} from buckets where {_CHILDREN} and pending union all select ?1, ?3, ?4)
"""


def add(db: Connection, source: Source, samples: Iterable[Sample]) -> None:
    """Store samples. A second that is already stored, or whose hour is rolled up, is skipped."""
    (source_id,) = db.execute(
        "insert into sources (resource_id, engine, retention_days) values (?, ?, ?)"
        " on conflict do update set retention_days = excluded.retention_days returning id",
        (source.resource_id, source.engine, source.retention_days),
    ).fetchone()
    new = [each for each in samples if _add_second(db, source_id, each)]
    if not new:
        return
    terms = dict.fromkeys(term for each in new for row in each.rows for term in row)
    ids = _term_ids(db, source_id, terms, SECONDS, max(each.time_s for each in new))
    db.executemany(
        f"{_INSERT_LOAD} on conflict do update set sessions = sessions + excluded.sessions",
        (
            (source_id, 1, each.time_s, *map(ids.__getitem__, row), sessions)
            for each in new
            for row, sessions in each.rows.items()
        ),
    )
    for each in new:
        if each.counted_s:
            _add_statistics(db, source_id, each)


def _add_second(db: Connection, source: int, sample: Sample) -> bool:
    if _is_rolled_up(db, source, sample.time_s):
        return False
    sessions = sum(sample.rows.values())
    added = db.execute(
        "insert or ignore into buckets values (?1, 1, ?2, true, 1, ?3, ?3, ?3, 0)",
        (source, sample.time_s, sessions),
    )
    return added.rowcount == 1


def _is_rolled_up(db: Connection, source: int, time_s: int) -> bool:
    """Whether the minute that contains `time_s` has already been rolled up into its hour."""
    found = db.execute(
        f"select 1 from buckets where ({BUCKET}) = (?, 60, ?) and not pending",
        (source, time_s // 60 * 60),
    )
    return found.fetchone() is not None


def _add_statistics(db: Connection, source: int, sample: Sample) -> None:
    """Add a sample's statement counters to the minute in the middle of their interval."""
    minute_s = int(sample.time_s - sample.counted_s / 2) // 60 * 60
    if _is_rolled_up(db, source, minute_s):
        return
    db.execute(_ADD_BUCKET, (source, 60, minute_s, True, 0, 0, None, None, sample.counted_s))
    ids = _term_ids(db, source, sample.counters, MINUTES, minute_s)
    rows = ((source, 60, minute_s, ids[term], *each) for term, each in sample.counters.items())
    db.executemany(_ADD_STATISTICS, rows)


def _term_ids(
    db: Connection, source: int, terms: Iterable[Term | None], tier: Tier, time_s: int
) -> Mapping[Term | None, int]:
    used = f"used_{tier.resolution_s}"
    upsert = f"""
        insert into terms (source, {used}, kind, name, parent, db_id, text)
        values (?, ?, ?, ?, ?, ?, encrypted(?)) on conflict do update set
            {used} = max({used}, excluded.{used}),
            db_id = coalesce(nullif(excluded.db_id, ''), db_id),
            text = coalesce(excluded.text, text)
        returning id
    """
    return {
        term: db.execute(upsert, (source, time_s, *term)).fetchone()[0] if term else OTHER_ID
        for term in terms
    }


def roll_up(db: Connection, now_s: float) -> None:
    """Aggregate one-second buckets of samples into minutes, and minutes into hours, for each minute
    and hour that has ended.
    """
    for fine, coarse in pairwise(TIERS):
        length_s = coarse.resolution_s
        due = db.execute(
            "select distinct source, time_s / ?1 * ?1 from buckets indexed by pending_buckets"
            " where pending and resolution_s = ?2 and time_s < ?3",
            (
                length_s,
                fine.resolution_s,
                (now_s - _ROLL_UP_DELAY_S[coarse]) // length_s * length_s,
            ),
        ).fetchall()
        for source, time_s in due:
            _roll_up(db, coarse, (source, fine.resolution_s, length_s, time_s))


def _roll_up(db: Connection, tier: Tier, family: tuple[int, int, int, int]) -> None:
    """Aggregate the finer buckets of samples that are not rolled up yet into one bucket of `tier`,
    and merge its rows to fit the tier's limits.

    `family` is the instance's id, the fine and the coarse resolution, and the coarse bucket's time.
    """
    source, _, resolution_s, time_s = family
    bucket = (source, resolution_s, time_s)
    found = db.execute(
        f"select {ROW}, sum(sessions) from {_FAMILY} cross join load using ({BUCKET})"
        f" group by {ROW}",
        family,
    )
    rows = fold({row[:-1]: row[-1] for row in found}, tier.limits, OTHER_ID)
    db.execute(f"delete from load where {_PARENT}", family)
    db.executemany(_INSERT_LOAD, ((*bucket, *row, sessions) for row, sessions in rows.items()))
    used = {term for row in rows for term in row}
    if tier is HOURS:
        used.update(_roll_up_statistics(db, family))
    db.executemany(
        f"update terms set used_{resolution_s} = ?1 where id = ?2 and used_{resolution_s} < ?1",
        ((time_s, term) for term in used),
    )
    sums = db.execute(
        "select sum(sampled_s), sum(sessions), min(lowest), max(highest), sum(counted_s)"
        f" from buckets where {_CHILDREN} and pending",
        family,
    ).fetchone()
    db.execute(_ADD_BUCKET, (*bucket, tier is not HOURS, *sums))
    db.execute(f"update buckets set pending = false where {_CHILDREN} and pending", family)


def _roll_up_statistics(db: Connection, family: tuple[int, int, int, int]) -> Sequence[int]:
    """Sum an hour's counters for the statements that took the most time, store the sums, and return
    those statements' ids in `terms`.
    """
    rows = db.execute(
        f"select ?1, ?3, ?4, tokenized, {', '.join(f'sum({name})' for name in COUNTER_COLUMNS)}"
        f" from {_FAMILY} cross join statistics using ({BUCKET}) group by tokenized"
        f" order by sum(c{statistics.TIME}) desc limit {HOURS.statistics}",
        family,
    ).fetchall()
    db.execute(f"delete from statistics where {_PARENT}", family)
    db.executemany(_ADD_STATISTICS, rows)
    return [row[3] for row in rows]
