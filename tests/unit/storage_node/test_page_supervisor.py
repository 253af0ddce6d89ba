"""Goal: page processes that share a machine are not woken at the same instant, and none is late."""

from __future__ import annotations

import itertools

import pytest

from boreal.types import NodeName
from storage_node.log.page_supervisor import WAKE_INTERVAL_SECONDS, until_wake_up


@pytest.mark.parametrize("now", [0.0, 17.13, 86_400.05])
def test_six_nodes_wake_at_different_times(now: float) -> None:
    waits = [until_wake_up(NodeName(f"sn-{number}"), now) for number in range(1, 7)]
    assert all(0 < wait <= WAKE_INTERVAL_SECONDS for wait in waits)
    turns = sorted((now + wait) % WAKE_INTERVAL_SECONDS for wait in waits)
    gaps = [after - before for before, after in itertools.pairwise(turns)]
    assert min(gaps) > WAKE_INTERVAL_SECONDS / 15


def test_wake_ups_are_periodic() -> None:
    name = NodeName("sn-4")
    first = 5.0 + until_wake_up(name, 5.0)
    assert until_wake_up(name, first + 0.001) == pytest.approx(WAKE_INTERVAL_SECONDS - 0.001)
    assert until_wake_up(name, first - 0.001) == pytest.approx(0.001)
