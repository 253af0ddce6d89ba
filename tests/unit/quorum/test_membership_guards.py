"""Goal: every guard of a membership change is needed, and the simulator notices its absence.

Method: remove one guard at a time from a simulated fleet of seven to nine nodes, and look for the
first seed that ends in a breach of the expected kind. Where seeds are too rare, a script
leads to the breach, and passes with the guard.
"""

from collections.abc import Callable, Collection, Mapping
from dataclasses import replace

import pytest

from boreal.errors import Internal
from boreal.quorum import SIX_WAY, DurabilityTracker, Members, RejoinBarrier, SegmentState
from boreal.types import Lsn, NodeName
from compute_node.storage.log_view import LogView
from tests.support.quorum.parts import FIRST_EPOCH, Group, Report, Violation
from tests.support.quorum.rules import Rules
from tests.support.quorum.script import Script, node
from tests.support.quorum.simulator import last, run_fleet_seed

SEEDS = 3000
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


class RecoveryReadsAnyCopy(Rules):
    """Also one that was rebuilt after the node answered the fence."""

    def still_holds(self, state: SegmentState, fenced: SegmentState) -> bool:
        return True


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


@pytest.mark.parametrize(
    ("wrong", "likely_seed"),
    [
        (AppendsUnchecked, 0),
        (FencesUnchecked, 0),
        (EpochNotDurable, 3),
        (BarrierFromAnyMember, 1),
        (BarrierFromThree, 2),
        (NewMemberBeginsEmpty, 0),
        (CaughtUpIsEnough, 9),
        (PromiseNotTakenOver, 3),
        (NewMemberNeverHeardTheWriter, 97),
        (RebuiltCopyForgetsTheEpoch, 22),
        (LearnerKeepsItsFormerCopy, 1),
        (AnyReportAnnounces, 1),
        (FormerMembersStayCounted, 4),
        (MembersKnownByNameOnly, 146),
        (LateAnswersCounted, 15),
        (RecoveryReadsAnyCopy, 86130),
        (EvictionIgnoresPages, 31),
        (NoCopyFromFencedPeers, 82),
    ],
)
def test_a_missing_guard_is_noticed(wrong: type[Rules], likely_seed: int) -> None:
    """`likely_seed` only saves time."""

    def hunt() -> None:
        for seed in (likely_seed, *range(SEEDS)):
            run_fleet_seed(seed, wrong())

    with pytest.raises((Violation, Internal)):
        hunt()


def barrier_from_three_former_members(script: Script) -> None:
    """sn-1 has heard of no change, and loses a commit that the former members never saw."""
    script.replace(6, 7, "2345")
    script.replace(5, 8, "2347")
    script.replace(4, 9, "2378")
    script.simulation.compute.learn(script.first, script.world.group)
    script.write(script.first, "1278")
    script.lose(1)
    script.rejoin(1, "456")


def successor_destroyed_before_it_joined(script: Script) -> None:
    """That sn-7 is gone says nothing about sn-6, which is alive beside sn-4 and sn-5."""
    script.announce(6, 7)
    script.announce(7, 8, gone=True)
    script.heartbeat("123")
    script.rejoin(8, "123")


def power_loss_after_eviction(script: Script) -> None:
    """sn-6 has the first part of a durable record when it is evicted."""
    simulation, slow = script.simulation, script.world.segments[node(6)]
    script.work(script.first, "123456")
    script.write(script.first, "12345", size=100)
    script.first.unreachable = ()
    simulation.compute.work(script.first, last)
    simulation.deliver_all()
    simulation.compute.send_floor(script.first, [slow.name], limit_bytes=10)
    simulation.deliver_all()
    simulation.nodes.lose_power(slow)


def two_copies_of_a_doomed_record(script: Script) -> None:
    """A record is on two nodes when a writer plans without it; then two more copy it."""
    script.write(script.first, "45")
    script.plan("1236")
    script.replace(6, 7, "1245")
    script.lose(3)
    script.heartbeat("3")
    assert script.rejoin(3, "125")
    script.world.reader.group = script.world.group
    script.simulation.compute.view(last)


@pytest.mark.parametrize(
    ("wrong", "steps", "breach"),
    [
        (BarrierUnderAnOldView, barrier_from_three_former_members, "without what was acknowledged"),
        (GoneForgetsTheFirstPredecessor, successor_destroyed_before_it_joined, "still accept"),
        (EvictedSegmentTrims, power_loss_after_eviction, "below the log's start"),
        (ReaderCountsFencedSegments, two_copies_of_a_doomed_record, "does not have"),
    ],
)
def test_a_guard_for_a_rare_interleaving_is_needed(
    wrong: type[Rules], steps: Callable[[Script], None], breach: str
) -> None:
    script = Script(Rules())
    steps(script)
    script.simulation.settle()
    with pytest.raises((Violation, Internal), match=breach):
        steps(Script(wrong()))


def test_a_new_member_joins_only_once_a_stale_writer_cannot_renew_its_lease() -> None:
    script = Script(Rules())
    script.announce(6, 7)
    script.heartbeat("123")
    assert not script.rejoin(7, "123")
    script.write(script.first, "456")
    assert script.first.lease_until > script.world.now, "three nodes still renew it"
    script.heartbeat("4")
    assert script.rejoin(7, "1234")
    script.world.now += 10
    script.write(script.first, "456")
    assert script.first.lease_until < script.world.now
