"""Goal: `recovery-point` accepts what a role change may lose, and fails on everything else.

Method: one client inserts number N at second N. Each test changes one thing in a good history, in
which a failover at 21 s loses the numbers 18 to 20.
"""

from __future__ import annotations

from dataclasses import replace

import pytest

from lab.checkers.recovery_point import Snapshot, judge
from lab.results.history import END, SNAPSHOT
from lab.results.result import RoleChange, VerdictStatus
from tests.support.lab.histories import FAILED, OK, UNKNOWN, operation

_OLD, _NEW = "us-west-2", "us-east-2"
_FAILOVER = RoleChange(
    is_failover=True, former=_OLD, new=_NEW, began_s=21, ended_s=22, complete_s=17.5
)
_SWITCHOVER = replace(_FAILOVER, is_failover=False, complete_s=None)
_ALL = {*range(1, 21), *range(23, 31)}
_FINAL = _ALL - {18, 19, 20}


def _state(marker, numbers, instance="us-east-2/db-1"):
    return operation(marker, ("rows", 1, sorted(numbers)), client=0, asked_s=40, instance=instance)


def _snapshot(numbers=range(1, 21), region=_OLD, created_s=25):
    reads = (_state(SNAPSHOT, numbers),)
    return Snapshot(region=region, name=f"kept-{created_s}", created_s=created_s, reads=reads)


def _judge(*, final=_FINAL, reader=None, outcomes=None, rpo_s=None, **given):
    history = [
        operation(("insert", 1, n, 1, n), asked_s=n, outcome=(outcomes or {}).get(n, OK))
        for n in _ALL
    ]
    if final is not None:
        history += [_state(END, final), _state(END, reader or final, "us-west-2/db-1")]
    changes, snapshots = given.get("changes", [_FAILOVER]), given.get("snapshots", [_snapshot()])
    return judge(history, changes, snapshots, rpo_s)


def test_a_failover_may_lose_the_end_that_the_snapshot_has():
    verdict, (loss,) = _judge(rpo_s=2)
    assert verdict.holds is VerdictStatus.PASSED
    assert (loss.title, loss.commits, loss.snapshot) == (_OLD, 3, "kept-25")
    assert (loss.began_s, loss.ended_s) == pytest.approx((18.1, 20))
    assert "us-west-2 lost 3, which span 1.900 s of the 2 s" in verdict.summary


@pytest.mark.parametrize(
    "change",
    [
        {"changes": [_SWITCHOVER], "final": _ALL, "snapshots": []},
        {"final": _ALL, "snapshots": []},
        {"outcomes": {20: UNKNOWN}},
        {"outcomes": {20: UNKNOWN}, "snapshots": [_snapshot(range(1, 20))]},
        {"changes": [replace(_FAILOVER, complete_s=None)], "final": _ALL, "snapshots": []},
        {"snapshots": [_snapshot(), _snapshot(range(1, 19), "eu-west-1", 23)]},
    ],
)
def test_other_good_histories_pass(change):
    verdict, _ = _judge(**change)
    assert verdict.holds is VerdictStatus.PASSED, verdict


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"changes": [_SWITCHOVER], "snapshots": []}, "18.100 s is missing, and there was no fail"),
        ({"changes": [_SWITCHOVER], "final": _ALL}, "kept kept-25 without a failover"),
        ({"snapshots": []}, "no former primary's snapshot has it"),
        ({"snapshots": [_snapshot(range(1, 20))]}, "20.100 s is missing"),
        ({"snapshots": [_snapshot(region="eu-west-1")]}, "no former primary's snapshot has it"),
        ({"snapshots": [_snapshot(), _snapshot(created_s=26)]}, "a second snapshot, kept-26"),
        ({"snapshots": [_snapshot([*range(1, 21), 99])]}, "never written; kept-25 has it"),
        ({"outcomes": {20: FAILED}}, "was rejected; kept-25 has it"),
        ({"outcomes": {5: FAILED}}, "was rejected; the primary has it"),
        ({"final": _FINAL | {99}}, "never written; the primary has it"),
        ({"final": _FINAL - {25}}, "25.100 s is missing"),
        ({"final": _FINAL | {19}}, "19.100 s, which followed it, is not"),
        ({"changes": [replace(_FAILOVER, complete_s=18.2)]}, "all before 18.200 s was there"),
        ({"rpo_s": 1}, "span 1.900 s; rds.global_db_rpo is 1 s"),
        ({"reader": _FINAL - {30}}, "us-west-2/db-1 lacks 1 of the primary's rows"),
        ({"reader": _ALL}, "and has 3 others"),
    ],
)
def test_each_wrong_history_fails(change, said):
    verdict, _ = _judge(**change)
    assert verdict.holds is VerdictStatus.FAILED
    assert any(said in line for line in verdict.evidence), verdict.evidence


def test_each_of_two_failovers_has_its_own_loss():
    back = replace(_FAILOVER, former=_NEW, new=_OLD, began_s=31, ended_s=32, complete_s=29.5)
    snapshots = [_snapshot(), _snapshot(_FINAL, _NEW, created_s=35)]
    verdict, losses = _judge(final=_FINAL - {30}, changes=[_FAILOVER, back], snapshots=snapshots)
    assert verdict.holds is VerdictStatus.PASSED
    assert [(each.title, each.commits) for each in losses] == [(_OLD, 3), (_NEW, 1)]


@pytest.mark.parametrize(
    ("change", "said"),
    [
        ({"final": None}, "the final state of w could not be read"),
        ({"outcomes": dict.fromkeys(_ALL, UNKNOWN)}, "No write was acknowledged"),
        ({"changes": [replace(_FAILOVER, complete_s=None)]}, "stated no recovery point"),
    ],
)
def test_without_its_evidence_it_is_void(change, said):
    verdict, _ = _judge(**change)
    assert verdict.holds is VerdictStatus.VOID
    assert said in verdict.summary
