"""The fixtures of tests/support/compute_node/fixtures.py."""

from tests.support.compute_node.fixtures import pytest_asyncio_loop_factories

__all__ = ["pytest_asyncio_loop_factories"]
