"""Dependencies between list-append transactions, and anomalies that need no cycle. Pure.

Each value is appended once, so the longest list read for a key gives the order of all appends to
it. The dependencies follow from that order (Adya, "Weak Consistency", 1999, section 4.4; Kingsbury
and Alvaro, "Elle", VLDB 2020).
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from enum import IntEnum
from itertools import pairwise
from typing import NamedTuple

from lab.checkers.expectation import describe
from lab.results.history import Operation, Outcome


class Kind(IntEnum):
    """The kind of a dependency."""

    WRITE_WRITE = 0
    """The later transaction appended the next value."""
    WRITE_READ = 1
    """The later transaction read the earlier one's value."""
    READ_WRITE = 2
    """The earlier transaction did not see the later one's value."""


class Dependency(NamedTuple):
    """A dependency between two transactions, which are given as indexes into the history."""

    former: int
    later: int
    kind: Kind
    key: int
    value: int


class Read(NamedTuple):
    """A list read by an acknowledged transaction."""

    reader: int
    key: int
    values: list[int]
    own: int | None
    """The last value that the reading transaction itself had appended to the key."""


class Lists(NamedTuple):
    """The appends and reads of a list-append history, indexed for finding dependencies."""

    operations: Sequence[Operation]
    writers: dict[tuple[int, int], int]
    """The transaction that appended each (key, value)."""
    last: dict[tuple[int, int], int]
    """The last value that was appended, by (transaction, key)."""
    reads: list[Read]
    longest: dict[int, Read]
    """The longest list that was read for each key."""


def gather(operations: Sequence[Operation]) -> Lists:
    """Collect and index the appends and reads of a list-append history."""
    lists = Lists(operations, {}, {}, [], {})
    for place, operation in enumerate(operations):
        for step in operation.steps:
            match step:
                case ("append", key, value):
                    lists.writers[key, value] = place
                    lists.last[place, key] = value
                case ("r", key, values) if operation.outcome is Outcome.OK:
                    read = Read(place, key, values or [], lists.last.get((place, key)))
                    lists.reads.append(read)
                    if key not in lists.longest or len(read.values) > len(
                        lists.longest[key].values
                    ):
                        lists.longest[key] = read
    return lists


def direct_anomalies(lists: Lists) -> Iterator[str]:
    """Describe the anomalies that no isolation level allows, each under its usual name."""
    for read in lists.reads:
        for name, seen in [*_read_anomalies(lists, read), *_value_anomalies(lists, read)]:
            yield f"{name}: {describe(lists.operations[read.reader])} saw in {read.key} {seen}"


def _read_anomalies(lists: Lists, read: Read) -> Iterator[tuple[str, str]]:
    reader, key, values, own = read
    longest = lists.longest[key].values
    if values != longest[: len(values)]:
        yield "incompatible order", f"{values}, where another saw {longest}"
    if own is not None and values[-1:] != [own]:
        yield "internal", f"{values} without the {own} that it had appended last itself"
    writer = lists.writers.get((key, values[-1])) if values else None
    if writer not in {None, reader} and lists.last[writer, key] != values[-1]:
        yield "G1b", f"{values[-1]} without what the same transaction appended after it"


def _value_anomalies(lists: Lists, read: Read) -> Iterator[tuple[str, str]]:
    _, key, values, _ = read
    if read is not lists.longest[key]:
        return  # shorter reads are prefixes of the longest
    if len(set(values)) < len(values):
        yield "duplicate elements", f"{values}"
    for value in values:
        writer = lists.writers.get((key, value))
        if writer is None:
            yield "unknown value", f"{value}, which was never appended"
        elif lists.operations[writer].outcome is Outcome.FAILED:
            yield "G1a", f"{value}, whose transaction had failed"


def dependencies(lists: Lists) -> Iterator[Dependency]:
    """The edges of the dependency graph."""
    for key, longest in lists.longest.items():
        writers = [lists.writers.get((key, value)) for value in longest.values]
        for (former, later), value in zip(pairwise(writers), longest.values[1:], strict=True):
            yield from _dependency(former, later, Kind.WRITE_WRITE, key, value)
    for reader, key, values, _ in lists.reads:
        order, seen = lists.longest[key].values, len(values)
        if order[:seen] != values:
            continue
        before = lists.writers.get((key, values[-1])) if seen else None
        after = lists.writers.get((key, order[seen])) if seen < len(order) else None
        if before == after:
            continue  # it saw half of a transaction, which is reported as G1b
        if seen:
            yield from _dependency(before, reader, Kind.WRITE_READ, key, values[-1])
        if seen < len(order):
            yield from _dependency(reader, after, Kind.READ_WRITE, key, order[seen])


def _dependency(
    former: int | None, later: int | None, kind: Kind, key: int, value: int
) -> Iterator[Dependency]:
    if former is not None and later is not None and former != later:
        yield Dependency(former, later, kind, key, value)
