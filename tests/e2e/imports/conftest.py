"""One fleet for all modules here. Each test imports into a new cluster, which is then dropped."""

from __future__ import annotations

import itertools

import pytest

from tests.e2e.local import local_cluster

_numbers = itertools.count(1)


@pytest.fixture(scope="package")
def fleet():
    with local_cluster("--readers=0", "--postgres=bundled") as running:
        yield running


@pytest.fixture
def name(fleet):
    """An unused name for a cluster. The cluster is dropped after the test, if it exists."""
    chosen = f"imported-{next(_numbers)}"
    yield chosen
    if fleet.catalog(lambda catalog: catalog.find(chosen)):
        fleet.boreal("drop", chosen, "--yes")
