"""The fixture of tests/support/aws_api/guarded.py."""

from tests.support.aws_api.guarded import aws

__all__ = ["aws"]
