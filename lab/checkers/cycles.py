"""Cycles in large graphs: where they are, and a short one of each. Pure.

A graph has for each node those that follow it, never itself.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence

Graph = Sequence[Sequence[int]]

_MAX_VISITS = 1_000_000
"""Of nodes, in search of a shorter cycle: to find the shortest takes long in a large component."""


def components(graph: Graph) -> Iterator[list[int]]:
    """Sets of nodes of which each leads to all others: every cycle lies within one.

    Tarjan's algorithm, with a stack of its own, in linear time.
    """
    found = [0] * len(graph)
    """As which each was found; 0: not yet."""
    back = [0] * len(graph)
    """The earliest to which it is known to lead."""
    closed = len(graph) + 1
    number = 0
    pending: list[int] = []
    for root in range(len(graph)):
        path = [] if found[root] else [(root, iter(graph[root]))]
        while path:
            node, following = path[-1]
            if not found[node]:
                number += 1
                found[node] = back[node] = number
                pending.append(node)
            for after in following:
                if not found[after]:
                    path.append((after, iter(graph[after])))
                    break
                back[node] = min(back[node], found[after])
            else:
                path.pop()
                if path:
                    before = path[-1][0]
                    back[before] = min(back[before], back[node])
                if back[node] == found[node]:
                    component = _cut(pending, node)
                    for each in component:
                        found[each] = closed
                    if len(component) > 1:
                        yield component


def _cut(pending: list[int], node: int) -> list[int]:
    """Take off what was found since `node`, and it."""
    component = [pending.pop()]
    while component[-1] != node:
        component.append(pending.pop())
    return component


def short_cycle(graph: Graph, component: Collection[int]) -> list[int]:
    """The shortest cycle in a component; in a very large one, a short one."""
    inside = set(component)
    shortest: list[int] = []
    visits = 0
    for start in component:
        most = len(shortest) - 1 if shortest else len(component)
        if most < 2 or visits > _MAX_VISITS:
            break
        cycle, visited = _cycle(graph, inside, start, most)
        shortest = cycle or shortest
        visits += visited
    return shortest


def _cycle(graph: Graph, inside: Collection[int], start: int, most: int) -> tuple[list[int], int]:
    """The shortest cycle from `start` of at most so many nodes, if any; how many were visited."""
    before = {start: start}
    reached = [start]
    for _ in range(most):
        further = []
        for node in reached:
            for after in graph[node]:
                if after == start:
                    return _way(before, node), len(before)
                if after in inside and after not in before:
                    before[after] = node
                    further.append(after)
        reached = further
    return [], len(before)


def _way(before: dict[int, int], end: int) -> list[int]:
    way = [end]
    while before[way[-1]] != way[-1]:
        way.append(before[way[-1]])
    return way[::-1]
