"""Bounds the number of rows in a bucket of samples. Pure.

Folding merges small rows by dropping their details. It never changes the total, or the total of a
wait event.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass
from typing import Final

COLUMNS: Final = (
    "wait",
    "statement",
    "tokenized",
    "host",
    "application",
    "user",
    "database",
    "session_type",
)
"""The names of the dimension values that make up a row of samples, in order."""

_STATEMENT: Final = COLUMNS.index("statement")
_TOKENIZED: Final = COLUMNS.index("tokenized")
_EXAMPLES: Final = 3


@dataclass(frozen=True, slots=True, kw_only=True)
class Limits:
    """The most rows and distinct statements that one bucket of samples may hold."""

    rows: int
    """The most rows. Only a bucket with more than half as many wait events exceeds it."""
    tokenized: int
    statements: int
    """The most statements that keep their literals. Any other is replaced by its tokenized form."""
    least_samples: int = 1
    """How often a statement must be sampled in a bucket to keep its literals instead of being
    tokenized. The three most frequent statements are exempt.
    """


def fold[V](
    rows: Mapping[tuple[V, ...], int], limits: Limits, other: V
) -> Mapping[tuple[V, ...], int]:
    """Merge rows of session counts until they fit the limits. `other` replaces a dropped value."""
    if len(rows) <= min(limits.statements, limits.tokenized) and limits.least_samples == 1:
        return rows
    rows = _merged(rows.items(), _keep_tokenized(rows, limits.tokenized, other))
    rows = _merged(rows.items(), _keep_statements(rows, limits))
    if len(rows) <= limits.rows:
        return rows
    largest = Counter(rows).most_common()
    kept, rest = dict(largest[: limits.rows // 2]), dict(largest[limits.rows // 2 :])
    steps: list[Callable[[tuple[V, ...]], tuple[V, ...]]] = [
        lambda row: (row[0], row[_TOKENIZED], *row[_TOKENIZED:]),
        lambda row: (*row[:3], other, other, *row[5:]),  # host and application
        lambda row: (*row[:3], *[other] * 5),
        *(_keep_tokenized(rows, most, other) for most in (25, 10, 5, 2, 0)),
    ]
    for step in steps:
        rest = _merged(rest.items(), step)
        if len(kept) + len(rest) <= limits.rows:
            break
    return Counter(kept) + Counter(rest)


def _merged[V](
    rows: Iterable[tuple[tuple[V, ...], int]], change: Callable[[tuple[V, ...]], tuple[V, ...]]
) -> dict[tuple[V, ...], int]:
    merged: dict[tuple[V, ...], int] = {}
    for row, count in rows:
        changed = change(row)
        merged[changed] = merged.get(changed, 0) + count
    return merged


def _keep_tokenized[V](
    rows: Mapping[tuple[V, ...], int], most: int, other: V
) -> Callable[[tuple[V, ...]], tuple[V, ...]]:
    totals: Counter[V] = Counter()
    for row, count in rows.items():
        totals[row[_TOKENIZED]] += count
    kept = {value for value, _ in totals.most_common(most)}
    return lambda row: row if row[_TOKENIZED] in kept else (row[0], other, other, *row[3:])


def _keep_statements[V](
    rows: Mapping[tuple[V, ...], int], limits: Limits
) -> Callable[[tuple[V, ...]], tuple[V, ...]]:
    totals: Counter[V] = Counter()
    for row, count in rows.items():
        if row[_STATEMENT] != row[_TOKENIZED]:
            totals[row[_STATEMENT]] += count
    kept = {
        value
        for rank, (value, count) in enumerate(totals.most_common(limits.statements))
        if count >= limits.least_samples or rank < _EXAMPLES
    }
    return lambda row: (
        row if row[_STATEMENT] in kept else (row[0], row[_TOKENIZED], *row[_TOKENIZED:])
    )
