"""Goal: list-append anomalies are reported at exactly the isolation levels that forbid them.

Method: the smallest history of each anomaly at each level, and random histories from a model of
each level, which must pass at that level and sometimes fail at the next.
"""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as some

from lab.checkers import EXPECTATIONS
from lab.checkers.cycles import components, short_cycle
from lab.results.history import Operation, from_lines, to_lines
from lab.results.result import VerdictStatus
from tests.support.lab.histories import FAILED, LEVELS, UNKNOWN, names, operation, simulated

judge = EXPECTATIONS["consistent"].judge
Steps = list[tuple[Any, ...]]

# Each is a list of transactions, and the weakest level that forbids what they show.
PLANTED: dict[str, tuple[str, list[Steps]]] = {
    "G0": (
        "read committed",
        [
            [("append", 1, 10), ("append", 2, 20)],
            [("append", 1, 11), ("append", 2, 21)],
            [("r", 1, [10, 11]), ("r", 2, [21, 20])],
        ],
    ),
    "G1b": (
        "read committed",
        [[("append", 1, 10), ("append", 1, 11)], [("r", 1, [10])], [("r", 1, [10, 11])]],
    ),
    "G1c": (
        "read committed",
        [[("append", 1, 10), ("r", 2, [20])], [("append", 2, 20), ("r", 1, [10])]],
    ),
    "incompatible order": (
        "read committed",
        [[("append", 1, 10)], [("append", 1, 11)], [("r", 1, [10, 11])], [("r", 1, [11])]],
    ),
    "internal": (
        "read committed",
        [[("append", 1, 10), ("r", 1, None)], [("r", 1, [10])]],
    ),
    "duplicate elements": ("read committed", [[("append", 1, 10)], [("r", 1, [10, 10])]]),
    "unknown value": ("read committed", [[("append", 1, 10)], [("r", 1, [10, 11])]]),
    "G-single": (
        "repeatable read",
        [
            [("append", 1, 10), ("append", 2, 20)],
            [("r", 1, None), ("r", 2, [20])],
            [("r", 1, [10])],
        ],
    ),
    "lost update": (
        "repeatable read",
        [
            [("r", 1, None), ("append", 1, 10)],
            [("r", 1, None), ("append", 1, 11)],
            [("append", 1, 12)],
            [("r", 1, [10, 12, 11])],
        ],
    ),
    "G-nonadjacent": (
        "repeatable read",
        [
            [("append", 1, 10)],
            [("append", 2, 20)],
            [("r", 1, [10]), ("r", 2, None)],
            [("r", 1, None), ("r", 2, [20])],
        ],
    ),
    "G2-item": (
        "serializable",
        [
            [("r", 1, None), ("append", 2, 20)],
            [("r", 2, None), ("append", 1, 10)],
            [("r", 1, [10]), ("r", 2, [20])],
        ],
    ),
}


def history(level: str, transactions: list[Steps]) -> list[Operation]:
    return [
        operation(("isolation", level), *steps, client=client)
        for client, steps in enumerate(transactions)
    ]


@pytest.mark.parametrize("level", LEVELS)
@pytest.mark.parametrize("anomaly", PLANTED)
def test_an_anomaly_is_found_where_it_is_forbidden(anomaly: str, level: str) -> None:
    weakest, transactions = PLANTED[anomaly]
    verdict = judge(history(level, transactions))
    forbidden = LEVELS.index(level) >= LEVELS.index(weakest)
    assert names(verdict.evidence) == ({anomaly} if forbidden else set())
    assert verdict.holds is (VerdictStatus.FAILED if forbidden else VerdictStatus.VOID)


def test_a_value_of_a_failed_transaction_is_seen() -> None:
    append, read = ("append", 1, 10), ("r", 1, [10])
    aborted = [operation(append, outcome=FAILED), operation(read)]
    assert names(judge(aborted).evidence) == {"G1a"}
    assert not judge([operation(append, outcome=UNKNOWN), operation(read)]).evidence


def test_each_anomaly_in_a_large_history() -> None:
    clean = simulated(1, "serializable", clients=1)
    for anomaly, (_, transactions) in PLANTED.items():
        moved = [
            [(word, key + 1000, values) for word, key, values in steps] for steps in transactions
        ]
        assert names(judge([*clean, *history("serializable", moved)]).evidence) == {anomaly}


@pytest.mark.parametrize("seed", range(5))
def test_a_correct_database_passes(seed: int) -> None:
    assert judge(simulated(seed, "serializable", clients=1)).holds is VerdictStatus.PASSED
    for level in LEVELS[:2]:
        kept = simulated(seed, level)
        assert judge(kept).evidence == ()
        assert judge(list(from_lines(to_lines(kept)))) == judge(kept)


def test_a_weaker_level_is_detected() -> None:
    """By its level's own anomalies."""
    seen = {level: set[str]() for level in LEVELS[:2]}
    for seed in range(20):
        for level in seen:
            next_level = LEVELS[LEVELS.index(level) + 1]
            claimed = [
                operation(("isolation", next_level), *each.steps[1:], outcome=each.outcome)
                for each in simulated(seed, level)
            ]
            seen[level] |= names(judge(claimed).evidence)
    assert {"G-single", "lost update"} <= seen["read committed"]
    assert seen["repeatable read"] == {"G2-item"}


@given(some.lists(some.sets(some.integers(0, 7)), min_size=8, max_size=8))
def test_components_are_strongly_connected(following: list[set[int]]) -> None:
    graph = [sorted(after - {node}) for node, after in enumerate(following)]
    distances = [_distances(graph, node) for node in range(8)]
    expected = {
        frozenset([node, *(each for each in away if node in distances[each])])
        for node, away in enumerate(distances)
    }
    found = list(components(graph))
    assert {frozenset(each) for each in found} == {each for each in expected if len(each) > 1}
    for component in found:
        cycle = short_cycle(graph, component)
        assert all(b in graph[a] for a, b in zip(cycle, [*cycle[1:], cycle[0]], strict=True))
        assert len(cycle) == min(distances[each][each] for each in component)


def _distances(graph: list[list[int]], start: int) -> dict[int, int]:
    """How far it is to each node that can be reached, by at least one step."""
    found: dict[int, int] = {}
    reached = [start]
    for length in range(1, len(graph) + 1):
        reached = [after for node in reached for after in graph[node] if after not in found]
        found |= dict.fromkeys(reached, length)
    return found
