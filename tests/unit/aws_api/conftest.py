"""The fixtures of tests/support/aws_api/fixtures.py."""

from tests.support.aws_api.fixtures import notifying, rds, subscriber, topic

__all__ = ["notifying", "rds", "subscriber", "topic"]
