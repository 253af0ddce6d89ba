"""Settings of every test."""

from __future__ import annotations

import gc
import os
import signal
from collections.abc import Iterator

import pytest
from hypothesis import HealthCheck, settings

from boreal.engines import locales
from boreal.local.ports import PORTS_VARIABLE
from boreal.model import like_aurora

pytest_plugins = ["tests.support.fixture_time", "tests.support.incidents", "tests.support.shuffle"]

# How long something takes says more about who else uses the machine than about the code.
settings.register_profile(
    "untimed",
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    max_examples=40,
    derandomize=True,
)
settings.load_profile("untimed")

NOT_LIKE_AURORA = (
    "tests/differential/",
    "tests/e2e/imports/",
    "tests/e2e/mysql/",
    "tests/e2e/postgres/",
    "tests/e2e/regions/",
    "tests/e2e/versions/",
    "tests/e2e/zero_etl/",
    "tests/released/",
)
"""The suites whose new fleets opt out, as those of `long` do. The marker `like_aurora` opts in."""


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    """A hook and no fixture, because it must come before the fleets of wider scopes."""
    opts_out = item.nodeid.startswith(NOT_LIKE_AURORA) or item.get_closest_marker("long")
    if opts_out and not item.get_closest_marker("like_aurora"):
        os.environ[like_aurora.VARIABLE] = "0"
    else:
        os.environ.pop(like_aurora.VARIABLE, None)


def pytest_configure() -> None:
    os.environ.setdefault(PORTS_VARIABLE, "10000-32767")  # so that no cluster takes port 5432
    os.environ["AWS_EC2_METADATA_DISABLED"] = "true"
    # A shell's background job ignores SIGINT, and so would the commands that tests interrupt.
    signal.signal(signal.SIGINT, signal.default_int_handler)


@pytest.fixture(scope="module", autouse=True)
def _leaks_told_where_they_are_made() -> Iterator[None]:
    """What a module's tests left open is warned of in that module, not in whichever runs later."""
    yield
    gc.collect()
    gc.freeze()  # or each collection would go through all that the modules before it have loaded


@pytest.fixture
def use_cache(monkeypatch):
    """A function that makes a directory Boreal's download cache for one test."""
    yield lambda directory: monkeypatch.setenv("XDG_CACHE_HOME", str(directory))
    locales.environment.cache_clear()  # it may name locales in that directory
