"""One fleet for the modules here. Those with readers must not assume that db-1 writes."""

from __future__ import annotations

import pytest

from tests.e2e.shared_cluster import SharedCluster


class ShortRetentionCluster(SharedCluster):
    """Keeps little WAL, so that recovery is tested with garbage collection at work."""

    options = (*SharedCluster.options, "--retain-log-mib=16", "--history-size=0")
    any_writer = True


@pytest.fixture(scope="package")
def shared_cluster():
    shared_cluster = ShortRetentionCluster()
    yield shared_cluster
    shared_cluster.discard()
