"""Which volume a backtrack's target time refers to. Pure."""

from types import SimpleNamespace

import pytest

from boreal.errors import BadUsage
from control_plane.cluster.view import RecoveryTarget
from control_plane.cluster.volume_switch import parent_of


def test_a_time_is_refused_if_a_backtrack_under_a_fast_clock_may_precede_it():
    history = (("a", 0), ("b", 100), ("c", 900))
    state = SimpleNamespace(
        volume="c", volume_history=history, branches={}, complete_volumes=set("abc")
    )
    assert parent_of(state, RecoveryTarget(lsn=0, unix_us=50_000), now_ms=300) == "a"
    assert parent_of(state, RecoveryTarget(lsn=0, unix_us=200_000), now_ms=1000) == "b"
    with pytest.raises(BadUsage, match="name an LSN"):
        parent_of(state, RecoveryTarget(lsn=0, unix_us=200_000), now_ms=300)
