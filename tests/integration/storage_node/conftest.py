"""The fixtures of tests/support/storage_node/fixtures.py."""

from tests.support.storage_node.fixtures import control, recorded_run

__all__ = ["control", "recorded_run"]
