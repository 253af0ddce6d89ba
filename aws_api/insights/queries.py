"""Queries of the stored Performance Insights samples.

Results are sums of sessions over samples, which callers divide by the sampled time.
"""

# ruff: noqa: S608 - the SQL is built from constants and integers

from __future__ import annotations

import json
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from sqlite3 import Connection
from typing import Final, NamedTuple

from aws_api.insights.dimensions import GROUP_OF, Group, listed
from aws_api.insights.samples import STATEMENT
from aws_api.insights.schema import BUCKET, COUNTER_COLUMNS, MINUTES, OTHER_ID, TIERS, Tier

_MOST_BUCKETS: Final = 900
"""The number of time buckets above which a query for a total reads coarser buckets where they fit
into its time range.
"""
_MEMBER: Final = "in (select value from json_each(?))"


@dataclass(frozen=True, slots=True, kw_only=True)
class StoredSource:
    """A DB instance with stored samples: a row of the table `sources`."""

    id: int
    engine: str
    since_s: Mapping[Tier, int]
    """The Unix time since which no samples have been deleted, for each resolution (tier)."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Scope:
    """The instance, time range and filters of a query. Its times are multiples of the period."""

    source: int
    start_s: int
    end_s: int
    period_s: int
    filters: Mapping[str, str] = field(default_factory=dict)
    """The values that a sample must all have, by the dimension's full name."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Grouping:
    """A request's GroupBy: which dimensions of a group make a key, and how many keys are wanted."""

    group: Group
    dimensions: Sequence[str]
    limit: int


class Key(NamedTuple):
    """A dimension key of Performance Insights: one combination of the GroupBy dimensions' values,
    with the ids of its rows in `terms` and its session count.
    """

    dimensions: dict[str, str]
    terms: list[int]
    sessions: int


class Period(NamedTuple):
    """The sampled time and session counts of one period, regardless of filters."""

    sampled_s: int
    sessions: int
    lowest: int
    highest: int
    counted_s: float


def prepare(db: Connection) -> None:
    """Register the SQL function `listed`, which the dimensions' expressions use."""
    db.create_function("listed", 1, listed, deterministic=True)


def tier_of(period_s: int) -> Tier:
    """The coarsest stored resolution (seconds, minutes or hours) that divides `period_s`."""
    return [tier for tier in TIERS if period_s % tier.resolution_s == 0][-1]


def find_source(db: Connection, resource_id: str) -> StoredSource | None:
    """Look up a DB instance in the Performance Insights store; None if it has no samples."""
    row = db.execute(
        "select id, engine, since_1, since_60, since_3600 from sources where resource_id = ?",
        (resource_id,),
    ).fetchone()
    if row is None:
        return None
    return StoredSource(id=row[0], engine=row[1], since_s=dict(zip(TIERS, row[2:], strict=True)))


def statement_text(db: Connection, source: int, identifier: str) -> str | None:
    """The full stored text of a statement or a tokenized statement; None if it is unknown."""
    row = db.execute(
        "select decrypted(text) from terms where (source, kind, name) = (?, ?, ?)",
        (source, STATEMENT, identifier),
    ).fetchone()
    return row[0] if row else None


def periods(db: Connection, scope: Scope) -> dict[int, Period]:
    """The sampled time and the session counts of each period in a query's time range, by the
    period's start, in order.
    """
    rows = db.execute(
        f"select {_period(scope)}, sum(sampled_s), sum(sessions), min(lowest), max(highest),"
        f" sum(counted_s) from {_buckets(scope)} cross join buckets using ({BUCKET})"
        " group by 1 order by 1"
    )
    return {row[0]: Period(*row[1:]) for row in rows}


def covered_s(db: Connection, scope: Scope) -> tuple[int, float]:
    """How many seconds of a query's time range have session samples, and how many have statement
    statistics.
    """
    sampled_s, counted_s = db.execute(
        "select total(sampled_s), total(counted_s)"
        f" from {_buckets(scope, whole=True)} cross join buckets using ({BUCKET})"
    ).fetchone()
    return int(sampled_s), counted_s


def top_keys(db: Connection, scope: Scope, grouping: Grouping) -> list[Key]:
    """The grouping's keys (combinations of dimension values) with the most load, largest first."""
    rows, arguments = _load(db, scope, whole=True)
    column = grouping.group.column
    sums = f"select {column} as id, sum(sessions) as weight from {rows} group by 1"
    return _top(db, grouping, sums, arguments)


def top_by_counter(db: Connection, scope: Scope, grouping: Grouping, position: int) -> list[Key]:
    """The tokenized statements with the largest sums of the statement counter at `position`."""
    rows, arguments = _statistics(db, scope, whole=True)
    sums = f"select tokenized as id, sum(c{position}) as weight from {rows} group by 1"
    return _top(db, grouping, sums, arguments)


def _top(db: Connection, grouping: Grouping, sums: str, arguments: Sequence[str]) -> list[Key]:
    expressions = [grouping.group.dimensions[name] for name in grouping.dimensions]
    # The name determines the rest, and spares reading the texts of all statements.
    identity = "name" if "name" in expressions else ", ".join(expressions)
    found = db.execute(
        f"select json_group_array(id), sum(weight) from ({sums}) cross join terms using (id)"
        f" group by {identity} order by 2 desc, min(id) limit {grouping.limit}",
        arguments,
    ).fetchall()
    keys = []
    for members, sessions in found:
        terms = json.loads(members)
        values = db.execute(f"select {', '.join(expressions)} from terms where id = ?", terms[:1])
        dimensions = dict(zip(grouping.dimensions, values.fetchone(), strict=True))
        keys.append(Key(dimensions, terms, sessions))
    return keys


def partitions(
    db: Connection, scope: Scope, first: tuple[Group, list[Key]], second: tuple[Group, list[Key]]
) -> Counter[tuple[int, int]]:
    """Break the database load down by two dimension groups: the number of sampled sessions for each
    pair of a key of `first` and a key of `second`, by the keys' positions.
    """
    rows, arguments = _load(db, scope, whole=True)
    (outer, outer_keys), (inner, inner_keys) = first, second
    across, down = _positions(outer_keys), _positions(inner_keys)
    found = db.execute(
        f"select {outer.column}, {inner.column}, sum(sessions) from {rows}"
        f" and +{outer.column} {_MEMBER} and +{inner.column} {_MEMBER} group by 1, 2",
        (*arguments, json.dumps(list(across)), json.dumps(list(down))),
    )
    sums: Counter[tuple[int, int]] = Counter()
    for outer_term, inner_term, sessions in found:
        sums[across[outer_term], down[inner_term]] += sessions
    return sums


def total_series(db: Connection, scope: Scope) -> Counter[int]:
    """The number of sessions that match the scope's filters, by the start of the period."""
    rows, arguments = _load(db, scope)
    query = f"select {_period(scope)}, sum(sessions) from {rows} group by 1"
    return Counter(dict(db.execute(query, arguments)))


def key_series(db: Connection, scope: Scope, group: Group, keys: list[Key]) -> list[Counter[int]]:
    """Return a time series for each dimension key: its sampled sessions, by the period's start."""
    rows, arguments = _load(db, scope)
    positions = _positions(keys)
    series: list[Counter[int]] = [Counter() for _ in keys]
    for time_s, term, sessions in db.execute(
        f"select {_period(scope)}, {group.column}, sum(sessions) from {rows}"
        f" and +{group.column} {_MEMBER} group by 1, 2",
        (*arguments, json.dumps(list(positions))),
    ):
        series[positions[term]][time_s] += sessions
    return series


def counters(
    db: Connection, scope: Scope, key: Key, *, whole: bool
) -> dict[int, tuple[float, ...]]:
    """A tokenized statement's counters, by the start of the period.

    With `whole`, they are summed over the whole scope, under the key 0.
    """
    sums = ", ".join(f"sum({name})" for name in COUNTER_COLUMNS)
    rows = db.execute(
        f"select {'0 + 0' if whole else _period(scope)}, {sums}"
        f" from {_buckets(scope, whole=whole)} cross join statistics using ({BUCKET})"
        f" where tokenized {_MEMBER} group by 1",
        (json.dumps(key.terms),),
    )
    return {row[0]: row[1:] for row in rows}


def in_minutes(scope: Scope) -> Scope:
    """Widen a query's time range and period to whole minutes, the resolution of statement
    statistics.
    """
    if scope.period_s >= MINUTES.resolution_s:
        return scope
    start_s, end_s = scope.start_s // 60 * 60, -(-scope.end_s // 60) * 60
    return Scope(source=scope.source, start_s=start_s, end_s=end_s, period_s=60)


def _positions(keys: list[Key]) -> dict[int, int]:
    return {term: position for position, key in enumerate(keys) for term in key.terms}


def _period(scope: Scope) -> str:
    return f"time_s / {scope.period_s} * {scope.period_s}"


def _load(db: Connection, scope: Scope, *, whole: bool = False) -> tuple[str, list[str]]:
    """Return the SQL after FROM that selects the rows of `load` in a query's scope, and its
    arguments.
    """
    condition, arguments = _filters(db, scope)
    rows = f"{_buckets(scope, whole=whole)} cross join load using ({BUCKET})"
    return f"{rows} where {condition}", arguments


def _statistics(db: Connection, scope: Scope, *, whole: bool) -> tuple[str, list[str]]:
    condition, arguments = _filters(db, scope)
    rows = f"{_buckets(scope, whole=whole)} cross join statistics using ({BUCKET})"
    return f"{rows} where {condition}", arguments


def _filters(db: Connection, scope: Scope) -> tuple[str, list[str]]:
    conditions, arguments = ["true"], []
    for dimension, value in scope.filters.items():
        group = GROUP_OF[dimension]
        matches = f"{group.dimensions[dimension]} = ?1"
        (terms,) = db.execute(
            f"select json_group_array(id) from (select id from terms where id = {OTHER_ID} and"
            f" {matches} union all select id from terms where (source, kind) = (?2, ?3) and"
            f" {matches})",
            (value, scope.source, group.kind),
        ).fetchone()
        # The plus sign keeps SQLite from looking up each of many terms in each bucket.
        conditions.append(f"+{group.column} {_MEMBER}")
        arguments.append(terms)
    return " and ".join(conditions), arguments


def _buckets(scope: Scope, *, whole: bool = False) -> str:
    """An SQL subquery for the keys of the time buckets that hold a query's samples, each sample
    once.

    With `whole`, buckets may be longer than the query's period, as only the total is wanted.
    """
    span = (tier_of(scope.period_s), scope.start_s, scope.end_s)
    selects = [
        f"select {BUCKET} from buckets {'' if each is own else 'indexed by pending_buckets'}"
        f" where source = {scope.source} and resolution_s = {each.resolution_s}"
        f" and time_s >= {start_s} and time_s < {end_s} {'' if each is own else 'and pending'}"
        for own, start_s, end_s in (_coarsened(*span) if whole else [span])
        for each in TIERS[: TIERS.index(own) + 1]
    ]
    return f"({' union all '.join(selects)})"


def _coarsened(tier: Tier, start_s: int, end_s: int) -> Iterator[tuple[Tier, int, int]]:
    if tier is TIERS[-1] or end_s - start_s <= _MOST_BUCKETS * tier.resolution_s:
        yield tier, start_s, end_s
        return
    coarse = TIERS[TIERS.index(tier) + 1]
    length_s = coarse.resolution_s
    first_s, last_s = -(-start_s // length_s) * length_s, end_s // length_s * length_s
    yield tier, start_s, first_s
    yield from _coarsened(coarse, first_s, last_s)
    yield tier, last_s, end_s
