"""Reads the storage nodes' state and disk usage for the fleet benchmarks."""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from bench.systems import Boreal
from bench.workspace import stored_bytes
from boreal.client.control import connect
from boreal.concurrency.waiting import wait_until
from boreal.errors import ProcessFailed
from boreal.local import cluster
from boreal.rpc.generated.fleet_pb2 import ListNodesResponse

MB = 1_000_000
_LONGEST_S = 3600.0


def listing(boreal: Boreal) -> ListNodesResponse:
    """List the storage nodes from this process, as `boreal storage list` would disturb a
    measurement.
    """

    async def ask() -> ListNodesResponse:
        async with connect(cluster.load(boreal.directory)) as control:
            return await control.storage.nodes()

    return asyncio.run(ask())


def disk_mb(boreal: Boreal) -> dict[str, float]:
    """The size of each node's directory."""
    nodes = cluster.load(boreal.directory).fleet.storage
    return {node.name: stored_bytes(boreal.directory / node.name) / MB for node in nodes}


def wait_for[T](condition: Callable[[], T | None], what: str, poll_s: float = 0.2) -> None:
    """Poll until `condition` holds. Raises ProcessFailed after an hour."""
    wait_until(
        condition,
        timeout_s=_LONGEST_S,
        otherwise=lambda: ProcessFailed(f"timed out waiting for {what}"),
        poll_s=poll_s,
    )
