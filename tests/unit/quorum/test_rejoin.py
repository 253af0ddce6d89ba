"""What a segment that lost everything must hold before it counts again.

That this is enough, and less is not, tests/simulation shows.
"""

from __future__ import annotations

import pytest

from boreal.errors import QuorumUnavailable
from boreal.quorum import SIX_WAY, Lineage, RejoinBarrier, SegmentState
from boreal.types import Epoch, Lsn

ONE = Lineage.of([(1, 0)])
TWO = Lineage.of([(1, 0), (2, 50)])


def state(lineage: Lineage, scl: int, promised: int = 0) -> SegmentState:
    epoch = Epoch(promised or lineage.last.epoch)
    return SegmentState(promised=epoch, lineage=lineage, start=Lsn(0), scl=Lsn(scl), vdl=Lsn(0))


def test_three_other_segments_must_answer() -> None:
    others = [state(TWO, 60)] * 2
    with pytest.raises(QuorumUnavailable, match="2 other"):
        RejoinBarrier.of(SIX_WAY, others)
    assert RejoinBarrier.of(SIX_WAY, [*others, state(ONE, 90)]).position == (2, 60)


def test_it_must_hold_what_the_best_of_them_holds() -> None:
    barrier = RejoinBarrier.of(
        SIX_WAY, [state(TWO, 60), state(TWO, 70), state(ONE, 90), state(TWO, 50)]
    )
    assert barrier.clear(state(TWO, 69)) is None
    assert barrier.clear(state(ONE, 95)) is None
    assert barrier.clear(state(TWO, 70)) == state(TWO, 70)
    later = Lineage.of([(1, 0), (2, 50), (3, 65)])
    assert barrier.clear(state(later, 66)) == state(later, 66)


def test_it_promises_what_they_promised() -> None:
    barrier = RejoinBarrier.of(
        SIX_WAY, [state(TWO, 60), state(TWO, 60, 5), state(TWO, 60), state(TWO, 60, 3)]
    )
    assert barrier.clear(state(TWO, 60)) == state(TWO, 60, 5)
    assert barrier.clear(state(TWO, 60, 7)) == state(TWO, 60, 7)
