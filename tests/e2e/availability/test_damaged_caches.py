"""Goal: PostgreSQL starts whatever a power cut has left of its files. Method: damage them all."""

import pytest

from tests.e2e.damaged_caches import assert_caches_are_rebuilt
from tests.support.file_damage import garbled, halved, zeroed


@pytest.mark.expects("restart", "failover")
@pytest.mark.parametrize(
    "damage",
    [
        zeroed,
        pytest.param(garbled, marks=pytest.mark.heavy),
        pytest.param(halved, marks=pytest.mark.long),
    ],
)
def test_up_rebuilds_them(cluster, damage):
    assert_caches_are_rebuilt(cluster, damage)
    cluster.boreal("settings", "work_mem=5MB")  # checked by a trial start, from a cached template
    cluster.boreal("settings", "--reset", "work_mem")
