"""How a cluster moves to another volume, one that begins as the present one, or a former one, was.

That is all a backtrack is: the present volume stays as it is, so that one can go forward again. The
new one is made while the cluster serves on; if it cannot be made, nothing has happened. A cluster
that begins as another one was does the same, but has nothing to leave. Then the
writer makes way, as in a planned failover, and once nothing of it runs the cluster lives on the new
volume. Nobody ever writes to the old one again: no epoch of it is given any more.

A writer that is lost is replaced first, on the old volume. So whoever may still run of it is fenced
before the cluster leaves.

Pure: the functions decide, the coordinator makes it durable (control_plane.cluster.decide).
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence
from dataclasses import replace
from typing import Final

from boreal.errors import BadUsage, NotNow
from boreal.quorum import EpochStart, Lineage
from boreal.types import Epoch, Lsn, VolumeId
from control_plane.cluster.branches import Branch
from control_plane.cluster.fate import Fate, fate_of
from control_plane.cluster.state import DurableState
from control_plane.cluster.view import (
    Aim,
    ClusterView,
    Decision,
    EnterVolume,
    GiveUpMove,
    LeaveVolume,
    MoveStage,
    MoveView,
    Outcome,
    Point,
    PointAnswer,
    SettlePoint,
    Wanted,
)

NOTHING_LATER_S: Final = 3.0
"""So long the storage nodes may take to hear of what was committed last."""
FIND_S: Final = 60.0
MAKE_S: Final = 120.0
LEAVE_S: Final = 30.0
"""A writer may have to be replaced meanwhile."""


def check_free(view: ClusterView) -> None:
    """Raise NotNow if the cluster cannot begin to move at this moment."""
    if view.volume is None:
        raise NotNow("there is no volume yet")
    if view.switchover is not None:
        raise NotNow(f"a failover to {view.switchover.target} is under way")
    if view.move is not None and view.move.move.stage is not MoveStage.ARRIVING:
        raise NotNow("a backtrack is under way")


def parent_of(durable: DurableState, wanted: Wanted, now_ms: int) -> VolumeId:
    """The volume of which `wanted` is a state: where the cluster lived then. BadUsage."""
    if durable.volume is None:
        raise BadUsage("there is no volume yet")
    if wanted.unix_us > now_ms * 1000:
        raise BadUsage("that time is still to come")
    parent, branches = durable.volume, durable.branches
    if wanted.unix_us:
        reigns = durable.reigns
        earlier = [each for each, from_ms in reigns if from_ms * 1000 <= wanted.unix_us]
        parent = earlier[-1] if earlier else reigns[0][0]
    while wanted.lsn and parent in branches and _begins_after(branches[parent], wanted.lsn):
        parent = branches[parent].parent
    if parent not in durable.complete_volumes:
        raise BadUsage("the cluster left that state long ago, and it was deleted since")
    return parent


def is_inherited(durable: DurableState) -> bool:
    """Whether the state that the appointed writer finds is still that of the cluster's parent.

    It is on a clone's first volume, and after a backtrack to before the clone was made, until a
    writer has served there.
    """
    if durable.volume is None or any(each.outcome is Outcome.SERVED for each in durable.formers):
        return False
    first, present = (
        durable.branches.get(durable.reigns[0][0]),
        durable.branches.get(durable.volume),
    )
    if first is None or first.point is None or present is None:
        return False
    return not _begins_after(present, first.point.lsn)


def _begins_after(branch: Branch, lsn: Lsn) -> bool:
    return branch.point is not None and lsn < branch.point.lsn


def pursue_move(view: ClusterView) -> Decision | None:
    """The next step of the move that is under way; None: there is none, or something is awaited."""
    moving = view.move
    if moving is None:
        return None
    match moving.move.stage:
        case MoveStage.FINDING:
            return _find(view, moving)
        case MoveStage.MAKING:
            return _make(view, moving)
        case MoveStage.LEAVING:
            if _nobody_writes(view):
                return EnterVolume()
            if moving.stage_s > LEAVE_S:
                return GiveUpMove(why="the writer does not make way")
        case MoveStage.ARRIVING:
            pass  # it ends when a writer serves
    return None


def _nobody_writes(view: ClusterView) -> bool:
    """Whether nothing runs any more that could acknowledge a commit on the present volume.

    A writer that served had fenced all before it. One that ended earlier may not have.
    """
    writer = view.writer
    if fate_of(view, writer) is not Fate.GONE:
        return False
    fenced = writer is None or writer.outcome is Outcome.SERVED
    return fenced or all(fate_of(view, former) is Fate.GONE for former in view.formers)


def _find(view: ClusterView, moving: MoveView) -> Decision | None:
    """Settle the point once a write quorum knows it: as many are to make the volume."""
    wanted, answers = moving.move.wanted, tuple(moving.answers.values())
    found = [answer.point for answer in answers if answer.point is not None]
    if not (wanted.lsn or wanted.unix_us or moving.parent_rests):
        # The present state. What was acknowledged is on some of so many nodes; that it is durable
        # they are told in a moment.
        ends = [point.lsn for point in found]
        return Aim(lsn=max(ends)) if len(ends) >= view.rule.write else None
    final = [
        answer.point
        for answer in answers
        if answer.point is not None and (answer.log_goes_on or moving.parent_rests)
    ]
    if len(final) >= view.rule.write:
        return SettlePoint(point=_settled(final, view.rule.write))
    if len(answers) == sum(node.alive for node in view.storage) >= view.rule.write:
        return _judge(view, moving, answers, found)
    if moving.stage_s > FIND_S:
        return GiveUpMove(why="too few storage nodes say where that state ends")
    return None


def _judge(
    view: ClusterView,
    moving: MoveView,
    answers: Sequence[PointAnswer],
    found: Sequence[Point],
) -> Decision | None:
    """Every node has answered, and too few know the point for certain."""
    if len(found) < view.rule.write:
        return GiveUpMove(why=_most_common([each for each in answers if each.point is None]))
    if moving.stage_s <= NOTHING_LATER_S:
        return None
    if view.volume is None:  # nothing was changed since, and a new cluster may begin with that
        return SettlePoint(point=_settled(found, view.rule.write))
    return GiveUpMove(why="nothing follows that state, so there is nothing to undo")


def _settled(points: Sequence[Point], write: int) -> Point:
    """The point that they amount to, with the lineage of the volume that begins there.

    Of a log that is at rest some may lack the end; whatever was acknowledged is among what so many
    have. They get the rest from the others before they make the volume.
    """
    furthest = max(points, key=lambda point: (point.lineage.last.epoch, point.lsn))
    bundle_ends = sorted((point.bundle_end for point in points), reverse=True)
    own = EpochStart(Epoch(furthest.lineage.last.epoch + 1), furthest.lsn)
    return replace(
        furthest,
        bundle_end=bundle_ends[write - 1],
        lineage=Lineage((*furthest.lineage.entries, own)),
    )


def _make(view: ClusterView, moving: MoveView) -> Decision | None:
    volume = moving.move.volume
    made = sum(
        node.alive and any(held == volume and epoch for held, epoch in node.promised)
        for node in view.storage
    )
    if made >= view.rule.write:
        return LeaveVolume()
    if moving.stage_s > MAKE_S:
        return GiveUpMove(why=f"only {made} storage nodes could make that state")
    return None


def _most_common(refusals: Sequence[PointAnswer]) -> str:
    ((why, _),) = Counter(answer.why for answer in refusals).most_common(1)
    return why
