"""A control plane for the operator to talk to: the real process, with played members."""

from __future__ import annotations

import asyncio
import signal
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from boreal.client.control import ControlClient, RemoteCluster, connect
from tests.control_plane.test_clusters import Fleet
from tests.control_plane.test_control_process import control_process
from tests.support.ports import free_ports


@asynccontextmanager
async def control_plane(directory: Path) -> AsyncIterator[ControlClient]:
    """One whose first cluster has a volume."""
    (port,) = free_ports(1)
    async with control_process(directory, port, signal.SIGKILL) as members:
        fleet = Fleet(members.stub)
        storage = asyncio.create_task(fleet.storage.run())
        try:
            await fleet.begin()
            async with connect(RemoteCluster(control_address=f"127.0.0.1:{port}")) as remote:
                yield remote
        finally:
            storage.cancel()
            await asyncio.wait([storage])


async def names(control: ControlClient) -> set[str]:
    """Of all clusters and snapshots but the first."""
    return {each.name for each in await control.clusters()} - {"main"}
