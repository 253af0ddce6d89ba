"""A pytest plugin whose option `--shuffle=SEED` finds tests that depend on the order of others."""

from __future__ import annotations

import random
from pathlib import Path

import pytest

_TESTS = Path(__file__).parents[1]
_INDEPENDENT = (_TESTS / "unit", _TESTS / "integration")
"""Elsewhere the tests of a file share a fleet, and may be the steps of one scenario."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--shuffle",
        metavar="SEED",
        help="Shuffle the files of each directory, and in unit and integration also their tests.",
    )


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Runs first, so that other hooks still group the tests that share a fixture."""
    if (seed := config.getoption("shuffle")) is None:
        return

    def position(item: pytest.Item) -> list[float]:
        nodes = item.listchain()
        if item.get_closest_marker("in_order") or not any(
            map(item.path.is_relative_to, _INDEPENDENT)
        ):
            nodes = nodes[: nodes.index(item.getparent(pytest.Module)) + 1]
        return [random.Random(f"{seed}/{node.nodeid}").random() for node in nodes]

    items.sort(key=position)
