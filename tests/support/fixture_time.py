"""A pytest plugin that reports how much of a test's time went to fixtures that it shares.

pytest counts a module's or a package's fixture towards the first test that needs it. Without this,
`make presubmit` would expect to save that time by leaving out that test.
"""

from __future__ import annotations

import time
from collections.abc import Generator

import pytest

SHARED_FIXTURES_PROPERTY = "shared_fixtures_s"
_setups_s: list[float] = []


@pytest.hookimpl(wrapper=True)
def pytest_fixture_setup(fixturedef: pytest.FixtureDef[object]) -> Generator[None, object, object]:
    began, outer = time.monotonic(), len(_setups_s)
    try:
        return (yield)
    finally:
        if fixturedef.scope != "function":
            _setups_s[outer:] = [time.monotonic() - began]  # includes those that it requested


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_teardown(item: pytest.Item) -> None:
    if _setups_s:
        item.user_properties.append((SHARED_FIXTURES_PROPERTY, round(sum(_setups_s), 3)))
        _setups_s.clear()
