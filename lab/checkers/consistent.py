"""Isolation checker for list-append transactions: finds cycles in the dependency graph.

Read committed forbids G0 (only write-write edges) and G1c (also write-read). Repeatable read is
snapshot isolation in PostgreSQL, and also forbids cycles without two adjacent read-write edges:
lost update and G-single (one such edge), and G-nonadjacent (several). Serializable forbids all
other cycles too: G2-item.

(Adya, "Weak Consistency", 1999; Fekete and others, "Making Snapshot Isolation Serializable", 2005.)
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from enum import IntEnum
from typing import NamedTuple

from lab.checkers.cycles import components, short_cycle
from lab.checkers.dependencies import Dependency, Kind, dependencies, direct_anomalies, gather
from lab.checkers.expectation import Expectation, Findings, by_workload, describe
from lab.results.history import Operation


class _Level(IntEnum):
    READ_COMMITTED = 0
    REPEATABLE_READ = 1
    SERIALIZABLE = 2


_LEVELS = {
    "read committed": _Level.READ_COMMITTED,
    "repeatable read": _Level.REPEATABLE_READ,
    "serializable": _Level.SERIALIZABLE,
}


class _Search(NamedTuple):
    """A search for cycles made of certain kinds of dependencies."""

    level: _Level
    """The weakest isolation level that forbids such cycles."""
    kinds: frozenset[Kind]
    apart: bool = False
    """Whether to find only cycles in which no two read-write dependencies are adjacent."""


_SEARCHES = (
    _Search(_Level.READ_COMMITTED, frozenset({Kind.WRITE_WRITE})),
    _Search(_Level.READ_COMMITTED, frozenset({Kind.WRITE_WRITE, Kind.WRITE_READ})),
    _Search(_Level.REPEATABLE_READ, frozenset(Kind), apart=True),
    _Search(_Level.SERIALIZABLE, frozenset(Kind)),
)
"""The searches for each kind of anomaly, the most severe first."""
_SHOWN = 8
"""The most edges reported for a cycle, which may be as long as the history."""


class Consistent(Expectation):
    """`consistent`: the history has no anomaly that the workload's isolation level forbids."""

    NAME = "consistent"
    WORKLOADS = frozenset({"append"})

    def _find(self, operations: Sequence[Operation], _bound: float) -> Findings:
        reads, edges, violations = 0, 0, list[str]()
        for own in by_workload(operations).values():
            lists = gather(own)
            if not lists.reads:
                continue  # probably another kind of workload
            reads += len(lists.reads)
            violations += direct_anomalies(lists)
            found = list(dependencies(lists))
            edges += len(found)
            violations += _anomalies(own, found, _level(own))
        names = sorted({description.partition(":")[0] for description in violations})
        summary = f"{reads} reads of lists show {', '.join(names) or 'no anomaly'}."
        gaps = () if edges else ["No transaction depended on another."]
        return Findings(judged=reads, summary=summary, violations=violations, gaps=gaps)


def _level(operations: Sequence[Operation]) -> _Level:
    """Return the weakest isolation level that any transaction of the history used."""
    used = (step[1] for each in operations for step in each.steps if step[0] == "isolation")
    return min((_LEVELS[name] for name in used), default=_Level.READ_COMMITTED)


def _anomalies(
    operations: Sequence[Operation], found: Sequence[Dependency], level: _Level
) -> Iterator[str]:
    """Describe the anomalies that `level` forbids: one dependency cycle for each strongly connected
    component.
    """
    searches = [search for search in _SEARCHES if search.level <= level]
    if not any(components(_graph(len(operations), found, searches[-1]))):
        return  # the usual case; the last search finds whatever the others find
    known: set[int] = set()
    for search in searches:
        for cycle in _cycles(len(operations), found, search, known):
            description = [*_describe_cycle(operations, cycle[:_SHOWN]), "and so on"][: len(cycle)]
            yield f"{_name(cycle, search)}: {'; '.join(description)}"


def _graph(transactions: int, found: Sequence[Dependency], search: _Search) -> list[list[int]]:
    graph: list[list[int]] = [[] for _ in range(2 * transactions)]
    for former, later, _ in _edges(found, search):
        graph[former].append(later)
    return graph


def _cycles(
    transactions: int, found: Sequence[Dependency], search: _Search, known: set[int]
) -> list[list[Dependency]]:
    """Return a dependency cycle for each strongly connected component that is disjoint from
    `known`.

    `known` has the transactions of more severe cycles. Each component's transactions are added to
    it.
    """
    graph = _graph(transactions, found, search)
    cycles = []
    for component in components(graph):
        members = {node // 2 for node in component}
        if known.isdisjoint(members):
            nodes = short_cycle(graph, component)
            cycles.append(list(zip(nodes, [*nodes[1:], nodes[0]], strict=True)))
        known |= members
    wanted = {edge for cycle in cycles for edge in cycle}
    reasons: dict[tuple[int, int], Dependency] = {}
    for former, later, reason in _edges(found, search) if cycles else ():
        edge = former, later
        if edge in wanted and reason.kind <= reasons.get(edge, reason).kind:
            reasons[edge] = reason
    return [[reasons[edge] for edge in cycle] for cycle in cycles]


def _edges(found: Sequence[Dependency], search: _Search) -> Iterator[tuple[int, int, Dependency]]:
    """Yield the edges of the dependency graph for a cycle search. Transaction n is node 2n.

    With `search.apart`, read-write edges lead to node 2n + 1, where no such edge starts, so that no
    two are adjacent.
    """
    for each in found:
        if each.kind in search.kinds:
            apart = search.apart and each.kind is Kind.READ_WRITE
            yield 2 * each.former, 2 * each.later + apart, each
            if search.apart and not apart:
                yield 2 * each.former + 1, 2 * each.later, each


def _name(cycle: Sequence[Dependency], search: _Search) -> str:
    kinds = [each.kind for each in cycle]
    match kinds.count(Kind.READ_WRITE):
        case 0:
            return "G1c" if Kind.WRITE_READ in kinds else "G0"
        case 1:
            on_one_key = len({each.key for each in cycle}) == 1 and Kind.WRITE_READ not in kinds
            return "lost update" if on_one_key else "G-single"
    return "G-nonadjacent" if search.apart else "G2-item"


def _describe_cycle(operations: Sequence[Operation], cycle: Sequence[Dependency]) -> Iterator[str]:
    for each in cycle:
        former, later = describe(operations[each.former]), describe(operations[each.later])
        match each.kind:
            case Kind.WRITE_WRITE:
                yield f"{later} appended {each.value} to {each.key} after {former} had"
            case Kind.WRITE_READ:
                yield f"{later} saw the {each.value} in {each.key} of {former}"
            case Kind.READ_WRITE:
                yield f"{former} did not see the {each.value} in {each.key} of {later}"
