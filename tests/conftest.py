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

pytest_plugins = [
    "tests.support.fixture_time",
    "tests.support.incidents",
    "tests.support.sanitized_engines",
    "tests.support.shuffle",
]

# How long something takes says more about who else uses the machine than about the code.
settings.register_profile(
    "untimed",
    deadline=None,
    suppress_health_check=[HealthCheck.too_slow],
    max_examples=40,
    derandomize=True,
)
settings.load_profile("untimed")


def pytest_configure() -> None:
    os.environ.setdefault(PORTS_VARIABLE, "10000-32767")  # so that no cluster takes port 5432
    os.environ.pop(like_aurora.VARIABLE, None)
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
