"""An in-memory `RdsContext.warehouse`, and a namespace's policy as in AWS's tutorial."""

from __future__ import annotations

import json

from aws_api.names import ACCOUNT
from boreal.errors import Unreachable


class FakeWarehouse:
    """It reports what a test puts into `statuses`."""

    def __init__(self):
        self.exists = False
        self.down = False
        self.statuses = {}
        self.dropped = []

    async def ensure(self):
        self.exists = True

    async def integrations(self):
        self._check_running()
        return self.statuses

    async def drop_namespace(self, namespace):
        self._check_running()
        self.dropped.append(namespace)

    def _check_running(self):
        if self.down or not self.exists:
            raise Unreachable("warehouse cannot be reached")


def authorizing(source_arn, operator="StringEquals", **changes):
    """`changes` replace elements of the first statement."""
    source = {
        "Effect": "Allow",
        "Principal": {"Service": "redshift.amazonaws.com"},
        "Action": ["redshift:AuthorizeInboundIntegration"],
        "Condition": {operator: {"aws:SourceArn": source_arn}},
    }
    account = {
        "Effect": "Allow",
        "Principal": {"AWS": f"arn:aws:iam::{ACCOUNT}:root"},
        "Action": "redshift:CreateInboundIntegration",
    }
    return json.dumps({"Version": "2012-10-17", "Statement": [source | changes, account]})
