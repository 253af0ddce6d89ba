"""One installation for all tests that run against the API server, and one on real kubelets."""

import pytest

from boreal.engines.majors import DEFAULT
from boreal.engines.postgres.installation import bundled, of_version
from tests.kubernetes import kind
from tests.kubernetes.installation import installation


@pytest.fixture(scope="package")
def installed():
    bundled()  # a pod resolves no outside names, so it cannot download
    of_version(DEFAULT.bundled)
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


@pytest.fixture(scope="session")
def dsn():
    """Boreal runs on real kubelets. The connection string of the writer of `main`."""
    with kind.kind_cluster():
        yield kind.main_dsn()


@pytest.fixture
def client(dsn, request):
    """A ledger client of a healthy `main` on real kubelets, which writes throughout the test."""
    kind.wait_healthy()
    with kind.ledger(dsn) as ledger:
        yield ledger
    stall = f"longest write stall {ledger.longest_stall_s():.1f} s"
    print(f"\n{request.node.name}: none of {len(ledger.commits)} commits lost, {stall}")
