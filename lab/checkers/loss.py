"""Durability: compares the recorded writes with the state that was read afterwards."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence

from lab.checkers.expectation import Expectation, Findings, by_workload, describe, unread_gap
from lab.results.history import CLONE, END, Operation, Outcome

Item = tuple[int, int]
"""A written item: its key (a list, a client, or 0 for a set) and its value."""


class NothingLost(Expectation):
    """`nothing-lost`: every final read, and every read of a clone, has all acknowledged writes.

    A write of unknown outcome may be present or absent.
    """

    NAME = "nothing-lost"
    WORKLOADS = frozenset({"append", "ledger", "set"})

    def _find(self, operations: Sequence[Operation], _bound: float) -> Findings:
        writes, kept, violations, unread = 0, 0, list[str](), list[str]()
        for name, own in by_workload(operations).items():
            written = {item: each for each in own for item in items_written(each)}
            if written and not any(each.marker == END for each in own):
                unread.append(unread_gap(name))
                continue
            writes += len(written)
            kept += sum(each.outcome is Outcome.OK for each in written.values())
            for state in (each for each in own if each.marker in (END, CLONE)):
                violations += _compare(written, state) if written else ()
        summary = f"{writes} writes were checked: {len(violations)} lost or wrongly present."
        gaps = unread or ["No write was acknowledged."] * (not kept)
        return Findings(judged=writes, summary=summary, violations=violations, gaps=gaps)


def _compare(written: dict[Item, Operation], state: Operation) -> Iterator[str]:
    present = Counter(items_shown(state))
    for item, write in written.items():
        due = state.marker == END or write.ended_s < state.asked_s
        if write.outcome is Outcome.OK and due and item not in present:
            yield f"{item[1]} of {describe(write)} was acknowledged; {state.instance} lacks it"
        if write.outcome is Outcome.FAILED and item in present:
            yield f"{item[1]} of {describe(write)} was rejected; {state.instance} has it"
    for item, times in present.items():
        if item not in written:
            yield f"{item[1]} under key {item[0]} was never written; {state.instance} has it"
        elif times > 1:
            yield f"{item[1]} of {describe(written[item])} is {times} times on {state.instance}"


def items_written(operation: Operation) -> Iterator[Item]:
    """Yield the (key, value) items that an operation tried to write."""
    for step in operation.steps:
        match step:
            case ("append" | "insert", key, value, *_):
                yield key, value
            case ("add", element):
                yield 0, element


def items_shown(state: Operation) -> Iterator[Item]:
    """Yield the (key, value) items that a read of the whole state found."""
    for step in state.steps:
        match step:
            case ("r" | "rows", key, values):
                yield from ((key, value) for value in values)
            case ("elements", elements):
                yield from ((0, element) for element in elements)
