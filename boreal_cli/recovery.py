"""`boreal recover`: has the control plane rebuild its catalog from the copy on the
storage nodes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from datetime import UTC, datetime
from typing import Final

from boreal.client.control import Place, RemoteCluster, connect, of_control_plane
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout
from boreal.errors import RecoveryNeeded, UnknownOutcome, Unreachable
from boreal.local import cluster
from boreal.operations.lifecycle import bring_up
from boreal.operations.up_options import UpOptions
from boreal.rpc.generated.recovery_pb2 import RecoverResponse
from boreal_cli import aws_recovery

_RESTART_S: Final = 10.0
_POLL_S: Final = 0.1

Echo = Callable[[str], None]


def recover_fleet(place: Place, echo: Echo, *, force: bool) -> None:
    """Rebuild the control plane's state from the storage nodes if necessary, and print the result.

    A local fleet serves SQL afterwards.
    """
    echo("comparing the control plane's state with the storage nodes' copies ...")
    if isinstance(place, RemoteCluster):
        asyncio.run(_recover(place, echo, force=force))
        return
    fleet = place.fleet.directory
    has_aws_records = aws_recovery.has_records(fleet)
    with suppress(RecoveryNeeded):  # the control plane and the storage nodes run by then
        bring_up(UpOptions(data_dir=fleet))
    result = asyncio.run(_recover(cluster.load(fleet), echo, force=force))
    if result.cause:
        for name in sorted({each.name for each in cluster.others(fleet)} - {*result.clusters}):
            echo(f"warning: {name} is not in the catalog; `boreal drop {name}` deletes its files")
        bring_up(UpOptions(data_dir=fleet))
        echo("SQL is served")
    if not has_aws_records:
        aws_recovery.recover_own(cluster.load(fleet), echo)


async def _recover(place: Place, echo: Echo, *, force: bool) -> RecoverResponse:
    async with connect(place) as control:
        result = await of_control_plane(
            _across_restart(lambda: control.recover(force=force)), place
        )
        if not result.cause:
            echo("the catalog is sound; nothing was changed")
            return result
        changed_at = datetime.fromtimestamp(result.unix_ms / 1000, UTC)
        echo(result.cause)
        echo(f"recovered the catalog as of its change at {changed_at:%Y-%m-%d %H:%M:%S} UTC")
        echo(f"clusters:  {', '.join(result.clusters)}")
        echo(f"snapshots: {', '.join(result.snapshots) or 'none'}")
        echo(f"the replaced files are in {result.former_state}")
        for warning in result.warnings:
            echo(f"warning: {warning}")
        await _across_restart(control.cluster_status)
        return result


async def _across_restart[T](call: Callable[[], Awaitable[T]]) -> T:
    """Retry a call while the control plane restarts into or out of its recovery mode."""
    timeout = LoadAwareTimeout(_RESTART_S)
    while True:
        try:
            return await call()
        except RecoveryNeeded, Unreachable, UnknownOutcome:
            if timeout.is_over():
                raise
        await asyncio.sleep(_POLL_S)
