"""The tables of the samples' file, and its three resolutions.

A bucket is a second, a minute or an hour of one source. It is `pending` until it has been added to
the bucket of the next resolution. So the buckets of one resolution, and the pending ones of the
finer resolutions, hold each sample exactly once.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Final

from aws_api.insights import statistics
from aws_api.insights.folding import COLUMNS, Limits

VERSION: Final = 1
ENCRYPTED_VERSION: Final = 2
"""The format in which `terms.text` is encrypted."""
DAY_S: Final = 86400
OTHER_ID: Final = 0
"""The id in `terms` of the placeholder for dimension values that were dropped to save space."""
OTHER: Final = "(other)"


@dataclass(frozen=True, slots=True, kw_only=True)
class Tier:
    """The retention and limits of the buckets of one resolution: seconds, minutes or hours."""

    resolution_s: int
    kept_s: int
    """How long buckets are kept at most. A source's retention and the file's bound can shorten
    it.
    """
    reserved_s: int
    """How many seconds of recent samples of this resolution are kept when the file is full,
    provided that deleting one-hour buckets can make room instead.
    """
    limits: Limits
    statistics: int
    """The most statements whose counters one bucket keeps."""


SECONDS: Final = Tier(
    resolution_s=1,
    kept_s=3 * 3600,
    reserved_s=180,
    limits=Limits(rows=100, tokenized=50, statements=50),
    statistics=0,
)
MINUTES: Final = Tier(
    resolution_s=60,
    kept_s=7 * DAY_S,
    reserved_s=2 * 3600,
    limits=Limits(rows=100, tokenized=50, statements=25, least_samples=2),
    statistics=50,
)
HOURS: Final = Tier(
    resolution_s=3600,
    kept_s=731 * DAY_S,
    reserved_s=0,
    limits=Limits(rows=500, tokenized=100, statements=25, least_samples=2),
    statistics=100,
)
TIERS: Final = (SECONDS, MINUTES, HOURS)

ROW: Final = ", ".join(COLUMNS)
COUNTER_COLUMNS: Final = tuple(f"c{position}" for position in range(statistics.WIDTH))
BUCKET: Final = "source, resolution_s, time_s"

SCHEMA: Final = f"""
create table sources (
    id integer primary key,
    resource_id text not null unique,
    engine text not null,
    retention_days integer not null,
    -- By resolution: buckets before this time have been deleted.
    since_1 integer not null default 0,
    since_60 integer not null default 0,
    since_3600 integer not null default 0
);
create table terms (  -- the values of dimensions
    id integer primary key,
    source integer not null,
    kind text not null,
    name text not null,
    -- By resolution: the time of the last bucket that refers to it.
    used_1 integer not null default -1,
    used_60 integer not null default -1,
    used_3600 integer not null default -1,
    parent text not null,  -- a wait event's type; a statement's tokenized id
    db_id text not null,
    text text,
    unique (source, kind, name)
);
insert into terms (id, source, kind, name, parent, db_id, text)
    values ({OTHER_ID}, 0, '', '{OTHER}', '{OTHER}', '{OTHER}', '{OTHER}');
create table buckets (
    {BUCKET},
    pending integer not null,
    sampled_s integer not null,
    sessions integer not null,  -- summed over its samples
    lowest integer,
    highest integer,
    counted_s real not null,  -- the time that its statistics cover
    primary key ({BUCKET})
) without rowid;
create index pending_buckets on buckets ({BUCKET}) where pending;
create table load ({BUCKET}, {ROW}, sessions, primary key ({BUCKET}, {ROW})) without rowid;
create table statistics (
    {BUCKET}, tokenized, {", ".join(f"{name} numeric" for name in COUNTER_COLUMNS)},
    primary key ({BUCKET}, tokenized)
) without rowid
"""  # noqa: S608
