"""Turns a local cluster's IAM authentication on, without starting the AWS API."""

from __future__ import annotations

import asyncio

from aws_api.rds.attributes import set_options
from aws_api.rds.options import IAM_AUTHENTICATION
from boreal.client.control import connect
from boreal.names import FIRST


def enable_iam_authentication(config):
    """Store the option as ModifyDBCluster does."""

    async def enable():
        async with connect(config) as control:
            await control.catalog.update(
                config.name or FIRST, lambda spec: set_options(spec, {IAM_AUTHENTICATION: True})
            )

    asyncio.run(enable())
