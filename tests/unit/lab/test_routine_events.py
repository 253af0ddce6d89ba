"""Goal: a lag and a resume are judged by the checks that met them.

Method: made-up histories, and the built-in experiments.
"""

import pytest

from boreal.errors import BadUsage
from lab import builtin_experiments
from lab.checkers import causes
from lab.checkers.routine_events import Lag, Pause, judge
from lab.deployments import container_needs
from lab.results.history import Operation, Outcome

_LAG = Lag(began_s=2, ended_s=5, reads=1)


def _check(asked_s, took_s=0.1, error=""):
    return Operation(
        workload="check",
        client=0,
        asked_s=asked_s,
        ended_s=asked_s + took_s,
        outcome=Outcome.UNKNOWN if error else Outcome.OK,
        steps=(),
        error=error,
    )


def _judged(checks, lags=(), pauses=()):
    verdicts, recovery = judge(checks, lags, pauses)
    (verdict,) = verdicts.values()
    return verdict.holds, recovery and recovery.cause


@pytest.mark.parametrize(
    ("checks", "expected"),
    [
        ([_check(1, error="404"), _check(3), _check(6, error="404")], ("passed", None)),
        ([_check(3), _check(4, error="404")], ("failed", causes.READS_ARE_STALE)),
        ([_check(1), _check(6)], ("void", None)),
    ],
)
def test_only_the_checks_under_a_lag_count(checks, expected):
    assert _judged(checks, lags=[_LAG]) == expected


def test_a_lag_that_no_query_has_met_proves_nothing():
    assert _judged([_check(3)], lags=[Lag(began_s=2, ended_s=5, reads=0)]) == ("void", None)


@pytest.mark.parametrize(
    ("first", "has_resumed", "expected"),
    [
        (_check(1, 15), True, ("passed", None)),
        (_check(1, 10, "timeout"), False, ("failed", causes.GIVES_UP_ON_A_RESUME)),
        (_check(1, 30, "timeout"), True, ("failed", causes.GIVES_UP_ON_A_RESUME)),
        (_check(1, 30, "timeout"), False, ("void", None)),
    ],
)
def test_the_first_request_must_outlast_auroras_resume(first, has_resumed, expected):
    pause = Pause(first_requests=[first], has_resumed=has_resumed)
    assert _judged([first], pauses=[pause]) == expected


def test_a_pool_that_prevents_the_pause_leaves_the_resume_untested():
    _, recovery = judge([_check(1)], (), [Pause(in_use_s=15)])
    assert (recovery.cause, recovery.is_tested) == (causes.POOL_PREVENTS_THE_PAUSE, False)


@pytest.mark.parametrize("name", ["rehearse-lagging-reader", "rehearse-resume"])
def test_containers_say_why_not(name):
    with pytest.raises(BadUsage, match="keeps calls open"):
        container_needs.check(builtin_experiments.read(name))
