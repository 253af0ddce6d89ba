"""Goal: the rules of membership changes and eviction, one at a time.

Method: small states written out by hand. The simulator tests how the rules work together.
"""

from dataclasses import replace

import pytest

from boreal.errors import Internal, QuorumUnavailable, StaleMembership
from boreal.quorum import (
    SIX_WAY,
    DurabilityTracker,
    Lineage,
    RejoinBarrier,
    SegmentState,
    departed,
)
from boreal.types import Epoch, Lsn, NodeName

A, B, C, D, E, F, G = map(NodeName, "ABCDEFG")
FIRST = dict.fromkeys((A, B, C, D, E, F), 0)
SECOND = {**dict.fromkeys((A, B, C, D, E), 0), G: 1}
LIMIT = 100


def segment(scl: int = 0, membership_epoch: int = 0) -> SegmentState:
    return replace(SegmentState.created(Epoch(1), Lsn(0), membership_epoch), scl=Lsn(scl))


def tracker_at(kept_from: int | None = None, start: int = 0, **scls: int) -> DurabilityTracker:
    kept = None if kept_from is None else Lsn(kept_from)
    tracker = DurabilityTracker(SIX_WAY, Lsn(start), kept_from=kept)
    tracker.set_members(FIRST)
    for name, scl in scls.items():
        tracker.adopted(NodeName(name), Lsn(scl))
    return tracker


def test_only_an_older_membership_epoch_is_refused() -> None:
    state = segment().enforce(2).enforce(1)
    state.check_membership(2)
    state.check_membership(3)
    with pytest.raises(StaleMembership) as refusal:
        state.check_membership(1)
    assert refusal.value.details["membership_epoch"] == 2


def test_every_transition_keeps_the_membership_epoch() -> None:
    lineage = Lineage.of([(1, 0), (2, 0)])
    state = segment(membership_epoch=3).fence(Epoch(2)).adopt(Epoch(2), lineage)
    state = state.append(Epoch(2), Lsn(0), 50, Lsn(40)).state.trim(Lsn(30))
    assert state.membership_epoch == 3


def test_a_node_that_joined_again_has_departed() -> None:
    assert departed(FIRST, SECOND) == {F}
    assert departed(FIRST, FIRST | {F: 2}) == {F}


@pytest.mark.parametrize(("replacing", "needed"), [(True, 4), (False, 3)])
def test_a_new_member_counts_only_peers_that_enforce_its_epoch(
    replacing: bool, needed: int
) -> None:
    others = [segment(90), *[segment(50, 1)] * needed]
    with pytest.raises(QuorumUnavailable, match="enforce membership epoch 1"):
        RejoinBarrier.of(SIX_WAY, others[:-1], since_epoch=1, replacing=replacing)
    barrier = RejoinBarrier.of(SIX_WAY, others, since_epoch=1, replacing=replacing)
    assert barrier.clear(segment(49)) is None
    assert barrier.clear(segment(50)) == segment(50, 1)


def test_the_acks_of_a_departed_member_complete_no_quorum() -> None:
    tracker = tracker_at(A=50, B=50, F=50)
    assert tracker.set_members(SECOND) == {F}
    assert tracker.adopted(G, Lsn(50)) == 0
    assert tracker.set_members(FIRST) == set(), "an older list is ignored"
    assert tracker.adopted(C, Lsn(50)) == 50
    with pytest.raises(Internal):
        tracker.adopted(F, Lsn(50))


def test_a_member_is_evicted_only_while_it_lacks_more_than_the_limit() -> None:
    tracker = tracker_at(A=500, B=500, C=500, D=500, E=400, F=399)
    assert (tracker.evict(LIMIT, FIRST), tracker.held_everywhere) == ({F}, 400)
    tracker.acked(F, Lsn(450))
    assert tracker.evict(LIMIT, FIRST) == set()


def test_of_three_members_with_pages_none_is_evicted() -> None:
    tracker = tracker_at(A=500, B=500, C=500, D=500, E=20, F=10)
    assert (tracker.evict(LIMIT, FIRST), tracker.held_everywhere) == ({E, F}, 500)
    assert (tracker.evict(LIMIT, {A, E, F}), tracker.held_everywhere) == (set(), 10)
    assert (tracker.evict(LIMIT, {A, C, E}), tracker.held_everywhere) == ({F}, 20)


def test_eviction_leaves_a_write_quorum() -> None:
    tracker = tracker_at(kept_from=0, start=500, A=500, B=500, C=500)
    assert len(tracker.evict(LIMIT, FIRST)) == 2
    assert tracker.held_everywhere is None


@pytest.mark.parametrize(("kept_from", "held"), [(None, None), (300, 500)])
def test_a_member_that_never_reported_lags_from_the_kept_log(
    kept_from: int | None, held: int | None
) -> None:
    tracker = tracker_at(kept_from, start=450, A=500, B=500, C=500, D=500, E=500)
    tracker.evict(LIMIT, FIRST)
    assert tracker.held_everywhere == held


@pytest.mark.parametrize("copying", [F, G])
def test_a_new_copy_gets_the_whole_limit_once(copying: NodeName) -> None:
    tracker = tracker_at(A=500, B=500, C=500, D=500, E=500, F=10)
    tracker.set_members(SECOND if copying == G else FIRST)
    for scl, evicted in ((500, set()), (600, set()), (601, {copying})):
        for name in (A, B, C, D, E):
            tracker.acked(name, Lsn(scl))
        tracker.lost(copying)
        assert tracker.evict(LIMIT, FIRST) == evicted
