"""Deletes backups from the archive in the background.

A request is a record until the archive no longer has the backup, so it outlasts a restart of the
service and an outage of the store.
"""

from __future__ import annotations

import asyncio
from typing import Final, NoReturn

from aws_api.rds.context import RdsContext
from aws_api.records import BackupDeletion
from boreal.concurrency.tasks import Backoff
from boreal.errors import BadUsage, BorealError
from boreal.observability import logs

_RETRY_S: Final = 1.0
_LONGEST_RETRY_S: Final = 60.0

_log = logs.Log()


def request(context: RdsContext, uid: str) -> None:
    """Request the deletion of a backup by its uid. Its catalog entry must be gone or going."""
    context.records.put(BackupDeletion(name=uid))
    context.deletion_requested.set()


async def run(context: RdsContext) -> NoReturn:
    """Carry out the requested deletions of backups, and retry those that fail, until cancelled."""
    backoff = Backoff(_RETRY_S, _LONGEST_RETRY_S)
    while True:
        context.deletion_requested.clear()
        done = await carry_out(context)
        try:
            async with asyncio.timeout(None if done else backoff.delay_s):
                await context.deletion_requested.wait()
        except TimeoutError:
            backoff.increase()
        else:
            backoff.reset()


async def carry_out(context: RdsContext) -> bool:
    """Try each requested deletion of a backup once. Return whether all succeeded."""
    succeeded = True
    for each in context.records.every(BackupDeletion):
        try:
            await _delete(context, each.name)
        except BorealError as error:
            _log.warning("cannot delete a backup yet", uid=each.name, why=error.message)
            succeeded = False
        else:
            context.records.drop(each)
    return succeeded


async def _delete(context: RdsContext, uid: str) -> None:
    try:
        await context.control.backups.delete(uid)
    except BadUsage:  # there is none, or it is still being written
        if any(each.spec.uid == uid for each in (await context.control.backups.listing()).backups):
            raise
    for each in [each for each in context.archive.backups if each.spec.uid == uid]:
        context.archive.backups.remove(each)
