"""Goal: a promotion outranks every epoch of its source. `test_regions.py` shows why it must."""

from boreal.quorum.terms import Term, next_term, term_of, term_start
from boreal.types import Epoch


def test_a_promotion_outranks_every_epoch_of_its_source():
    last_of_source = Epoch(term_start(Term(1)) - 1)
    first = next_term(term_of(last_of_source))
    assert term_of(last_of_source) == 0
    assert term_start(first) > last_of_source
    assert term_of(Epoch(term_start(first) + 1)) == first


def test_two_regions_never_open_the_same_term():
    known = next_term(Term(0), region=255)
    assert known < next_term(known, region=0) < next_term(known, region=1)
