"""A load-aware timeout hardly counts the time in which the machine was stalled.

Method: a manual clock and stall counter.
"""

from __future__ import annotations

from dataclasses import dataclass

import pytest

from boreal.concurrency.load_aware_timeout import (
    LoadAwareTimeout,
    counted_s,
    held_up_s,
    stretched_s,
)


@dataclass
class FakeMachine:
    """Where the clocks stand."""

    now_s: float = 100.0
    held_up_s: float | None = 7.0
    worked_s: float = 0.0

    def patience(self, bound_s: float) -> LoadAwareTimeout:
        return LoadAwareTimeout(
            bound_s,
            lambda: self.worked_s,
            clock=lambda: self.now_s,
            held_up=lambda: self.held_up_s,
        )

    def passes(self, span_s: float, *, held_up_s: float = 0.0, worked_s: float = 0.0) -> None:
        self.now_s += span_s
        self.held_up_s = (self.held_up_s or 0.0) + held_up_s
        self.worked_s += worked_s


def test_on_a_quiet_machine_a_bound_is_what_it_says() -> None:
    moment = FakeMachine()
    patience = moment.patience(30)
    moment.passes(29.9)
    assert not patience.is_over()
    moment.passes(0.1)
    assert patience.is_over()
    assert patience.elapsed_s == pytest.approx(30)


def test_an_overloaded_machine_gets_a_longer_but_bounded_timeout() -> None:
    moment = FakeMachine()
    patience = moment.patience(30)
    for _ in range(299):
        moment.passes(1, held_up_s=1)
        assert not patience.is_over()
    moment.passes(2, held_up_s=2)
    assert patience.is_over()
    assert counted_s(10, 4) == 6
    assert counted_s(10, 25) == 1  # processors and disks were both waited for


def test_progress_restarts_the_timeout() -> None:
    moment = FakeMachine()
    patience = moment.patience(30)
    for _ in range(1000):
        moment.passes(10, worked_s=3)
        assert not patience.is_over()
    moment.passes(30, worked_s=0.3)  # heartbeats are no work
    assert patience.is_over()


def test_little_cpu_time_counts_as_progress_under_load() -> None:
    moment = FakeMachine()
    patience = moment.patience(30)
    for _ in range(1000):
        moment.passes(30, held_up_s=29.9, worked_s=0.9)  # one of a hundred on two processors
        assert not patience.is_over()


def test_a_process_in_the_place_of_another_begins_at_nothing() -> None:
    moment = FakeMachine(worked_s=500)
    patience = moment.patience(30)
    moment.worked_s = 0
    moment.passes(30, worked_s=20)
    assert not patience.is_over()


def test_the_real_stall_time_can_be_read() -> None:
    first, second = held_up_s(), held_up_s()
    assert (first is None) == (second is None)
    assert first is None or second is None or 0 < first <= second
    assert 5 <= stretched_s(5) <= 50.1
