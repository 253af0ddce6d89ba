"""Tells the control plane why this instance does not run, for the clients that wait for it."""

from __future__ import annotations

from typing import Final

from boreal.errors import BorealError
from boreal.observability import logs
from boreal.rpc.edge import calling, open_channel
from boreal.rpc.generated import control_pb2, control_pb2_grpc
from compute_node.config import ComputeConfig

_TIMEOUT_S: Final = 2.0

_log = logs.Log()


async def report_start_failure(config: ComputeConfig, error: Exception) -> None:
    """Report the error that ended an incarnation or the agent. It is tried once."""
    text = str(error) or type(error).__name__
    request = control_pb2.StartFailureReport(
        cluster=config.cluster,
        instance=config.name,
        error=text.encode(errors="replace").decode(),  # a path need not be UTF-8
        retryable=isinstance(error, BorealError) and error.retryable,
    )
    try:
        async with open_channel(config.control, bulk=False) as channel:
            stub: control_pb2_grpc.ControlAsyncStub = control_pb2_grpc.ControlStub(channel)
            with calling("the control plane", "ReportStartFailure"):
                await stub.ReportStartFailure(request, timeout=_TIMEOUT_S)
    except BorealError as unsent:
        _log.debug("a failed start was not reported", reason=unsent.message)
