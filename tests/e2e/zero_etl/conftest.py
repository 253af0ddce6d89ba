"""One fleet for all modules here, with a source cluster of each engine."""

from __future__ import annotations

from contextlib import ExitStack
from pathlib import Path

import pytest

from boreal.engines import MYSQL, POSTGRES
from boreal.engines.required_parameters import for_integration
from tests.e2e.clones import created
from tests.e2e.local import local_cluster
from tests.e2e.zero_etl.replicated import emptied
from tests.support.aws_account import Account


def required_settings(engine):
    """The options of `boreal create` that give a source what Aurora requires of it."""
    return [f"--setting={name}={value}" for name, value in for_integration(engine, {}).items()]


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


@pytest.fixture(scope="package")
def postgres_cluster(fleet):
    with created(fleet, "flow", "--pause-after=never", *required_settings(POSTGRES)) as cluster:
        yield cluster


@pytest.fixture(scope="package")
def mysql_cluster(fleet):
    options = ("--engine=mysql", "--pause-after=never", *required_settings(MYSQL))
    triggers = "--setting=log_bin_trust_function_creators=1"
    with created(fleet, "binlog-source", *options, triggers) as cluster:
        yield cluster


@pytest.fixture
def postgres(postgres_cluster):
    """The shared PostgreSQL cluster, without tables or integrations."""
    return emptied(postgres_cluster)


@pytest.fixture
def mysql(mysql_cluster):
    """The shared MySQL cluster, without tables or integrations."""
    return emptied(mysql_cluster)


def pytest_collection_modifyitems(items):
    """The manual's commands run first: they need a fleet that has had no warehouse."""
    first = Path(__file__).with_name("test_local_warehouse.py")
    places = [at for at, item in enumerate(items) if item.path.parent == first.parent]
    ordered = sorted((items[at] for at in places), key=lambda item: item.path != first)
    for at, item in zip(places, ordered, strict=True):
        items[at] = item
