"""Goal: a promoted replica volume loses nothing to a replicator that goes on, because of terms.

Method: the simulator with a source and a replica; then the same without terms, which must fail.
`make simulate` plays more seeds.
"""

import pytest

from boreal.quorum.terms import Term, next_term, term_of, term_start
from boreal.types import Epoch
from tests.support.quorum.parts import Violation
from tests.support.quorum.replica import run_replica_seed
from tests.support.quorum.rules import Rules


def test_a_promotion_outranks_every_epoch_of_its_source():
    last_of_source = Epoch(term_start(Term(1)) - 1)
    first = next_term(term_of(last_of_source))
    assert term_of(last_of_source) == 0
    assert term_start(first) > last_of_source
    assert term_of(Epoch(term_start(first) + 1)) == first


def test_two_regions_never_open_the_same_term():
    known = next_term(Term(0), region=255)
    assert known < next_term(known, region=0) < next_term(known, region=1)


def test_a_replica_is_promoted_under_late_replicators():
    runs = [run_replica_seed(seed) for seed in range(25)]
    copied = [run.acknowledged.keys() - run.own_epochs for run in runs]
    assert sum(len(epochs) >= 2 for epochs in copied) >= 2, "no replica followed a failover"


class WithoutTerms(Rules):
    def promotion_epoch(self, highest):
        return Epoch(highest + 1)


def test_without_terms_a_late_replicator_truncates_acknowledged_records():
    seed = 44  # about one in forty ends this way
    run_replica_seed(seed)
    with pytest.raises(Violation, match="lost records it was told are durable"):
        run_replica_seed(seed, WithoutTerms())
