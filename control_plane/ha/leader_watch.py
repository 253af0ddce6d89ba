"""Waits for a change of the leader key with an etcd watch."""

from __future__ import annotations

import asyncio
from contextlib import suppress
from typing import Any, Final

import grpc

from boreal.rpc.generated import etcd_pb2, etcd_pb2_grpc
from boreal.rpc.identity import PEER_NAME, Identity
from control_plane.ha.etcd import EtcdAddress

_RETRY_S: Final = 0.3
_KEEPALIVE: Final[list[tuple[str, Any]]] = [
    ("grpc.keepalive_time_ms", 10_000),
    ("grpc.keepalive_timeout_ms", 3_000),
]
"""Detects a dead connection while the watch is idle."""


async def wait_for_change(
    address: EtcdAddress, identity: Identity | None, key: bytes, after: int
) -> None:
    """Return once `key` has changed since revision `after`.

    It watches at every etcd member, in case one hangs. If none answers, it returns after a moment.
    """
    async with asyncio.TaskGroup() as group:
        watching = {
            group.create_task(_watch_member(address, member, identity, key, after))
            for member in address.members
        }
        pending = watching
        while pending:
            done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
            if any(task.result() for task in done):
                break
        else:
            await asyncio.sleep(_RETRY_S)
        for task in pending:
            task.cancel()


async def _watch_member(
    address: EtcdAddress, member: str, identity: Identity | None, key: bytes, after: int
) -> bool:
    """Whether the member reported a change; False if it is unreachable."""
    if address.encrypted and identity is not None:
        options = [*_KEEPALIVE, ("grpc.ssl_target_name_override", PEER_NAME)]
        credentials = identity.channel_credentials()
        channel = grpc.aio.secure_channel(member, credentials, options)
    else:
        channel = grpc.aio.insecure_channel(member, _KEEPALIVE)
    wanted = etcd_pb2.WatchCreateRequest(key=key, start_revision=after + 1)
    async with channel:
        with suppress(grpc.RpcError):
            watch: etcd_pb2_grpc.WatchAsyncStub = etcd_pb2_grpc.WatchStub(channel)
            async for answer in watch.Watch(iter([etcd_pb2.WatchRequest(create_request=wanted)])):
                if answer.events or answer.canceled:
                    return True
    return False
