"""Goal: rates follow their curves, and the checkers of scaling find what they are for.

Method: experiment files, histories and capacity samples written out, each with and without a flaw.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from bench.serverless import waves
from boreal.errors import BadUsage
from lab.checkers import EXPECTATIONS, scaling
from lab.deployments.roles import by_instance
from lab.report.figures import figures
from lab.results import verdicts
from lab.results.result import Fault, VerdictStatus
from lab.running import runner
from lab.spec.experiment import parse
from lab.spec.rates import RateCurve
from tests.support.lab.histories import FAILED, operation
from tests.support.lab.report_example import example

PASSED, BROKEN, VOID = VerdictStatus.PASSED, VerdictStatus.FAILED, VerdictStatus.VOID
WORKING = [operation(("scan", 0, 5, 5), asked_s=at_s) for at_s in range(100)]


def experiment(rate="1", cluster="{}", kind="scan"):
    text = f"""\
cluster: {cluster}
duration: 100s
workloads: {{{kind}: {{rate: {rate}}}}}
expectations: [no-oscillation]
"""
    return parse(text, "f", "f", runner.VOCABULARY)


def fault(at_s):
    return Fault(title="kill writer", began_s=at_s, ended_s=at_s + 1, hit=("db-1",))


def samples(*acus):
    return {"db-1": tuple(enumerate(acus))}


def test_a_rate_is_linear_between_its_points():
    ramp = experiment("{0s: 0, 10s: 100, 20s: 50}").loads[0].rate
    assert [ramp.at(each) for each in (0, 5, 10, 15, 25)] == [0, 50, 100, 75, 50]
    assert RateCurve(points=ramp.points, repeats=True).at(25) == 50
    assert RateCurve(points=ramp.points, repeats=True).at(21) == 10


@pytest.mark.parametrize(
    ("wrong", "said"),
    [
        ({"rate": "{0s: 1}"}, "line 3: give 2 to"),
        ({"rate": "{1s: 1, 2s: 1}"}, "begin with 0s"),
        ({"rate": "{0s: 1, 2s: 1, 2000ms: 3}"}, "later than"),
        ({"rate": "{0s: 1, soon: 1}"}, "not a duration"),
        ({"rate": "{0s: 1, 2s: -1}"}, "out of bounds"),
        ({"rate": "{0s: 1, 2s: 1, repeat: 3}"}, "true or false"),
        ({"rate": "{0s: 1, 2ms: 2, repeat: true}"}, "at least 1s"),
        ({"rate": "{0s: 1, 2s: 2}", "kind": "pgbench"}, "one rate"),
        ({"cluster": "{capacity: 16}"}, "line 1: '16' is no capacity range"),
        ({"cluster": "{capacity: '0:2'}"}, "must not pause"),
        ({"cluster": "{settings: {boreal.scale_down_delay: 0}}"}, "line 1: "),
    ],
)
def test_mistakes_are_named(wrong, said):
    with pytest.raises(BadUsage, match=said):
        experiment(**wrong)


def test_plateaus_are_long_and_free_of_slopes_jumps_and_faults():
    delay = "{settings: {boreal.scale_down_delay: 5}}"
    stairs = experiment("{0s: 1, 20s: 1, 30s: 9, 50s: 9, repeat: true}", delay)
    assert verdicts.plateaus(stairs, []) == [(0, 20), (30, 50), (50, 70), (80, 100)]
    assert verdicts.plateaus(stairs, [fault(40)]) == [(0, 20), (80, 100)]


def test_each_wave_has_two_plateaus():
    hour = waves.experiment_of("postgres", minutes=60, rate=40, megabytes=1)
    assert len(verdicts.plateaus(hour, [fault(at_s) for at_s in range(150, 3600, 180)])) == 40


def test_a_session_may_end_only_with_a_fault():
    def holds(history, *faults):
        return scaling.sessions_verdict(history, faults).holds

    ended = operation(asked_s=50.5, outcome=FAILED)
    refused = operation(asked_s=50.7, outcome=FAILED, instance="")
    deadlock = replace(ended, sqlstate="40P01")
    assert holds(WORKING) is holds([*WORKING, deadlock]) is PASSED
    assert holds([*WORKING, ended]) is holds([*WORKING, ended], fault(5), fault(60)) is BROKEN
    assert holds([*WORKING, ended, refused], fault(45)) is PASSED
    assert holds([*WORKING, deadlock, refused]) is BROKEN  # its rollback found the session gone
    assert holds([*WORKING[:20], ended], fault(20)) is PASSED  # an idle client notices it late
    assert holds([]) is VOID


def test_capacity_must_rise_and_fall_without_a_restart():
    assert scaling.scales_verdict(samples(0.5, 4, 2)).holds is PASSED
    assert scaling.scales_verdict(samples(0.5, 4, None, 0.5)).holds is BROKEN
    assert scaling.scales_verdict({}).holds is VOID


def test_repeated_rebounds_on_a_plateau_are_an_oscillation():
    swinging = samples(2, 1, 2, 1, 2)
    assert scaling.oscillation_verdict(swinging, [(0.5, 9)]).holds is BROKEN
    assert scaling.oscillation_verdict(swinging, [(1.5, 9)]).holds is PASSED
    assert scaling.oscillation_verdict(samples(1, 2, 8, 4, 2), [(0, 9)]).holds is PASSED
    assert scaling.oscillation_verdict(swinging, []).holds is VOID


def test_samples_are_split_by_instance():
    found = by_instance([(0, {"db-1": 1}), (1, {"db-1": 1, "db-2": 2}), (2, {"db-2": 2})], 3)
    assert found["db-1"] == ((0, 1), (2, None), (3, None))
    assert found["db-2"] == ((0, None), (1, 2), (3, None))


def test_idle_clients_are_not_stalled():
    def stalls(last):
        return figures(
            replace(example(clients=1), operations=(*WORKING, last), varying=("w",))
        ).stalls

    assert not stalls(operation(asked_s=150))
    assert stalls(operation(asked_s=100, ended_s=150))


def test_a_scan_that_misses_a_row():
    short = operation(("scan", 0, 5, 4))
    assert EXPECTATIONS["scans-are-complete"].judge([*WORKING, short]).holds is BROKEN


def test_an_error_of_amcheck_on_one_instance():
    verdict = verdicts.tables_verdict({"db-1": (2, []), "db-2": (2, ["lab_scan: block 3: bad"])})
    assert (verdict.holds, verdict.evidence) == (BROKEN, ("db-2: lab_scan: block 3: bad",))
