"""The log key of an AWS API in a container, which it keeps in its own directory.

A local fleet has one key for all its processes instead (boreal.local.log_encryption).
"""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import NoReturn

from aws_api.rds.context import RdsContext
from boreal.security.encryption import Keys
from boreal.security.log_key import LogKey


async def keep_key(context: RdsContext, key: LogKey, master_key: Path) -> NoReturn:
    """Create the log key once the catalog has an encrypted cluster. If it exists, wrap it with the
    present master key, which completes a rotation.
    """
    while not (key.exists() or _has_encrypted_cluster(context)):
        await context.wait_for_listing(after=context.watched)
    key.store(Keys(file=master_key))
    await asyncio.Future[NoReturn]()


def _has_encrypted_cluster(context: RdsContext) -> bool:
    clusters = context.watched.clusters.values() if context.watched else ()
    return any(each.spec.encrypted or each.state.encrypted for each in clusters)
