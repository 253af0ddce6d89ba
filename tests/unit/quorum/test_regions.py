"""Goal: switchovers, failovers and rejoins of regions lose nothing that a volume took for durable.

Method: the simulator of a global cluster, and then the same with one rule wrong, which must fail.
`make simulate` plays more seeds. One interleaving is too rare for seeds, and is played by hand.
"""

from collections import Counter

import pytest

from boreal.quorum import Lineage
from boreal.quorum.terms import Term, can_follow, divergence, next_term, term_start
from boreal.types import Epoch
from tests.support.quorum.region_volume import NODES, Appender, Final, Recovery, Violation, Volume
from tests.support.quorum.regions import RegionRules, run_global_seed

FIRST, SECOND = next_term(Term(0), 1), next_term(Term(0), 2)


def test_regions_are_promoted_and_rejoin_under_stale_replicators():
    seen = sum((run_global_seed(seed).seen for seed in range(100)), Counter())
    assert min(seen[each] for each in ("switchover", "failover", "in place", "diverged")) >= 10


class WithoutFence(RegionRules):
    def fence(self, volume, term, nodes):
        return {name: volume.nodes[name].state for name in nodes}


class WithoutTerms(WithoutFence):
    def first_epoch(self, term, highest):
        return Epoch(highest + 1)

    def deposed_by(self, promised, term):
        return False

    def can_follow(self, fenced, term, source):
        return False


class WithoutSeal(RegionRules):
    switchover_seals = False


class WithoutWait(RegionRules):
    switchover_waits = False


@pytest.mark.parametrize(
    ("rules", "seed", "breach"),
    [
        (WithoutTerms, 97, "truncates records that a node has indexed"),
        (WithoutFence, 125, "truncates records that a node has indexed"),
        (WithoutSeal, 10, "acknowledges records after its switchover"),
        (WithoutWait, 29, "lost acknowledged records"),
    ],
)
def test_a_wrong_rule_is_found(rules, seed, breach):
    run_global_seed(seed)
    with pytest.raises(Violation, match=breach):
        run_global_seed(seed, rules())


def promoted(term, at):
    return Lineage.of([(1, 0), (term_start(term) + 1, at)])


def test_a_volume_that_followed_the_loser_of_two_promotions_cannot_follow_the_winner():
    volume = Volume(Final((0,), Lineage.of([(1, 0)])))
    Appender(volume=volume, lineage=promoted(FIRST, 1), log=(0, 9)).ship(NODES[:2], 1)
    winner = promoted(SECOND, 4)
    fenced = volume.fence(term_start(SECOND), NODES[2:]).values()
    assert divergence(fenced, winner) is None
    assert not can_follow(fenced, FIRST, winner)

    # If it followed anyway, its own promotion would undo what its readers have shown.
    Appender(volume=volume, lineage=winner, log=(0, 1, 2, 3, 8)).ship(NODES[2:], 2)
    promotion = Recovery(volume=volume, epoch=term_start(next_term(SECOND)) + 1, on_durable=print)
    with pytest.raises(Violation, match="without records that were durable"):
        promotion.step(NODES[:4], 1)


def test_a_term_without_wal_in_the_source_does_not_count_as_seen():
    fenced = Volume(Final((0,), Lineage.of([(1, 0)]))).fence(term_start(SECOND), NODES).values()
    sealed = promoted(FIRST, 4).extended(term_start(SECOND) + 1, 4)
    assert can_follow(fenced, Term(0), sealed)
    assert not can_follow(fenced, FIRST, sealed)
