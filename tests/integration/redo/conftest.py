"""The fixtures of tests/support/redo/fixtures.py."""

from tests.support.redo.fixtures import judged, pytest_terminal_summary

__all__ = ["judged", "pytest_terminal_summary"]
