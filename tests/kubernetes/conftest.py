"""One installation for all tests that run against the API server."""

import pytest

from boreal.engines.postgres.installation import bundled
from tests.kubernetes.installation import installation


@pytest.fixture(scope="package")
def installed():
    bundled()  # a pod resolves no outside names, so it cannot download
    with installation() as made:
        made.install()
        try:
            made.wait_serving("main", "db-1")
        except AssertionError:
            print(made.node.logs())
            raise
        yield made


@pytest.fixture
def k8s(installed):
    """The installation. The report of a failed test shows the pods' logs."""
    yield installed
    installed.node.held.clear()
    print(installed.node.logs())
