"""Volume switch: moves a cluster to a new branch of its present or a former volume. Pure.

This is how backtrack works. The old volume stays unchanged, so a backtrack can be undone. The
branch is created while the cluster keeps serving; if that fails, nothing has changed. Then the
writer steps down, as in a switchover, and once it is gone the cluster uses the new volume. No
further epoch of the old volume is ever assigned. A clone or a point-in-time restore starts the same
way, without a volume to leave. In a blue/green switchover two clusters adopt each other's state.

A lost writer is first replaced on the old volume, so that it is fenced before the cluster leaves.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from itertools import pairwise
from typing import Final

from boreal.errors import BadUsage, NotNow
from boreal.quorum import EpochStart, Lineage
from boreal.quorum.page_copies import why_branch_waits
from boreal.types import Epoch, Lsn, VolumeId
from control_plane.cluster.branches import Branch
from control_plane.cluster.durable_state import DurableState
from control_plane.cluster.holder_status import HolderStatus, holder_status
from control_plane.cluster.membership import Stage
from control_plane.cluster.view import (
    AbortVolumeSwitch,
    ClusterView,
    Decision,
    EnterVolume,
    FixTarget,
    LeaveVolume,
    Outcome,
    Point,
    PointAnswer,
    RecoveryTarget,
    SetBranchPoint,
    SwitchStage,
    SwitchView,
)

NOTHING_LATER_S: Final = 3.0
"""How long to wait for storage nodes to report WAL beyond a recovery target, before concluding that
there is none. They learn of the latest commit with a delay.
"""
FIND_S: Final = 60.0
MAKE_S: Final = 120.0
LEAVE_S: Final = 30.0
"""How long the old volume's writer may take to step down. It leaves time for a failover."""


def check_free(view: ClusterView) -> None:
    """Raise NotNow if a backtrack cannot begin now, and BadUsage in a global cluster."""
    if view.volume is None:
        raise NotNow("there is no volume yet")
    if view.membership.stage is not Stage.ALONE:
        raise BadUsage(
            "a member of a global cluster cannot be backtracked, because the other regions could "
            "not follow; clone it at that time, or detach it first"
        )
    if view.awaits_promotion:
        raise NotNow("the volume has not been promoted")
    if view.closed_for:
        raise NotNow(f"{view.closed_for} is under way")
    if view.switchover is not None:
        raise NotNow(f"a failover to {view.switchover.target} is under way")
    if view.switch is not None and view.switch.switch.stage is not SwitchStage.ARRIVING:
        raise NotNow("a backtrack is under way")


def parent_of(durable: DurableState, wanted: RecoveryTarget, now_ms: int) -> VolumeId:
    """Return the volume that the cluster used at the time or LSN `wanted`. Raises BadUsage if there
    is none.

    A time is resolved by the dates of the backtracks, and the storage nodes may correct the result.
    """
    if durable.volume is None:
        raise BadUsage("there is no volume yet")
    if wanted.unix_us > now_ms * 1000:
        raise BadUsage("that time is still to come")
    parent, branches = durable.volume, durable.branches
    if wanted.unix_us:
        volume_history = durable.volume_history
        earlier = [each for each, from_ms in volume_history if from_ms * 1000 <= wanted.unix_us]
        parent = earlier[-1] if earlier else volume_history[0][0]
        if any(
            left == parent and left_ms > now_ms
            for (left, _), (_, left_ms) in pairwise(volume_history)
        ):
            raise BadUsage(
                "the cluster was backtracked while the clock was ahead, so that time may be before "
                "or after the backtrack; name an LSN, or use `boreal restore --archive`"
            )
    while wanted.lsn and parent in branches and _begins_after(branches[parent], wanted.lsn):
        parent = branches[parent].parent
    if parent in durable.superseded_volumes:
        raise BadUsage(
            "that state is from before a major version upgrade or a blue/green switchover; restore "
            "a snapshot, or use `boreal restore --archive`"
        )
    if parent not in durable.complete_volumes:
        raise BadUsage("the cluster left that state long ago, and it was deleted since")
    return parent


def is_inherited(durable: DurableState) -> bool:
    """Whether the assigned writer starts on data that only the cluster's source has written.

    That is so on the first volume of a clone, a restore or a physical import, and after a backtrack
    to before that began, until a writer has served there.
    """
    if durable.volume is None or any(
        each.outcome is Outcome.SERVED for each in durable.former_writers
    ):
        return False
    first, present = (
        durable.start_of(durable.volume_history[0][0]),
        durable.start_of(durable.volume),
    )
    return first is not None and present is not None and present <= first


def _begins_after(branch: Branch, lsn: Lsn) -> bool:
    return branch.point is not None and lsn < branch.point.lsn


def advance_volume_switch(view: ClusterView) -> Decision | None:
    """The next step of the volume switch; None if there is none, or it has to wait."""
    switching = view.switch
    if switching is None:
        return None
    match switching.switch.stage:
        case SwitchStage.FINDING:
            return _find(view, switching)
        case SwitchStage.MAKING:
            return _make(view, switching)
        case SwitchStage.LEAVING:
            if _has_no_writer(view):
                return EnterVolume()
            if switching.stage_s > LEAVE_S:
                return AbortVolumeSwitch(why="the writer does not step down")
        case SwitchStage.ARRIVING:
            pass  # it ends when a writer serves
    return None


def _has_no_writer(view: ClusterView) -> bool:
    """Whether no process is left that could acknowledge a commit on the present volume.

    A writer that served had fenced all its predecessors. One that ended earlier may not have.
    """
    writer = view.writer
    if holder_status(view, writer) is not HolderStatus.GONE:
        return False
    fenced = writer is None or writer.outcome is Outcome.SERVED
    return fenced or all(
        holder_status(view, former) is HolderStatus.GONE for former in view.former_writers
    )


def _find(view: ClusterView, switching: SwitchView) -> Decision | None:
    """Return the next decision in resolving a recovery target to a branch point; None to wait.

    A write quorum of storage nodes must know the point, since that many must create the branch.
    """
    wanted, answers = switching.switch.wanted, _on_one_parent([*switching.answers.values()])
    found = [answer.point for answer in answers if answer.point is not None]
    if not (wanted.lsn or wanted.unix_us or switching.parent_idle):
        # The present state: any write quorum includes a node with the last acknowledged commit, and
        # learns in a moment that it is durable.
        ends = [point.lsn for point in found]
        return FixTarget(lsn=max(ends)) if len(ends) >= view.rule.write else None
    final = [
        answer.point
        for answer in answers
        if answer.point is not None
        and (answer.log_goes_on or (switching.parent_idle and not answer.point.other_parent))
    ]
    if len(final) >= view.rule.write:
        return SetBranchPoint(point=_settled(final))
    if len(answers) == sum(node.alive for node in view.storage) >= view.rule.write:
        return _decide_unresolved(view, switching, answers, found)
    if switching.stage_s > FIND_S:
        return AbortVolumeSwitch(why="too few storage nodes say where that state ends")
    return None


def _on_one_parent(answers: Sequence[PointAnswer]) -> list[PointAnswer]:
    """Return the storage nodes' branch points, with a refusal in place of each one that names
    another parent volume than most do.
    """
    parents = Counter(each.point.other_parent for each in answers if each.point)
    refusal = PointAnswer(
        point=None,
        why="the clock was set, and the storage nodes disagree on which side of a backtrack that "
        "time is; try again, or name an LSN",
    )
    return [
        refusal if each.point and each.point.other_parent != parents.most_common(1)[0][0] else each
        for each in answers
    ]


def _decide_unresolved(
    view: ClusterView,
    switching: SwitchView,
    answers: Sequence[PointAnswer],
    found: Sequence[Point],
) -> Decision | None:
    """Accept a branch point, abort the volume switch or wait (None), when all live storage nodes
    have answered but too few are sure of the point.
    """
    if len(found) < view.rule.write:
        return AbortVolumeSwitch(why=_most_common([each for each in answers if each.point is None]))
    if switching.stage_s <= NOTHING_LATER_S:
        return None
    if view.volume is None or switching.switch.adopts:  # only a backtrack must undo something
        return SetBranchPoint(point=_settled(found))
    return AbortVolumeSwitch(why="nothing follows that state, so there is nothing to undo")


def _settled(points: Sequence[Point]) -> Point:
    """Combine the nodes' answers into one branch point, with the new volume's lineage.

    Some nodes may lack the end of a log that has no writer, but a write quorum together holds all
    that was acknowledged. They catch up from their peers before they create the branch.

    They fetch the newest bundle too. An older one would not do, because the nodes that have expired
    it may have deleted its pages and WAL.
    """
    furthest = max(points, key=lambda point: (point.lineage.last.epoch, point.lsn))
    own = EpochStart(Epoch(furthest.lineage.last.epoch + 1), furthest.lsn)
    return replace(
        furthest,
        bundle_end=max(point.bundle_end for point in points),
        lineage=Lineage((*furthest.lineage.entries, own)),
    )


def _make(view: ClusterView, switching: SwitchView) -> Decision | None:
    switch, nodes = switching.switch, view.storage
    bundle_end = switch.point.bundle_end if switch.point else 0
    why = why_branch_waits(
        view.rule,
        made={node.name for node in nodes if node.alive and dict(node.promised).get(switch.volume)},
        with_pages={node.name for node in nodes if node.keeps_pages},
        absent={node.name for node in nodes if not node.alive},
        past_point={
            node.name
            for node in nodes
            if (copy := node.copies.get(switch.parent)) and copy.history_from > bundle_end
        },
    )
    if not why:
        return LeaveVolume()
    return AbortVolumeSwitch(why=why) if switching.stage_s > MAKE_S else None


def _most_common(refusals: Sequence[PointAnswer]) -> str:
    ((why, _),) = Counter(answer.why for answer in refusals).most_common(1)
    return why
