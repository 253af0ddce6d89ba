"""One PostgreSQL fleet for all modules here. Tests make clusters of their own in it.

    def test_it(create):
        shop = create("shop", "--capacity=0.5:4")  # a LocalCluster, dropped after the test

For a cluster that a whole module shares, use `created` of clusters.py in a fixture of its own.
"""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from tests.e2e.local import local_cluster
from tests.e2e.serverless.clusters import created
from tests.support.aws_account import Account


@pytest.fixture(scope="package")
def fleet():
    """Its first cluster has one serverless instance. Leave it so."""
    with local_cluster("--readers=0", "--capacity=0.5:4") as running:
        yield running


@pytest.fixture(scope="package")
def account(fleet):
    return Account(fleet.boreal("aws-env"))


@pytest.fixture
def create(fleet):
    """Takes the arguments of `created` after the fleet."""
    with ExitStack() as stack:
        yield lambda *arguments, **named: stack.enter_context(created(fleet, *arguments, **named))
