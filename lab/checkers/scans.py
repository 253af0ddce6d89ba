"""The checker of the scan workload, whose table never gains or loses a row."""

from __future__ import annotations

from collections.abc import Sequence

from lab.checkers.expectation import Expectation, Findings, acknowledged, describe
from lab.results.history import Operation


class ScansAreComplete(Expectation):
    """`scans-are-complete`: every scan finds all rows.

    A lost or zeroed page shows as missing rows.
    """

    NAME = "scans-are-complete"
    WORKLOADS = frozenset({"scan"})

    def _find(self, operations: Sequence[Operation], _bound: float) -> Findings:
        scans = [
            (each, step) for each in acknowledged(operations) for step in each.steps
            if step[0] == "scan"
        ]  # fmt: skip
        wrong = [
            f"{describe(each)} found {found} of {rows} rows from id {first} on {each.instance}"
            for each, (_, first, rows, found) in scans
            if found != rows
        ]
        return Findings(
            judged=len(scans),
            summary=f"{len(wrong)} of {len(scans)} scans found a wrong number of rows.",
            violations=wrong,
        )
