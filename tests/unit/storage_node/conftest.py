"""The fixtures of tests/support/storage_node/fixtures.py."""

from tests.support.storage_node.fixtures import control

__all__ = ["control"]
