"""The state machine that replaces one member of a protection group by another. Pure.

    (none) --BEGIN--> COPYING --ANNOUNCE--> ANNOUNCED --ENFORCE--> JOINING --FINISH--> (none)

CANCEL leads back from COPYING. From ANNOUNCED and JOINING there is no way back: a new member that
fails is replaced in turn, by another BEGIN.

`advance` depends only on the stored group and on what the nodes report, and the driver commits each
result before anyone hears of it. So a control plane that restarts between two steps goes on with
the next. Safety rests on the nodes (boreal/quorum/membership.py); the conditions here keep the
group available, and keep a predecessor's copies until its successor has its own.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from dataclasses import dataclass, replace
from enum import Enum
from typing import Final

from boreal.quorum import SIX_WAY
from boreal.quorum.membership import barrier_quorum
from boreal.types import NodeName
from control_plane.fleet import placement
from control_plane.fleet.model import Fleet, Group, GroupView, Joiner, Learner, NodeState, NodeView

ANNOUNCE_TIMEOUT_S: Final = 10.0
"""How long instances get to learn of new members before these are enforced. Storage nodes then
refuse an instance until it has.
"""
LEARNER_TIMEOUT_S: Final = 60.0
"""How long a storage node that is copying volumes to join a protection group may be silent before
another is chosen.
"""


class Action(Enum):
    """The transitions of a protection group's membership change."""

    BEGIN = "begin"
    CANCEL = "cancel"
    ANNOUNCE = "announce"
    ENFORCE = "enforce"
    RELAX = "relax"
    """Lower the quorum that must enforce a group's new members, because all replaced members are
    gone.
    """
    FINISH = "finish"


@dataclass(frozen=True, slots=True, kw_only=True)
class Transition:
    """One step of a membership change: the action, and the group's next durable state."""

    action: Action
    group: Group
    why: str = ""


@dataclass(frozen=True, slots=True)
class Wait:
    """The result when no step is possible now. `why` is empty if no step is needed."""

    why: str = ""


def advance(view: GroupView, fleet: Fleet, busy: Container[NodeName] = ()) -> Transition | Wait:
    """Return the next step of a group's membership change, or why it must wait.

    `busy` are the nodes that already copy as many groups at once as they may.
    """
    group = view.group
    joining = _join(view, fleet, group.joiner) if group.joiner else Wait()
    if isinstance(joining, Transition):
        return joining
    if group.learner:
        return _copy(view, fleet, group.learner)
    begun = _begin(view, fleet, busy)
    return begun if isinstance(begun, Transition) or begun.why else joining


def announced(group: Group, fleet: Fleet, leaving: NodeName, joining: NodeName) -> Group:
    """Return the group with `joining` replacing the member `leaving`, under a new epoch.

    The two may have the same name.
    """
    members = {name: since for name, since in group.members.items() if name != leaving}
    predecessors = _predecessors(group, leaving)
    replacing = _may_answer(fleet, predecessors)
    return replace(
        group,
        members=dict(sorted({**members, joining: group.epoch + 1}.items())),
        learner=None,
        joiner=Joiner(name=joining, predecessors=predecessors, replacing=replacing),
    )


def unsafe_reason(view: GroupView, fleet: Fleet, leaving: NodeName) -> str:
    """Why the member `leaving` cannot be replaced safely now; empty if it can."""
    group = view.group
    if group.joiner and group.joiner.name != leaving:
        return f"{group.joiner.name} is still joining"
    others = [fleet[name] for name in group.members if name != leaving]
    if stale := _stale_reason(view, fleet):
        return stale
    member = fleet[leaving]
    fewest = barrier_quorum(SIX_WAY, replacing=_may_answer(fleet, _predecessors(group, leaving)))
    for volume in view.volumes:
        # A member that still counts is not given up for a group without any reserve.
        needed = len(others) if member.is_sound(volume) or not _is_known(member) else fewest
        unsound = [node.name for node in others if not node.is_sound(volume)]
        if len(others) - len(unsound) < needed:
            hint = ""
            if member.lost and len(others) - len(unsound) >= SIX_WAY.read:
                hint = f". If {leaving} is destroyed, `boreal storage drain --gone` needs only 3"
            return (
                f"{needed} other members must have a sound copy of {volume}, and "
                f"{', '.join(unsound)} {'has' if len(unsound) == 1 else 'have'} none{hint}"
            )
    return ""


def no_successor_reason(fleet: Fleet, leaving: NodeView) -> str:
    """Return the message that explains why no node can take over the copies of `leaving`."""
    if target := fleet.get(NodeName(leaving.node.target)):
        return placement.unfit_reason(target, leaving) or (
            f"{target.name} has a copy already of a volume that {leaving.name} holds"
        )
    kind = "" if leaving.keeps_pages else "log-only "
    return (
        f"no other {kind}node in zone {leaving.zone} can take the copies of {leaving.name}; add "
        f"one with `boreal storage add --zone {leaving.zone}`"
    )


def _stale_reason(view: GroupView, fleet: Fleet) -> str:
    """Why the stored group is older than what its nodes report; empty if it is not.

    A membership epoch must not be given out twice, and a real member must not be made a learner.
    """
    for name in view.group.members:
        copies = fleet[name].copies
        for volume in view.volumes:
            if volume in copies and copies[volume].membership_epoch > view.group.epoch:
                return f"{volume} has had later members: the control plane's state is an old copy"
    return ""


def _is_known(node: NodeView) -> bool:
    return node.alive or node.lost


def _is_gone(node: NodeView) -> bool:
    return node.node.gone and not node.alive


def _predecessors(group: Group, leaving: NodeName) -> tuple[NodeName, ...]:
    """Return `leaving` and the members that left before it in the same unfinished change."""
    earlier = group.joiner.predecessors if group.joiner else ()
    return tuple(dict.fromkeys((*earlier, leaving)))


def _may_answer(fleet: Fleet, names: Iterable[NodeName]) -> bool:
    return not all(_is_gone(fleet[name]) for name in names)


def _urgency(node: NodeView) -> tuple[bool, bool]:
    """Return a sort key by which destroyed and silent members are replaced first.

    A live member can leave only after the silent ones were replaced.
    """
    return _is_gone(node), node.lost


def _draining(group: Group, fleet: Fleet) -> list[NodeView]:
    """The protection group's draining members that may be replaced next, the most urgent first."""
    members = [fleet[name] for name in group.members]
    if group.joiner:
        members = [node for node in members if node.name == group.joiner.name]
    draining = (node for node in members if node.node.state is NodeState.DRAINING)
    return sorted(draining, key=_urgency, reverse=True)


def _begin(view: GroupView, fleet: Fleet, busy: Container[NodeName]) -> Transition | Wait:
    group, why = view.group, ""
    if not all(_is_known(node) for node in fleet.values() if node.node.state is NodeState.ACTIVE):
        return Wait()  # the best successor may be about to report
    for leaving in _draining(group, fleet):
        found = placement.successors(fleet, leaving, group.members)
        if not found:
            why = why or no_successor_reason(fleet, leaving)
            continue
        if found[0].name in busy:  # another one would be faster, and end up with too much
            return Wait()
        if unfit := _stale_reason(view, fleet) or _no_source_reason(view, fleet):
            return Wait(unfit)
        learner = Learner(name=found[0].name, leaving=leaving.name)
        why = "it is silent" if leaving.node.automatic else "it is being drained"
        return Transition(action=Action.BEGIN, group=replace(group, learner=learner), why=why)
    return Wait(why)


def _no_source_reason(view: GroupView, fleet: Fleet) -> str:
    for volume in view.volumes:
        if sum(fleet[name].is_sound(volume) for name in view.group.members) < SIX_WAY.read:
            return f"fewer than {SIX_WAY.read} members have a sound copy of {volume}"
    return ""


def _copy(view: GroupView, fleet: Fleet, learner: Learner) -> Transition | Wait:
    group = view.group
    if why := _cancel_reason(group, fleet, learner):
        return Transition(action=Action.CANCEL, group=replace(group, learner=None), why=why)
    if view.unfinished and not fleet[learner.leaving].lost:
        return Wait(f"{view.unfinished[0]} is being created")
    if why := _behind_reason(view, fleet[learner.name]) or unsafe_reason(
        view, fleet, learner.leaving
    ):
        return Wait(why)
    after = announced(group, fleet, learner.leaving, learner.name)
    return Transition(action=Action.ANNOUNCE, group=after)


def _behind_reason(view: GroupView, learner: NodeView) -> str:
    """Why a storage node that is to join the group has not caught up on its volumes; empty if it
    has.
    """
    if not learner.alive:
        return f"{learner.name} does not report"
    for volume in view.volumes:
        copy = learner.copies.get(volume)
        if not (copy and copy.caught_up):
            return f"{learner.name} is copying {volume}"
    return "" if learner.knows_groups else f"{learner.name} has yet to report"


def _cancel_reason(group: Group, fleet: Fleet, learner: Learner) -> str:
    leaving, new = fleet[learner.leaving], fleet[learner.name]
    if leaving.node.state is not NodeState.DRAINING:
        return f"{leaving.name} stays"
    if leaving.node.target not in {"", new.name}:
        return f"{leaving.node.target} was chosen instead"
    if new.node.state is not NodeState.ACTIVE or new.alive:
        if unfit := placement.unfit_reason(new, leaving):
            return unfit
    elif new.silent_s > LEARNER_TIMEOUT_S and placement.successors(fleet, leaving, group.members):
        return f"{new.name} does not report"
    for other in _draining(group, fleet) if _is_known(leaving) else ():
        if _urgency(other) > _urgency(leaving) and placement.successors(
            fleet, other, group.members
        ):
            return f"{other.name} must be replaced first"
    return ""


def _join(view: GroupView, fleet: Fleet, joiner: Joiner) -> Transition | Wait:
    group, new = view.group, fleet[joiner.name]
    if group.enforced_epoch < group.epoch:
        if view.unaware and view.announced_s <= ANNOUNCE_TIMEOUT_S:
            return Wait(f"{', '.join(view.unaware)} must hear of the new members")
        return Transition(action=Action.ENFORCE, group=replace(group, enforced_epoch=group.epoch))
    # The word about a node of the joiner's name is not about its predecessor of that name.
    may_answer = new.name in joiner.predecessors or _may_answer(fleet, joiner.predecessors)
    if joiner.replacing and not may_answer:
        relaxed = replace(group, joiner=replace(joiner, replacing=False))
        return Transition(action=Action.RELAX, group=relaxed)
    if why := _uncounted_reason(view, new):
        return Wait(why)
    return Transition(action=Action.FINISH, group=replace(group, joiner=None))


def _uncounted_reason(view: GroupView, joiner: NodeView) -> str:
    """Why a group's new member does not yet count in the quorums of all its volumes; empty if it
    does.
    """
    if not joiner.alive:
        return f"{joiner.name} does not report"
    if view.unfinished:  # a predecessor may have acknowledged some of it
        return f"{view.unfinished[0]} is being created"
    for volume in view.volumes:
        copy = joiner.copies.get(volume)
        if not (copy and copy.sound and copy.membership_epoch >= view.group.epoch):
            why = f": {copy.failure}" if copy and copy.failure else ""
            return f"{joiner.name} does not count for {volume} yet{why}"
    return ""
