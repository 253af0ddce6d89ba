"""Buckets, totals and stalls of small histories."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from lab.report.figures import OTHERS, Figures, figures
from lab.results.history import Operation, Outcome
from tests.support.lab.report_example import example


def operation(
    ended_s: float, took_s: float = 0.01, outcome: Outcome = Outcome.OK, workload: str = "bank"
) -> Operation:
    return Operation(
        workload=workload,
        client=1,
        asked_s=ended_s - took_s,
        ended_s=ended_s,
        outcome=outcome,
        steps=(),
    )


def of(operations: Iterable[Operation], duration_s: float = 10) -> Figures:
    return figures(
        replace(example(duration_s=1), operations=tuple(operations), duration_s=duration_s)
    )


def stalls(found: Figures) -> list[tuple[str, float, float]]:
    return [(each.title, round(each.began_s, 3), round(each.ended_s, 3)) for each in found.stalls]


def steady(first: int, last: int, workload: str = "bank") -> list[Operation]:
    """Ten a second."""
    return [operation(tenth / 10, workload=workload) for tenth in range(first * 10, last * 10 + 1)]


def test_buckets_have_rates_and_latencies() -> None:
    took_s = [0.001 * each for each in range(1, 101)]
    found = of([*(operation(0.4, each) for each in took_s), operation(0.6, 9, Outcome.UNKNOWN)])
    first, second = found.buckets[:2]
    assert (first.rate("bank"), first.unknown, second.unknown) == (200, 0, 1)
    assert (round(first.p50_s or 0, 6), round(first.p99_s or 0, 6)) == (0.05, 0.099)
    assert second.p50_s is None


def test_the_last_bucket_takes_the_rest() -> None:
    """Else a run that is a little too long would end with a rate from a few milliseconds."""
    found = of(steady(0, 10), duration_s=10.03)
    assert (len(found.buckets), found.buckets[-1].ended_s) == (20, 10.03)
    assert 8 < found.buckets[-1].rate("bank") < 12


def test_an_answer_after_the_end_makes_the_axis_longer() -> None:
    assert of([operation(12)]).extent_s == 12


def test_a_stall_is_reported_although_others_go_on() -> None:
    found = of([*steady(0, 4), *steady(7, 10), *steady(0, 10, "lookups")])
    assert stalls(found) == [("bank", 4, 7)]


def test_a_stall_may_have_no_end_or_no_beginning() -> None:
    failing = operation(9, outcome=Outcome.FAILED)
    assert stalls(of([*steady(0, 4), failing])) == [("bank", 4, 9)]
    assert stalls(of([operation(3, 3, Outcome.UNKNOWN), failing])) == [("bank", 0, 9)]


def test_no_stall_after_the_last_request() -> None:
    assert stalls(of(steady(2, 5), duration_s=60)) == []


def test_a_slow_workload_does_not_stall() -> None:
    assert stalls(of([operation(each * 3) for each in range(1, 20)], duration_s=60)) == []


def test_many_workloads_are_drawn_as_a_few() -> None:
    found = of(operation(1, workload=f"{each % 9}") for each in range(90))
    assert found.workloads == ("0", "1", "2", "3", OTHERS)
    assert found.total.acknowledged == {"0": 10, "1": 10, "2": 10, "3": 10, OTHERS: 50}


def test_the_most_frequent_errors_are_counted() -> None:
    refused = replace(operation(1, outcome=Outcome.FAILED), error="refused")
    found = of([operation(1), refused, refused, replace(refused, error="")])
    assert found.errors == (("refused", 2), ("", 1))
