"""Goal: every guard of a membership change is needed, and the simulator notices when one is missing.

Method: remove one guard at a time from a simulated fleet of seven to nine nodes, and look for the
first seed that ends in a breach of the expected kind. The same seed passes with the guard.
"""

from collections.abc import Collection, Mapping
from dataclasses import replace

import pytest

from boreal.errors import Internal
from boreal.quorum import SIX_WAY, DurabilityTracker, Members, RejoinBarrier, SegmentState
from boreal.types import Lsn, NodeName
from compute_node.storage.log_view import LogView
from tests.support.quorum.parts import FIRST_EPOCH, Group, Report, Violation
from tests.support.quorum.rules import Rules
from tests.support.quorum.simulator import run_fleet_seed

SEEDS = 20_000
"""More than any of them needs."""

States = Collection[SegmentState]


class AppendsUnchecked(Rules):
    def check_append_membership(self, state: SegmentState, membership_epoch: int) -> None:
        """As if the fast path knew no membership epoch."""


class FencesUnchecked(Rules):
    def check_call_membership(self, state: SegmentState, membership_epoch: int) -> None:
        """As if only appends were counted."""


class EpochNotDurable(Rules):
    def restarted(self, state: SegmentState) -> SegmentState:
        return replace(state, membership_epoch=0)


class BarrierFromAnyMember(Rules):
    """Also from those that still accept the former member list."""

    def barrier(self, others: States, since_epoch: int, *, replacing: bool) -> RejoinBarrier:
        return RejoinBarrier.of(SIX_WAY, others, replacing=replacing)


class BarrierFromThree(Rules):
    """Enough for the log, but not for the lease."""

    def barrier(self, others: States, since_epoch: int, *, replacing: bool) -> RejoinBarrier:
        return RejoinBarrier.of(SIX_WAY, others, since_epoch=since_epoch)


class NewMemberBeginsEmpty(Rules):
    """Like a first member whose segment is created late."""

    def clear(self, barrier: RejoinBarrier, state: SegmentState) -> SegmentState | None:
        if barrier.since_epoch:
            return SegmentState.created(FIRST_EPOCH, Lsn(0), barrier.membership_epoch)
        return barrier.clear(state)


class CaughtUpIsEnough(Rules):
    """The learner's copy counts as it is."""

    def clear(self, barrier: RejoinBarrier, state: SegmentState) -> SegmentState | None:
        if barrier.since_epoch:
            barrier = replace(barrier, position=state.position)
        return barrier.clear(state)


class PromiseNotTakenOver(Rules):
    def clear(self, barrier: RejoinBarrier, state: SegmentState) -> SegmentState | None:
        if barrier.since_epoch:
            barrier = replace(barrier, promised=state.promised)
        return barrier.clear(state)


class NewMemberNeverHeardTheWriter(Rules):
    barrier_counts_as_contact = False


class BarrierUnderAnOldView(Rules):
    barrier_needs_fresh_view = False


class RebuiltCopyForgetsTheEpoch(Rules):
    enforces_before_it_counts = False

    def clear(self, barrier: RejoinBarrier, state: SegmentState) -> SegmentState | None:
        return replace(barrier, membership_epoch=0).clear(state)


class LearnerKeepsItsFormerCopy(Rules):
    learner_drops_former_copy = False


class AnyReportAnnounces(Rules):
    """Also one about the copy that the node had before it left."""

    def may_announce(self, group: Group, report: Report) -> bool:
        return report.copying or report.counts


class GoneForgetsTheFirstPredecessor(Rules):
    def replacing(self, group: Group, *, gone: bool) -> bool:
        return not gone


class FormerMembersStayCounted(Rules):
    """Their fence answers, positions and lease contacts."""

    ignores_departed_answers = False

    def departed(self, before: Members, after: Members) -> set[NodeName]:
        return set()

    def set_members(self, tracker: DurabilityTracker, members: Members) -> None:
        """Without a list, the tracker takes whatever it is given."""


class MembersKnownByNameOnly(Rules):
    """A node that left and joined again keeps the acknowledgements of its former copy."""

    def departed(self, before: Members, after: Members) -> set[NodeName]:
        return before.keys() - after.keys()

    def set_members(self, tracker: DurabilityTracker, members: Members) -> None:
        tracker.set_members(dict.fromkeys(members, 0))


class LateAnswersCounted(Rules):
    ignores_departed_answers = False


class EvictionIgnoresPages(Rules):
    def evict(self, tracker: DurabilityTracker, limit_bytes: int, group: Group) -> None:
        tracker.evict(limit_bytes, group.members)


class EvictedSegmentTrims(Rules):
    """To its VDL, which may be inside a record."""

    def trim(self, state: SegmentState, floor: Lsn) -> SegmentState:
        return state.trim(min(floor, state.vdl))


class NoCopyFromFencedPeers(Rules):
    copies_from_fenced_peers = False


class ReaderCountsFencedSegments(Rules):
    """A new member may have copied log that its promise keeps from ever becoming durable."""

    def view(self, states: Mapping[NodeName, SegmentState]) -> LogView:
        unfenced = {n: replace(s, promised=s.lineage.last.epoch) for n, s in states.items()}
        return super().view(unfenced)
