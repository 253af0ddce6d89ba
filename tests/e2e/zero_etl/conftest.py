"""One fleet for all modules here. Tests make clusters and integrations of their own in it."""

from __future__ import annotations

from contextlib import ExitStack

import pytest

from tests.e2e.local import local_cluster
from tests.e2e.serverless.clusters import created
from tests.support.aws_account import Account


@pytest.fixture(scope="package")
def fleet():
    """Its first cluster is an empty PostgreSQL without readers. Leave it so."""
    with local_cluster("--readers=0") as running:
        yield running


@pytest.fixture(scope="package")
def account(fleet):
    return Account(fleet.boreal("aws-env"))


@pytest.fixture
def create(fleet):
    """Takes the arguments of `created` after the fleet."""
    with ExitStack() as stack:
        yield lambda *arguments, **named: stack.enter_context(created(fleet, *arguments, **named))
