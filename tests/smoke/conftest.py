"""One fleet with a cluster of each engine. A test that takes `cluster` runs on both."""

import pytest

from boreal.local.cluster import directory_of
from tests.e2e.local import local_cluster
from tests.e2e.mysql.cluster import MysqlCluster


@pytest.fixture(scope="package")
def postgres():
    """The fleet's first cluster."""
    with local_cluster("--retention=1", "--archive-timeout=1s", long_path=True) as running:
        yield running


@pytest.fixture(scope="package")
def mysql(postgres):
    postgres.boreal("create", "shop", "--engine=mysql", "--pause-after=never")
    return MysqlCluster(directory_of(postgres.directory, "shop"))


@pytest.fixture(params=["postgres", "mysql"])
def cluster(request):
    return request.getfixturevalue(request.param)


def pytest_collection_modifyitems(items):
    """The README's commands are for a new cluster, so they come first."""
    items.sort(key=lambda item: item.path.name != "test_readme.py")
