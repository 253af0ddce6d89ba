"""One PostgreSQL fleet for all modules here. Tests make clusters of their own in it.

    def test_it(create):
        shop = create("shop", "--capacity=0.5:4")  # a LocalCluster, dropped after the test

The first cluster runs an older build of PostgreSQL 16, for the tests of upgrades. The clusters that
modules share are defined here, so that a test that waits for an alarm can create them meanwhile.
"""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from tests.e2e.clones import created
from tests.e2e.local import local_cluster
from tests.e2e.serverless.builds import NEW, OLD
from tests.support.aws_account import Account


@pytest.fixture(scope="package")
def fleet():
    """Its first cluster has one serverless instance. Leave it so."""
    with local_cluster("--readers=0", "--capacity=0.5:4", f"--postgres={OLD}") as running:
        running.boreal("engines", "add", NEW)
        yield running


@pytest.fixture(scope="package")
def account(fleet):
    return Account(fleet.boreal("aws-env"))


@pytest.fixture
def create(fleet):
    """Takes the arguments of `created` after the fleet."""
    with ExitStack() as stack:
        yield lambda *arguments, **named: stack.enter_context(created(fleet, *arguments, **named))


@pytest.fixture(scope="package")
def postgres(fleet):
    """A writer and a reader, of the default version."""
    with created(fleet, "current", "--capacity=0.5:4") as cluster:
        cluster.boreal("add-reader")
        yield cluster


@pytest.fixture(scope="package")
def mysql(fleet):
    with created(fleet, "mysql-shop", "--engine=mysql", "--capacity=0.5:8") as cluster:
        cluster.boreal("settings", "boreal.scale_down_delay=2")
        yield cluster


@pytest.fixture
def prepare(request):
    """Set up the named fixture now, if a selected test needs it."""

    def set_up(name):
        if any(name in item.fixturenames for item in request.session.items):
            request.getfixturevalue(name)

    return set_up
