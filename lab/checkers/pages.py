"""The checker of the versions workload: stale pages, and pages from the future."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from itertools import pairwise
from operator import attrgetter
from typing import NamedTuple

from lab.checkers.expectation import Expectation, Findings, acknowledged, by_workload, describe
from lab.results.history import Operation

_INTERNAL_ERROR = "XX"
"""The SQLSTATE class of corrupted data and indexes."""
_CANCELED_READ = "Operation canceled"
"""The text of a harmless error in the class XX: a session was ended while it held a buffer lock and
waited for a page.
"""


class _Versions(NamedTuple):
    """The sum of a version column over a range of row groups, as it was written or read."""

    at: float
    """The time or LSN that orders reads and writes: just after a write, or just before a read."""
    operation: Operation
    column: str
    groups: range
    total: int


class PagesAreCurrent(Expectation):
    """`pages-are-current`: a read shows every commit that its instance had replayed, and no other.

    On a writer, it shows every commit that was acknowledged before it began.
    """

    NAME = "pages-are-current"
    WORKLOADS = frozenset({"versions"})

    def _find(self, operations: Sequence[Operation], _bound: float) -> Findings:
        violations: list[str] = []
        counts = Counter[str]()
        for own in by_workload(operations).values():
            done = acknowledged(own)
            if its := Counter(kind for each in done for kind in _kinds(each)):
                counts += its
                violations += [f"{_who(each)} {what}" for each in done for what in _wrong(each)]
                violations += _stale_reads(done)
                violations += [
                    f"{_who(each)} failed: {each.error}"
                    for each in own
                    if each.sqlstate.startswith(_INTERNAL_ERROR)
                    and _CANCELED_READ not in each.error
                ]
        summary = (
            f"{len(violations)} wrong results in {counts['reader']} reads on readers, "
            f"{counts['writer']} on writers and {counts['write']} writes, across "
            f"{counts['truncation']} truncations."
        )
        judged = min(counts["reader"] + counts["writer"], counts["write"])
        return Findings(judged=judged, summary=summary, violations=violations)


def _who(operation: Operation) -> str:
    return f"on {operation.instance}, {describe(operation)}"


def _kinds(operation: Operation) -> Iterator[str]:
    for step in operation.steps:
        match step:
            case ("sum", *_, replayed, _):
                yield "writer" if replayed is None else "reader"
            case ("raise", *_):
                yield "write"
            case ("vacuum", size_bytes) if size_bytes:
                yield "truncation"


def _wrong(operation: Operation) -> Iterator[str]:
    """Yield a message for each anomaly that a single operation shows."""
    for step in operation.steps:
        match step:
            case ("sum", plan, _, first, groups, whole, _, _, future):
                if whole != groups:
                    yield f"found {whole} of {groups} groups from {first} whole, by {plan} scan"
                if future is not None:
                    yield f"read a page from the future, with xmax {future}, by {plan} scan"
            case ("raise", group, _, None, _):
                yield f"found the rows of group {group} missing, doubled or of different versions"
            case ("tail", total) if total != 0:
                yield f"found a sum of {total} instead of 0 in the table that is truncated"


def _stale_reads(operations: Sequence[Operation]) -> Iterator[str]:
    """Yield a message for each stale read.

    Reads on readers are ordered by LSN, on writers by time.
    """
    by_lsn, by_time, on_readers, on_writers = (list[_Versions]() for _ in range(4))
    for each in operations:
        for step in each.steps:
            match step:
                case ("raise", group, columns, int(version), lsn):
                    one = range(group, group + 1)
                    by_lsn += [_Versions(lsn, each, name, one, version) for name in columns]
                    by_time += [
                        _Versions(each.ended_s, each, name, one, version) for name in columns
                    ]
                    on_writers.append(_Versions(each.asked_s, each, "version", one, version - 1))
                case ("sum", _, column, first, groups, _, total, replayed, _):
                    at, reads = (
                        (each.asked_s, on_writers) if replayed is None else (replayed, on_readers)
                    )
                    reads.append(_Versions(at, each, column, range(first, first + groups), total))
    yield from _behind(on_readers, by_lsn)
    yield from _behind(on_writers, by_time)


def _behind(reads: Iterable[_Versions], writes: Iterable[_Versions]) -> Iterator[str]:
    """Yield a message for each read whose sum of row versions is below what earlier
    writes stored.
    """
    pending = sorted(writes, key=attrgetter("at"), reverse=True)
    least = defaultdict[str, dict[int, int]](dict)
    for read in sorted(reads, key=attrgetter("at")):
        while pending and pending[-1].at <= read.at:
            write = pending.pop()
            versions, group = least[write.column], write.groups.start
            versions[group] = max(versions.get(group, 0), write.total)
        expected = sum(least[read.column].get(group, 0) for group in read.groups)
        if read.total < expected:
            yield (
                f"{_who(read.operation)} read a stale page: {len(read.groups)} groups from "
                f"{read.groups.start} had a sum of {read.total}, not at least {expected}"
            )


class RedoIsSkipped(Expectation):
    """`redo-is-skipped`: readers skipped at least the given number of WAL records.

    If not, the verdict is void, because the history would not show that skipping is safe. What a
    reader skipped before its first read does not count, unless it was promoted by then.
    """

    NAME = "redo-is-skipped"
    WORKLOADS = frozenset({"versions"})
    BOUND = "records"
    DEFAULT_BOUND = 100

    def _find(self, operations: Sequence[Operation], bound: float) -> Findings:
        first: dict[tuple[str, str], int] = {}
        since = Counter[tuple[str, str]]()
        for each in acknowledged(operations):
            match each.steps:
                case (("sum", *_, replayed, _), *_, ("skipped", started, records)):
                    server = each.instance, started
                    before = first.setdefault(server, 0 if replayed is None else records)
                    since[server] = max(since[server], records - before)
        summary = f"{since.total()} WAL records were skipped of the {bound:g} that are needed."
        return Findings(judged=since.total(), minimum=bound, summary=summary)


class IndexesAreRead(Expectation):
    """`indexes-are-read`: readers used each index of the workload option `all-indexes` often
    enough.

    If not, the verdict is void.
    """

    NAME = "indexes-are-read"
    WORKLOADS = frozenset({"versions"})
    BOUND = "reads"
    DEFAULT_BOUND = 3

    def _find(self, operations: Sequence[Operation], bound: float) -> Findings:
        reads = Counter[str]()
        for each in acknowledged(operations):
            for steps in pairwise(each.steps):
                match steps:
                    case (("sum", *_, replayed, _), ("searched", plan, scanned)):
                        reads[plan] += scanned and replayed is not None
        counts = ", ".join(f"{plan} {count}" for plan, count in sorted(reads.items()))
        summary = f"Reads on readers: {counts or 'none; set the option `all-indexes`'}."
        return Findings(judged=min(reads.values(), default=0), minimum=bound, summary=summary)
