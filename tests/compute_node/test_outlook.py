"""When a read that no node served is given up.

Goal: nodes that live are waited for, those that are gone or refuse are not; a read without which a
PostgreSQL ends waits for both, but not for what nobody keeps any more. Method: the rule is pure;
its values.
"""

from __future__ import annotations

import pytest

from boreal.errors import (
    BelowLogStart,
    BorealError,
    CorruptData,
    IngestStopped,
    LineageNotAdopted,
    NotIndexedYet,
    UnknownOutcome,
    Unreachable,
)
from boreal.types import NodeName
from compute_node.storage.retry_state import RetryState

ONE, TWO = NodeName("sn-1"), NodeName("sn-2")


def stalled_for_s(*errors: BorealError, vital: bool = False) -> float:
    """After a minute in which both nodes failed so, one error a second."""
    outlook = RetryState(vital=vital, now=0.0)
    for second in range(1, 61):
        for name in (ONE, TWO):
            outlook.failed(name, errors[second % len(errors)], float(second))
    return outlook.stalled_for_s(60.0)


@pytest.mark.parametrize(
    ("error", "query_s", "vital_s"),
    [
        (UnknownOutcome("silent"), 0, 0),
        (Unreachable("gone"), 60, 0),
        (LineageNotAdopted("was away"), 60, 0),
        (NotIndexedYet("stands still", indexed_lsn=7), 59, 0),
        (NotIndexedYet("only being copied", indexed_lsn=0), 60, 0),
        (CorruptData("checksum"), 60, 60),
        (IngestStopped("an unknown record"), 60, 60),
        (BelowLogStart("dropped"), 60, 60),
    ],
    ids=lambda value: value.code if isinstance(value, BorealError) else "",
)
def test_late_is_not_dead(error: BorealError, query_s: float, vital_s: float) -> None:
    assert stalled_for_s(error) == query_s
    assert stalled_for_s(error, vital=True) == vital_s


def test_an_index_that_comes_nearer_is_waited_for() -> None:
    outlook = RetryState(vital=False, now=0.0)
    for second in range(1, 61):
        outlook.failed(ONE, Unreachable("gone"), float(second))
        outlook.failed(TWO, NotIndexedYet("behind", indexed_lsn=second), float(second))
        assert outlook.stalled_for_s(float(second)) == 0
    outlook.failed(TWO, NotIndexedYet("made anew", indexed_lsn=3), 70.0)
    assert outlook.stalled_for_s(70.0) == 10


def test_what_one_node_dropped_is_not_waited_for_on_the_others() -> None:
    dropped, silent = BelowLogStart("dropped"), UnknownOutcome("silent")
    assert stalled_for_s(dropped, silent, vital=True) == 60
