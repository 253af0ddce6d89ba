"""The steps that restores and cross-region copies share: retries, progress and the final report."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final, NoReturn

from boreal.concurrency.tasks import Backoff
from boreal.errors import BorealError, DiskFull, Failed
from boreal.observability import logs
from boreal.rpc.edge import calling, volume_ref
from boreal.rpc.generated import control_pb2
from compute_node.replicator.replica_job import ReplicaJob
from compute_node.replicator.replica_volume import ReplicaVolume

_FIRST_RETRY_S: Final = 0.25
_MAX_RETRY_S: Final = 5.0
_WATCH_S: Final = 1.0
_REPORT_S: Final = 10.0


_log = logs.Log()


async def retry[T](job: ReplicaJob, step: Callable[[], Awaitable[T]]) -> T:
    """Retry `step` until it succeeds, and return its result. Raises no retryable error.

    Meanwhile its last failure is reported as the job's error.
    """
    backoff, state = Backoff(_FIRST_RETRY_S, _MAX_RETRY_S), job.state
    while True:
        try:
            result = await step()
        except DiskFull as error:
            # Another attempt would fill the disk again, which other clusters write to.
            raise Failed(f"{error.message}. Make room, and try again") from error
        except BorealError as error:
            if not error.retryable:
                raise
            if error.message != state.error:
                name = job.task.spec.name
                _log.warning("a replica volume waits", cluster=name, why=error.message)
            state.error = error.message
        else:
            state.error = ""
            return result
        await backoff.wait()


async def watch(job: ReplicaJob, volume: ReplicaVolume) -> NoReturn:
    """Keep reporting, as the job's error, which storage nodes the volume is waiting for."""
    state, before = job.state, ""
    while True:
        await asyncio.sleep(_WATCH_S)
        now = volume.waiting_for
        if now and before:  # not a reconnect that takes a moment
            state.error = now
        elif before and state.error == before:
            state.error = ""
        before = now


async def report_created(
    job: ReplicaJob, volume: ReplicaVolume, request: control_pb2.VolumeCreatedRequest
) -> None:
    """Report the filled volume to the control plane. It sets the volume and the cluster in
    `request`.
    """
    request.volume.CopyFrom(volume_ref(volume.storage.volume, volume.storage.epoch))
    request.cluster = job.task.spec.name
    with calling("the control plane", "VolumeCreated"):
        await job.context.control.VolumeCreated(request, timeout=_REPORT_S)
