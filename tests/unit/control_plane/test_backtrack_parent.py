"""Goal: a time never leads to a volume that the cluster had left, even if the clock was set back.

Method: `parent_of` on the history of a cluster that was backtracked once.
"""

from types import SimpleNamespace

import pytest

from control_plane.cluster.volume_switch import RecoveryTarget, parent_of


@pytest.mark.parametrize(("switched_ms", "parent"), [(40, "new"), (60, "left"), (10**9, "new")])
def test_a_switch_that_is_dated_in_the_future_has_happened(switched_ms, parent):
    durable = SimpleNamespace(
        volume="new",
        branches={},
        volume_history=(("left", 0), ("new", switched_ms)),
        complete_volumes={"left", "new"},
    )
    assert parent_of(durable, RecoveryTarget(lsn=0, unix_us=50_000), now_ms=100) == parent
