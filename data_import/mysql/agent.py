"""Calls ControlImport on the agent of the new cluster's writer."""

from __future__ import annotations

import asyncio
import time
from dataclasses import dataclass

from boreal.client.control import ControlClient, Place, connect, of_control_plane
from boreal.concurrency.load_aware_timeout import stretched_s
from boreal.errors import NotNow, NotWriter, Unreachable
from boreal.rpc.edge import calling
from boreal.rpc.generated import compute_pb2_grpc
from boreal.rpc.generated.compute_pb2 import ControlImportRequest, ImportChannel, ImportSource

_DEADLINE_S = 60.0
_WRITER_S = 15.0
"""How long a call waits for a failover to end."""
_POLL_S = 0.2


@dataclass(frozen=True, slots=True)
class Agent:
    """A client for the agent of whichever instance is the cluster's writer."""

    place: Place
    cluster: str

    def call(
        self, action: ControlImportRequest.Action.ValueType, source: ImportSource | None = None
    ) -> ImportChannel:
        """Have the agent act on the replication channel, and return the channel's new state.

        Raises NotNow if no writer can be reached.
        """
        return asyncio.run(self._call(ControlImportRequest(action=action, source=source)))

    async def _call(self, request: ControlImportRequest) -> ImportChannel:
        deadline = time.monotonic() + stretched_s(_WRITER_S)
        async with connect(self.place) as control:
            while True:
                try:
                    return await self._attempt(control.of(self.cluster), request)
                except (NotNow, NotWriter, Unreachable) as error:  # nothing was done
                    if time.monotonic() > deadline:
                        raise NotNow(
                            f"{error.message}. An import from MySQL needs the writer's agent: run "
                            "it where the instances' addresses can be reached"
                        ) from None
                await asyncio.sleep(_POLL_S)

    async def _attempt(
        self, control: ControlClient, request: ControlImportRequest
    ) -> ImportChannel:
        status = await of_control_plane(control.cluster_status(), self.place)
        found = [each for each in status.instances if each.status.instance == status.writer]
        if not found:
            raise NotWriter(f"{self.cluster} has no writer")
        async with control.open_channel(found[0].address) as channel:
            stub: compute_pb2_grpc.ComputeAsyncStub = compute_pb2_grpc.ComputeStub(channel)
            with calling(status.writer, "ControlImport"):
                return await stub.ControlImport(request, timeout=stretched_s(_DEADLINE_S))
