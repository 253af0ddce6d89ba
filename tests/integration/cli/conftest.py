"""The fixtures of tests/support/cli/fixtures.py."""

from tests.support.cli.fixtures import config, directory

__all__ = ["config", "directory"]
