"""Goal: PostgreSQL starts with every commit, whatever a power cut has left of its files.

Method: all processes are killed under the lab's ledger, and all local files are damaged.
"""

import pytest

from lab.workloads.ledger_run import LedgerRun
from tests.e2e.damaged_caches import assert_caches_are_rebuilt
from tests.support.file_damage import garbled, halved, zeroed


@pytest.mark.expects("restart", "failover")
@pytest.mark.parametrize(
    "damage", [zeroed, *(pytest.param(each, marks=pytest.mark.long) for each in (garbled, halved))]
)
def test_up_rebuilds_them(cluster, damage):
    with LedgerRun(cluster.dsn) as client:
        client.progress(30)
        assert_caches_are_rebuilt(cluster, damage)
        client.progress(5)
    assert client.violations() == []
