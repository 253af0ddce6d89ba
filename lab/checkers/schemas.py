"""Durability and atomicity of DDL: compares the recorded changes with the schemas at the end."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from functools import reduce

from lab.checkers.expectation import Expectation, Findings, acknowledged, by_workload, unread_gap
from lab.results.history import END, Operation, Outcome

_State = frozenset[str]
"""A schema's state, as the DDL changes that it shows; empty if it does not exist."""


class DdlIsAtomic(Expectation):
    """`ddl-is-atomic`: each schema has its acknowledged changes, and uncertain ones whole or not at
    all.
    """

    NAME = "ddl-is-atomic"
    WORKLOADS = frozenset({"ddl"})

    def _find(self, operations: Sequence[Operation], _bound: float) -> Findings:
        changes, kept, unknown, violations, unread = 0, 0, 0, list[str](), list[str]()
        for name, own in by_workload(operations).items():
            made = [each for each in own if each.steps and each.steps[0][0] == "ddl"]
            reads = [each for each in own if each.marker == END] if made else []
            if made and not reads:
                unread.append(unread_gap(name))
            changes += len(made)
            kept += len(acknowledged(made))
            unknown += sum(each.outcome is Outcome.UNKNOWN for each in made)
            allowed = _allowed(made)
            for read in reads:
                violations += _compare(allowed, read)
        summary = (
            f"{changes} changes were checked, {unknown} of them with unknown outcome:"
            f" {len(violations)} schemas are wrong."
        )
        gaps = unread or ["No change was acknowledged."] * (not kept)
        return Findings(judged=changes, summary=summary, violations=violations, gaps=gaps)


def _after(state: _State, change: str) -> _State:
    match change:
        case "drop-schema":
            return frozenset()
        case "drop-table":
            return state & {"schema"}
        case "truncate":
            return state - {"fill"}
    return state | {change}


def _allowed(made: Sequence[Operation]) -> dict[int, set[_State]]:
    """The states in which each schema may end, given the outcomes of the DDL operations `made`."""
    by_schema = defaultdict(list)
    for each in sorted(made, key=lambda operation: operation.asked_s):
        _, schema, change, _ = each.steps[0]
        by_schema[schema].append((change, each.outcome))
    return {
        schema: {
            reduce(_after, (change for change, outcome in own if outcome in counted), _State())
            for counted in ({Outcome.OK}, {Outcome.OK, Outcome.UNKNOWN})
        }
        for schema, own in by_schema.items()
    }


def _compare(allowed: dict[int, set[_State]], read: Operation) -> Iterator[str]:
    shown = {schema: frozenset(changes) for _, schema, changes in read.steps[1:]}
    for schema in sorted(allowed.keys() | shown.keys()):
        found, expected = shown.get(schema, _State()), allowed.get(schema, {_State()})
        if found not in expected:
            yield (
                f"schema {schema} of {read.workload} shows {_listed(found)} on {read.instance},"
                f" instead of {' or '.join(sorted(map(_listed, expected)))}"
            )


def _listed(state: _State) -> str:
    return f"[{', '.join(sorted(state))}]" if state else "nothing"
