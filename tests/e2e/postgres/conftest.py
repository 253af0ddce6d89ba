"""One fleet for the modules here. Those with readers must not assume that db-1 writes."""

from __future__ import annotations

import pytest

from tests.e2e.shared_cluster import SharedCluster


class ClusterWithSettings(SharedCluster):
    """Started with the settings that test_settings.py looks for, and with those that Aurora needs
    for logical decoding and two-phase commit.
    """

    options = (
        *SharedCluster.options,
        "--setting=work_mem=17MB",
        "--setting=shared_preload_libraries=vector",
        "--setting=rds.logical_replication=1",
        "--setting=max_prepared_transactions=100",
    )
    any_writer = True


@pytest.fixture(scope="package")
def shared_cluster():
    shared_cluster = ClusterWithSettings()
    yield shared_cluster
    shared_cluster.discard()
