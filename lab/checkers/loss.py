"""Whether what clients were told is what is there at the end."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from lab.checkers.expectation import Expectation, Findings, by_workload, is_end, told
from lab.history import Operation, Outcome

_Item = tuple[int, int]
"""A list, a client or nothing, and what was put there."""


class NothingLost(Expectation):
    """What has an unknown outcome may be there or not."""

    NAME = "nothing-lost"
    DESCRIPTION = "All that was acknowledged is there at the end, and nothing that was refused."
    WORKLOADS = frozenset({"append", "ledger", "set"})

    def _find(self, operations: Sequence[Operation], _bound: float) -> Findings:
        judged, against, unread = 0, list[str](), list[str]()
        for name, own in by_workload(operations).items():
            written = [(each, item) for each in own for item in _written(each)]
            if written and not any(map(is_end, own)):
                unread.append(name)
                continue
            present = {item for each in own if is_end(each) for item in _shown(each)}
            judged += len(written)
            for each, item in written:
                if each.outcome is Outcome.OK and item not in present:
                    against.append(f"{item[1]} of {told(each)} was acknowledged and is not there")
                if each.outcome is Outcome.FAILED and item in present:
                    against.append(f"{item[1]} of {told(each)} was refused and is there")
        summary = f"Of {judged} writes, {len(against)} were lost, or are there though refused."
        if unread:
            summary += f" What is there at the end was not read of {', '.join(unread)}."
        return Findings(judged=0 if unread else judged, summary=summary, against=against)


def _written(operation: Operation) -> Iterator[_Item]:
    for step in operation.steps:
        match step:
            case ("append" | "insert", place, value, *_):
                yield place, value
            case ("add", element):
                yield 0, element


def _shown(end: Operation) -> Iterator[_Item]:
    for step in end.steps:
        match step:
            case ("r" | "rows", place, values):
                yield from ((place, value) for value in values)
            case ("elements", elements):
                yield from ((0, element) for element in elements)
