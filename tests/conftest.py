"""Settings of every test."""

from __future__ import annotations

import gc
import os
import time
from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, settings
from xdist.remote import Producer
from xdist.scheduler import LoadScopeScheduling

from boreal.local.ports import PORTS_VARIABLE

# How long something takes says more about who else uses the machine than about the code.
settings.register_profile(
    "untimed", deadline=None, suppress_health_check=[HealthCheck.too_slow], max_examples=40
)
settings.load_profile("untimed")

_PORTS_A_WORKER = 3000
_CLUSTERS = 3
"""So many workers have a cluster, which needs processors; the tests of others wait more."""
_groups: dict[str, str] = {}
"""By file: what is run by one worker."""


def pytest_configure() -> None:
    """Give each of pytest's workers ports of its own: what one has stopped for a moment, another's
    cluster would take.
    """
    worker = os.environ.get("PYTEST_XDIST_WORKER", "").removeprefix("gw")
    os.environ.setdefault(PORTS_VARIABLE, "10000-32767")  # and no cluster takes port 5432
    if worker:  # whatever it has inherited from the process that starts the workers
        lowest = 10_000 + _PORTS_A_WORKER * (int(worker) % 7)
        os.environ[PORTS_VARIABLE] = f"{lowest}-{lowest + _PORTS_A_WORKER - 1}"


class _ByFile(LoadScopeScheduling):
    """Gives each file's tests to one worker, and those that share clusters to few."""

    def _split_scope(self, nodeid: str) -> str:
        file = nodeid.partition("::")[0]
        if "/e2e/mysql/" in file:
            return "MySQL cluster"
        if file not in _groups:
            shares = "/e2e/" in file
            _groups[file] = f"cluster {len(_groups) % _CLUSTERS}" if shares else file
        return _groups[file]


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """What one worker takes longest for comes first: at the end all others would wait for it."""
    items.sort(key=lambda item: item.path.name != "test_oracle.py")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup() -> None:
    """Skip the tests whose turn comes after a Unix time that .ci/run sets."""
    if time.time() > float(os.environ.get("BOREAL_TESTS_DEADLINE", "inf")):
        pytest.skip("not run, for lack of time (BOREAL_TESTS_DEADLINE)")


def pytest_xdist_make_scheduler(config: pytest.Config, log: Producer) -> _ByFile:
    """Say who runs what."""
    return _ByFile(config, log)


@pytest.fixture(scope="module", autouse=True)
def _leaks_told_where_they_are_made() -> Iterator[None]:
    """What a module's tests left open is warned of in that module, not in whichever runs later."""
    yield
    gc.collect()
    gc.freeze()  # or each collection would go through all that the modules before it have loaded
