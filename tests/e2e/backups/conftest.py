"""One fleet for all modules here, with an archive in a directory and a short archive timeout.

Its first cluster is backed up. Tests use tables and cluster names of their own, and leave the fleet
running. The helpers are in helpers.py.
"""

from __future__ import annotations

import itertools

import pytest

from tests.e2e.backups.helpers import archive_directory
from tests.e2e.local import local_cluster
from tests.support.incidents import fleet_logs

_numbers = itertools.count(1)


@pytest.fixture(scope="package")
def archive():
    """The directory of the fleet's archive; `archive.as_uri()` is its URL."""
    with archive_directory() as directory:
        yield directory


@pytest.fixture(scope="package")
def fleet(archive):
    options = ("--readers=0", "--postgres=bundled", f"--archive={archive}", "--archive-timeout=1s")
    with local_cluster(*options) as running:
        yield running


@pytest.fixture
def names(fleet):
    """Returns unused names for clusters and snapshots, which are dropped after the test."""
    given = []

    def unused():
        given.append(f"backup-{next(_numbers)}")
        return given[-1]

    async def drop(catalog):
        specs = [each.spec for each in (await catalog.listing()).entries if each.spec.name in given]
        for spec in specs:
            await catalog.delete(spec.name)
        for spec in specs:
            await catalog.wait_deleted(spec)

    yield unused
    fleet_logs.open_new()
    fleet.catalog(drop)


@pytest.fixture
def name(names):
    """One such name."""
    return names()
