"""Goal: checkers report violations, accept legal histories, and are void on too little data.

Method: hand-written histories. test_checker_consistent.py covers list-append.
"""

from __future__ import annotations

from typing import Any

import pytest

from lab.checkers import EXPECTATIONS
from lab.checkers.expectation import EVERY_KIND
from lab.results.history import Operation, Outcome
from lab.results.result import Verdict, VerdictStatus
from lab.workloads import KINDS
from tests.support.lab.histories import FAILED, OK, UNKNOWN, operation

MB = 1 << 20


def judge(name: str, *operations: Operation, bound: object = None) -> Verdict:
    return EXPECTATIONS[name].judge(operations, bound)


def in_turn(*steps: tuple[Any, ...], instance: str = "db-1") -> list[Operation]:
    """A client's operations, one each second."""
    return [
        operation(step, asked_s=float(at), instance=instance) for at, step in enumerate(steps, 1)
    ]


def test_each_checker_declares_its_workloads() -> None:
    assert set(KINDS) == EVERY_KIND
    for name, expectation in EXPECTATIONS.items():
        assert name == expectation.NAME
        assert expectation.WORKLOADS <= EVERY_KIND
        assert judge(name, bound=1 if expectation.BOUND else None).holds is VerdictStatus.VOID


@pytest.mark.parametrize(
    ("write", "end"),
    [
        (lambda n: ("insert", 3, n, 1, n), lambda there: ("rows", 3, there)),
        (lambda n: ("append", 3, n), lambda there: ("r", 3, there)),
        (lambda n: ("add", n), lambda there: ("elements", there)),
    ],
    ids=["ledger", "append", "set"],
)
def test_nothing_lost(write: Any, end: Any) -> None:
    written = [
        operation(write(number), client=3, outcome=outcome)
        for number, outcome in enumerate([OK] * 20 + [FAILED, UNKNOWN, UNKNOWN])
    ]

    def left(there: list[int]) -> Verdict:
        return judge("nothing-lost", *written, operation(("end",), end(there), client=0))

    assert left([*range(20), 21]).holds is VerdictStatus.PASSED
    lost, odd = left(list(range(1, 20))), left(list(range(21)))
    assert (lost.holds, odd.holds) == (VerdictStatus.FAILED, VerdictStatus.FAILED)
    assert ["0 of w's client 3" in each for each in lost.evidence] == [True]
    assert ["20 of w's client 3" in each for each in odd.evidence] == [True]
    assert judge("nothing-lost", *written).holds is VerdictStatus.VOID
    assert ["never written" in each for each in left([*range(20), 99]).evidence] == [True]
    assert ["2 times" in each for each in left([*range(20), 7]).evidence] == [True]
    # A second instance must have all rows; a clone, those acknowledged before it was made.
    final = operation(("end",), end([*range(20)]))
    for marker, asked_s, lost_rows in (("end", 0, 1), ("clone", 0, 0), ("clone", 1, 1)):
        state = operation((marker,), end([*range(19)]), asked_s=asked_s)
        assert len(judge("nothing-lost", *written, final, state).evidence) == lost_rows


def test_no_read_goes_back() -> None:
    register = in_turn(("write", 1, 5), ("read", 1, 5), ("read", 2, 0), ("write", 1, 6))
    ledger = in_turn(("insert", 4, 5, 1, 1), ("newest", 4, 5), ("newest", 3, 0))
    early = operation(("read", 1, 5), asked_s=4.05)  # while 6 was being written
    assert judge("no-read-goes-back", *register * 3, early).holds is VerdictStatus.PASSED
    assert judge("no-read-goes-back", *ledger).evidence == ()
    for history, offender in (
        (register, ("read", 1, 5)),
        (register, ("write", 1, 6)),
        (ledger, ("newest", 4, 4)),
    ):
        late = operation(offender, asked_s=9)
        assert len(judge("no-read-goes-back", *history, late).evidence) == 1


def insert(timeline: int, lsn: int, asked_s: float, instance: str) -> Operation:
    return operation(("insert", 1, 1, timeline, lsn), asked_s=asked_s, instance=instance)


def test_one_writer() -> None:
    failover = [insert(1, at * MB, at, "db-1") for at in range(10)]
    failover += [insert(2, at * MB - 9, at, "db-2") for at in range(10, 20)]
    assert judge("one-writer", *failover).holds is VerdictStatus.PASSED
    slow = operation(("insert", 1, 1, 1, 9 * MB), asked_s=9.5, ended_s=15)
    assert judge("one-writer", *failover, slow).holds is VerdictStatus.PASSED
    for offender in (
        insert(1, 99 * MB, 12, "db-1"),  # the former writer goes on
        insert(3, 15 * MB, 30, "db-3"),  # the log went back
        insert(2, 99 * MB, 30, "db-3"),  # two on one timeline
    ):
        verdict = judge("one-writer", *failover, offender)
        assert verdict.holds is VerdictStatus.FAILED


def test_sums_are_conserved() -> None:
    totals = in_turn(*[("total", 1000, 1000), ("transfer", 1, 2, 5)] * 10)
    failed = operation(("total", None, 1000), outcome=FAILED)
    assert judge("sums-are-conserved", *totals, failed).holds is VerdictStatus.PASSED
    wrong = judge("sums-are-conserved", *totals, operation(("total", 995, 1000)))
    assert wrong.holds is VerdictStatus.FAILED
    assert "found 995 of 1000" in wrong.evidence[0]


def stall(*operations: tuple[float, float, Outcome]) -> str:
    """What was found too long, where 0.2 s are allowed; empty: nothing."""
    history = [
        operation(asked_s=asked_s, ended_s=ended_s, outcome=outcome)
        for asked_s, ended_s, outcome in operations
    ]
    evidence = judge("longest-stall", *history, bound=0.2).evidence
    return evidence[0].removeprefix("no acknowledgement from ") if evidence else ""


def test_the_longest_stall() -> None:
    assert not stall((0, 0.1, OK), (0.1, 0.2, OK), (9, 9.1, OK))
    assert stall((0, 0.1, OK), (0.2, 0.7, OK)) == "0.100 to 0.700 s"
    # Refused, refused, answered: all that time.
    assert stall((1, 1.1, FAILED), (1.9, 2, FAILED), (2.5, 2.6, OK)) == "1.000 to 2.600 s"
    assert stall((1, 1.1, OK), (1.1, 5, UNKNOWN)) == "1.100 to 5.000 s"
    assert not stall((0, 5, UNKNOWN), *((n / 10, n / 10 + 0.1, OK) for n in range(50)))
    late_end = operation(("end",), asked_s=0, ended_s=99)
    assert judge("longest-stall", late_end, bound=1).evidence == ()
    watcher = [operation(("watch",), asked_s=n / 10) for n in range(50)]
    assert judge("longest-stall", operation(ended_s=5), *watcher, bound=1).evidence


def test_enough_happened() -> None:
    history = [*in_turn(*[("add", 1)] * 20), operation(("end",)), operation(outcome=UNKNOWN)]
    assert judge("enough-happened", *history, bound=20).holds is VerdictStatus.PASSED
    assert judge("enough-happened", *history, bound=21).holds is VerdictStatus.VOID
    assert judge("enough-happened", *history).holds is VerdictStatus.VOID
    assert judge("enough-happened", *history * 5).holds is VerdictStatus.PASSED
