"""One running cluster for the tests of a module; each leaves it whole for the next."""

from __future__ import annotations

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.local import LocalCluster
from tests.e2e.roles import settled
from tests.e2e.shared_cluster import SharedCluster


@pytest.fixture(scope="package")
def shared_cluster() -> Iterator[SharedCluster]:
    shared_cluster = SharedCluster()
    yield shared_cluster
    shared_cluster.discard()


@pytest.fixture(scope="module")
def cluster(
    request: pytest.FixtureRequest, shared_cluster: SharedCluster
) -> Iterator[LocalCluster]:
    """With as many readers as the module's READERS says, and a ledger for recording clients."""
    failed = request.session.testsfailed
    running = shared_cluster.acquire(getattr(request.module, "READERS", 0))
    running.query(shared_cluster.ledger)
    settled(running)
    yield running
    if request.session.testsfailed > failed:
        shared_cluster.discard()  # whatever ails it


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Tests with fleets of their own run first: an idle shared fleet takes a tenth of a core.

    Then modules that want as many readers follow each other.
    """
    here = Path(__file__).parent
    places = [at for at, item in enumerate(items) if here in item.path.parents]
    ours = sorted(
        (items[at] for at in places),
        key=lambda item: (item.path.parent, _shares_a_fleet(item), _readers(item)),
    )
    for at, item in zip(places, ours, strict=True):
        items[at] = item


def _shares_a_fleet(item: pytest.Item) -> bool:
    definitions = item._fixtureinfo.name2fixturedefs.values()
    return any(overrides[-1].scope == "package" for overrides in definitions)


def _readers(item: pytest.Item) -> int:
    module = item.getparent(pytest.Module)
    return getattr(module.obj if module else None, "READERS", 0)
