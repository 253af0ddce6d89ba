"""Has what was on a lost machine made again elsewhere."""

from __future__ import annotations

import asyncio
from datetime import UTC, datetime
from typing import Final, NoReturn

from boreal.errors import BorealError
from boreal.observability import logs
from kubernetes_operator.kubernetes import Namespace
from kubernetes_operator.lost_machines import Lost, is_excused, lost

_LOOK_S: Final = 10.0

_log = logs.Log()


async def replace_lost(namespace: Namespace, after_s: int) -> NoReturn:
    """Look for machines that have been away for so long, until cancelled."""
    started_at = datetime.now(UTC)
    excused_at: dict[str, datetime] = {}
    while True:
        await asyncio.sleep(_LOOK_S)
        try:
            pods, now = await namespace.pods(), datetime.now(UTC)
            # A pod tells since when it waits, but only why it waits now. A machine that reboots at
            # the end of a long drain must not count as away for all that time.
            excused_at = {
                (name := pod["metadata"]["name"]): (
                    now if is_excused(pod) else excused_at.get(name, started_at)
                )
                for pod in pods
            }
            for each in lost(pods, now, after_s, excused_at):
                await _make_again(namespace, each)
        except BorealError as error:
            _log.warning("what a lost machine had stays where it was", why=error.message)


async def _make_again(namespace: Namespace, gone: Lost) -> None:
    """Every step can be repeated."""
    for claim in gone.claims:
        await namespace.delete("v1", "PersistentVolumeClaim", claim)
    # Its machine cannot say that it has ended.
    await namespace.delete("v1", "Pod", gone.pod, grace_s=0)
    _log.warning("its machine is lost: made again elsewhere", pod=gone.pod, claims=gone.claims)
