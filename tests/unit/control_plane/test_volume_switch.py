"""Goal: a backtrack that cannot finish is aborted, and it never overlaps another change of writer.

Method: the pure rules, on a cluster with a writer and a reader.
"""

from dataclasses import replace

import pytest

from boreal.errors import BadUsage, NotNow
from boreal.quorum import Lineage
from boreal.types import Epoch, Lsn, VolumeId
from control_plane.cluster import switchover, volume_switch
from control_plane.cluster.decide import decide
from control_plane.cluster.membership import Membership, Stage
from control_plane.cluster.view import (
    AbortSwitchover,
    AbortVolumeSwitch,
    LeaveVolume,
    Point,
    PointAnswer,
    RecoveryTarget,
    SwitchStage,
    SwitchView,
    VolumeSwitch,
)
from control_plane.fleet.model import Copy
from tests.unit.control_plane.test_control_decide import VOLUME, reader, serving, switching

BRANCH = VolumeId("vol-2")
POINT = Point(
    lsn=Lsn(500), bundle_end=Lsn(400), lineage=Lineage.of([(2, 100)]), system_identifier=1
)
CLUSTER = serving(reader("db-2"))


def backtracking(stage, stage_s=0.0, *, answers=0, made=0):
    """That many nodes have found the point, with no later WAL, and have made the branch."""
    switch = VolumeSwitch(
        volume=BRANCH,
        parent=VOLUME,
        wanted=RecoveryTarget(lsn=POINT.lsn, unix_us=0),
        started_ms=0,
        stage=stage,
    )
    found = {node.name: PointAnswer(point=POINT) for node in CLUSTER.storage[:answers]}
    with_branch = (replace(n, promised=((BRANCH, Epoch(3)),)) for n in CLUSTER.storage[:made])
    return replace(
        CLUSTER,
        storage=(*with_branch, *CLUSTER.storage[made:]),
        switch=SwitchView(switch=switch, answers=found, stage_s=stage_s, parent_idle=False),
    )


@pytest.mark.parametrize(
    ("stage", "nodes", "limit_s", "why"),
    [
        (SwitchStage.FINDING, {"answers": 3}, volume_switch.FIND_S, "too few storage nodes"),
        (SwitchStage.FINDING, {"answers": 6}, volume_switch.NOTHING_LATER_S, "nothing to undo"),
        (SwitchStage.MAKING, {"made": 3}, volume_switch.MAKE_S, "only 3 storage nodes"),
        (SwitchStage.LEAVING, {"made": 6}, volume_switch.LEAVE_S, "does not step down"),
    ],
)
def test_a_stage_waits_until_its_limit_and_is_then_aborted(stage, nodes, limit_s, why):
    assert volume_switch.advance_volume_switch(backtracking(stage, limit_s, **nodes)) is None
    decision = volume_switch.advance_volume_switch(backtracking(stage, limit_s + 1, **nodes))
    assert isinstance(decision, AbortVolumeSwitch)
    assert why in decision.why


def test_a_branch_starts_from_the_newest_bundle_although_a_zone_missed_it():
    view = backtracking(SwitchStage.FINDING, answers=4)
    answers = {
        name: PointAnswer(point=replace(POINT, bundle_end=Lsn(end)), log_goes_on=True)
        for name, end in zip(view.switch.answers, (200, 200, 400, 400), strict=True)
    }
    view = replace(view, switch=replace(view.switch, answers=answers))
    assert volume_switch.advance_volume_switch(view).point.bundle_end == 400


def test_a_write_quorum_that_is_late_still_counts():
    late = backtracking(SwitchStage.MAKING, volume_switch.MAKE_S + 1, made=4)
    assert volume_switch.advance_volume_switch(late) == LeaveVolume()


def test_a_branch_is_not_used_while_its_pages_can_be_on_too_few_disks():
    view = backtracking(SwitchStage.MAKING, volume_switch.MAKE_S + 1, made=4)
    view = replace(
        view, switch=replace(view.switch, switch=replace(view.switch.switch, point=POINT))
    )
    nodes = [replace(node, keeps_pages=n >= 3) for n, node in enumerate(view.storage)]

    def decided(**of_the_last_two):
        storage = (*nodes[:4], *(replace(node, **of_the_last_two) for node in nodes[4:]))
        return volume_switch.advance_volume_switch(replace(view, storage=storage))

    def parent_from(lsn):
        return {VOLUME: Copy(promised=Epoch(2), history_from=lsn)}

    assert "sn-5, sn-6 could not make it" in decided(alive=True).why
    assert decided(alive=False, copies=parent_from(POINT.bundle_end)) == LeaveVolume()
    assert "no longer on sn-5, sn-6" in decided(alive=False, copies=parent_from(POINT.lsn)).why


def begin_failover(view):
    return switchover.plan(view, None, now_ms=0)


@pytest.mark.parametrize("begin", [volume_switch.check_free, begin_failover])
@pytest.mark.parametrize(
    ("busy", "why"),
    [
        (backtracking(SwitchStage.MAKING), "a backtrack is under way"),
        (switching(CLUSTER, "db-2"), "a failover to db-2 is under way"),
        (replace(CLUSTER, drained=True), "is under way"),
    ],
    ids=["backtrack", "failover", "drained"],
)
def test_no_backtrack_or_switchover_begins_during_another_one_or_a_drain(begin, busy, why):
    begin(CLUSTER)
    with pytest.raises(NotNow, match=why):
        begin(busy)


@pytest.mark.parametrize(
    ("stage", "error"), [(Stage.FOLLOWING, BadUsage), (Stage.YIELDING, NotNow)]
)
def test_no_failover_begins_on_a_secondary_or_during_a_switchover_of_regions(stage, error):
    with pytest.raises(error, match="switchover"):
        begin_failover(replace(CLUSTER, membership=Membership(stage=stage)))


def test_an_overdue_failover_without_a_write_quorum_is_aborted():
    nodes = tuple(replace(node, alive=at < 3) for at, node in enumerate(CLUSTER.storage))
    view = replace(switching(CLUSTER, "db-2"), storage=nodes)
    assert decide(view) is None
    decision = decide(replace(view, switchover_overdue=True))
    assert isinstance(decision, AbortSwitchover)
    assert "a writer needs 4" in decision.why
