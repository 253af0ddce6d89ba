"""The fixtures of tests/support/control_plane/fixtures.py."""

from tests.support.control_plane.fixtures import pytest_asyncio_loop_factories

__all__ = ["pytest_asyncio_loop_factories"]
