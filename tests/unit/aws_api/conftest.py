"""The fixtures of tests/support/aws_api/fixtures.py."""

from tests.support.aws_api.fixtures import rds

__all__ = ["rds"]
