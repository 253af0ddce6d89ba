"""Waits for a change of the leader key with an etcd watch."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from contextlib import suppress
from typing import Any, Final

import grpc

from boreal.concurrency.tasks import TaskGroup
from boreal.rpc.generated import etcd_pb2, etcd_pb2_grpc
from boreal.rpc.identity import PEER_NAME, Identity
from boreal.system.environment import NO_GRPC_PROXY
from control_plane.ha.etcd import EtcdAddress

_RETRY_S: Final = 0.3
_REWATCH_S: Final = 3.0
_OPTIONS: Final[list[tuple[str, Any]]] = [
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 3_000),
    ("grpc.http2.max_pings_without_data", 0),
    NO_GRPC_PROXY,
]
"""The gRPC keepalive options that detect a dead connection while the watch is idle."""


async def wait_for_change(
    address: EtcdAddress,
    identity: Identity | None,
    key: bytes,
    after: int,
    on_reported: Callable[[str], None],
) -> None:
    """Wait until `key` has changed in etcd since revision `after`. `on_reported` gets the etcd
    member that reported the change.

    It watches at every etcd member, in case one hangs. If one fails, it returns a little later, so
    that the caller watches that member again before the others fail too.
    """

    async def watch(member: str) -> None:
        if await _watch_member(address, member, identity, key, after):
            on_reported(member)
            return
        failed.add(member)
        await asyncio.sleep(_REWATCH_S if failed < set(address.members) else _RETRY_S)

    failed: set[str] = set()
    async with TaskGroup() as group:
        watching = {group.create_task(watch(member)) for member in address.members}
        _, pending = await asyncio.wait(watching, return_when=asyncio.FIRST_COMPLETED)
        for task in pending:
            task.cancel()


async def _watch_member(
    address: EtcdAddress, member: str, identity: Identity | None, key: bytes, after: int
) -> bool:
    """Wait for one etcd member to report a change of `key`, and return True; False if it is
    unreachable.
    """
    if address.encrypted and identity is not None:
        options = [*_OPTIONS, ("grpc.ssl_target_name_override", PEER_NAME)]
        credentials = identity.channel_credentials()
        channel = grpc.aio.secure_channel(member, credentials, options)
    else:
        channel = grpc.aio.insecure_channel(member, _OPTIONS)
    wanted = etcd_pb2.WatchCreateRequest(key=key, start_revision=after + 1)
    async with channel:
        with suppress(grpc.RpcError):
            watch: etcd_pb2_grpc.WatchAsyncStub = etcd_pb2_grpc.WatchStub(channel)
            async for answer in watch.Watch(iter([etcd_pb2.WatchRequest(create_request=wanted)])):
                if answer.events or answer.canceled:
                    return True
    return False
