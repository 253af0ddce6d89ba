"""The fixtures of tests/support/compute_node/fixtures.py."""

from tests.support.compute_node.fixtures import (
    driver,
    fake_engine,
    library,
    original,
    pytest_asyncio_loop_factories,
    volume,
)

__all__ = [
    "driver",
    "fake_engine",
    "library",
    "original",
    "pytest_asyncio_loop_factories",
    "volume",
]
