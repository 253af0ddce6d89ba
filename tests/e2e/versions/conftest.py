"""One fleet of PostgreSQL 17, with an archive and logical replication. Tests work on clones of its
first cluster.
"""

from __future__ import annotations

import itertools

import pytest

from boreal.rpc.generated.catalog_pb2 import BlueGreenChange
from tests.e2e.backups.helpers import archive_directory, cluster_of
from tests.e2e.local import local_cluster
from tests.support.aws_account import Account
from tests.support.incidents import fleet_logs

_numbers = itertools.count(1)


@pytest.fixture(scope="package")
def archive():
    with archive_directory() as directory:
        yield directory


@pytest.fixture(scope="package")
def fleet(archive):
    options = ("--readers=0", f"--archive={archive}", "--archive-timeout=1s")
    settings = ("--setting=shared_buffers=32MB", "--setting=rds.logical_replication=1")
    with local_cluster(*options, *settings, long_path=True) as running:
        yield running


@pytest.fixture(scope="package")
def rds(fleet):
    return Account(fleet.boreal("aws-env")).client("rds")


@pytest.fixture
def name(fleet):
    """An unused name. All clusters and snapshots but the first cluster go after the test."""

    async def drop(catalog):
        specs = [
            each.spec for each in (await catalog.listing()).entries if each.spec.name != "main"
        ]
        for spec in specs:
            if spec.HasField("blue_green"):
                delete = BlueGreenChange.Delete()
                await catalog.change_blue_green(BlueGreenChange(name=spec.name, delete=delete))
        for spec in specs:
            await catalog.delete(spec.name)
        for spec in specs:
            await catalog.wait_deleted(spec)

    yield f"shop{next(_numbers)}"
    fleet_logs.open_new()
    fleet.catalog(drop)


@pytest.fixture
def shop(fleet, name):
    fleet.boreal("clone", name)
    return cluster_of(fleet, name)
