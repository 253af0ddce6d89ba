"""One fleet for all modules here. A cluster is created when the first test takes it.

A test that takes `aurora` or `plain` runs on PostgreSQL 17, and in `long` on 16 and 18. It leaves
their instances and parameter groups as they were, and gives its SQL objects names of its own. A
test that changes more creates a cluster for itself with `clusters`. The same holds for the
MySQL fixtures.
"""

from __future__ import annotations

import pytest

from tests.e2e.conformance.clusters import VERSION_84, Clusters
from tests.e2e.local import local_cluster


@pytest.fixture(scope="package")
def fleet():
    with local_cluster("--readers=0", "--postgres=bundled") as running:
        yield running


@pytest.fixture(scope="package")
def clusters(fleet):
    return Clusters(fleet)


@pytest.fixture(
    scope="package", params=[17, *(pytest.param(x, marks=pytest.mark.long) for x in (16, 18))]
)
def major(request):
    return request.param


@pytest.fixture(scope="package")
def aurora(clusters, major):
    """A PostgreSQL cluster with the defaults: a writer and a reader."""
    return clusters.postgres(f"aurora{major}", major=major, readers=1)


@pytest.fixture(scope="package")
def plain(clusters, major):
    """A PostgreSQL cluster with boreal.like_aurora=0: only a writer."""
    return clusters.postgres(f"plain{major}", major=major, like_aurora=False)


@pytest.fixture(scope="package")
def mysql_aurora(clusters):
    """An Aurora MySQL 3.08.2 cluster with the defaults: a writer and a reader."""
    return clusters.mysql("mysql-aurora", readers=1)


@pytest.fixture(scope="package")
def mysql_plain(clusters):
    """An Aurora MySQL 3.08.2 cluster with boreal.like_aurora=0: only a writer."""
    return clusters.mysql("mysql-plain", like_aurora=False)


@pytest.fixture(scope="package")
def mysql_aurora_84(clusters):
    """An Aurora MySQL 8.4 cluster with the defaults: only a writer. For `long` tests."""
    return clusters.mysql("mysql-aurora84", version=VERSION_84)
