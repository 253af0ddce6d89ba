"""Takes the calls of every PostgreSQL instance's sessions from its agent."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import Final, NoReturn

from grpc import aio

from aws_api.agents import for_each_agent
from aws_api.rds.context import RdsContext
from aws_api.rds.resources import Cluster, Instance
from aws_api.sql_calls import frames
from aws_api.sql_calls.access import Access, AccessDenied
from aws_api.sql_calls.frames import Backend
from aws_api.sql_calls.operations import OPERATIONS
from aws_api.wire.errors import AwsError
from boreal.engines import POSTGRES
from boreal.errors import BorealError, Refused
from boreal.rpc.generated.aws_tunnel_pb2 import TunnelBytes
from boreal.rpc.generated.aws_tunnel_pb2_grpc import AwsTunnelStub

_INSUFFICIENT_PRIVILEGE: Final = "42501"
_INVALID_PARAMETER_VALUE: Final = "22023"
_EXTERNAL_ROUTINE_EXCEPTION: Final = "38000"


async def serve(context: RdsContext) -> NoReturn:
    """Run until cancelled."""

    def wanted(instance: Instance) -> bool:
        return instance.cluster.engine.catalog_name == POSTGRES

    await for_each_agent(context, "serving aws_s3", wanted, partial(_accept, context))


async def _accept(context: RdsContext, instance: Instance, channel: aio.Channel) -> None:
    """Keep one `Accept` waiting, and serve each session in a task of its own."""
    stub, serving = AwsTunnelStub(channel), set[asyncio.Task[None]]()
    try:
        while True:
            call = stub.Accept()
            try:
                first = await call.read()
            except asyncio.CancelledError:
                call.cancel()
                raise
            if not isinstance(first, TunnelBytes):
                return
            task = asyncio.create_task(_serve_session(context, instance, first.cluster, call))
            serving.add(task)
            task.add_done_callback(serving.discard)
    finally:
        for task in serving:
            task.cancel()
        await asyncio.gather(*serving, return_exceptions=True)


async def _serve_session(
    context: RdsContext,
    instance: Instance,
    cluster: str,
    call: aio.StreamStreamCall[TunnelBytes, TunnelBytes],
) -> None:
    backend, task = Backend(call), asyncio.current_task()
    # A cancelled statement ends the call, and with it the wait for the emulator.
    call.add_done_callback(lambda _: task and task.cancel())
    try:
        with suppress(aio.AioRpcError, asyncio.InvalidStateError):  # the session has left
            try:
                await _perform(_access(context, instance, cluster), backend)
            except (BorealError, AwsError) as error:
                await backend.send_fields(frames.ERROR, _sqlstate(error), error.message)
            await backend.finish()
    finally:
        call.cancel()


async def _perform(access: Access, backend: Backend) -> None:
    operation, *arguments, _ = (await backend.receive())[1].decode(errors="replace").split("\0")
    await OPERATIONS[operation](access, backend, arguments)


def _access(context: RdsContext, instance: Instance, name: str) -> Access:
    """An address may have passed to another cluster's agent."""
    found = context.watched.entries.get(name) if context.watched else None
    if not isinstance(found, Cluster) or found.resource_id != instance.cluster.resource_id:
        raise AccessDenied("the AWS API does not know this instance; try again")
    return Access(context, found)


def _sqlstate(error: Exception) -> str:
    if isinstance(error, AccessDenied | AwsError):
        return _INSUFFICIENT_PRIVILEGE
    return _INVALID_PARAMETER_VALUE if isinstance(error, Refused) else _EXTERNAL_ROUTINE_EXCEPTION
