"""Atomicity checker for the bank workload."""

from __future__ import annotations

from collections.abc import Sequence

from lab.checkers.expectation import Expectation, Findings, acknowledged, describe
from lab.results.history import Operation


class SumsAreConserved(Expectation):
    """`sums-are-conserved`: the bank's total never changes, as it would with half of a transfer."""

    NAME = "sums-are-conserved"
    WORKLOADS = frozenset({"bank"})

    def _find(self, operations: Sequence[Operation], _bound: float) -> Findings:
        steps = [(each, step) for each in acknowledged(operations) for step in each.steps]
        totals = [(each, step[1], step[2]) for each, step in steps if step[0] == "total"]
        has_transfer = any(step[0] == "transfer" and step[1] != step[2] for _, step in steps)
        wrong = [
            f"{describe(each)} found {found} of {expected}"
            for each, found, expected in totals
            if found != expected
        ]
        return Findings(
            judged=len(totals),
            summary=f"{len(wrong)} of {len(totals)} totals were wrong.",
            violations=wrong,
            gaps=() if has_transfer else ["No transfer between two accounts was acknowledged."],
        )
