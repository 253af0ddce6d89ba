"""Dependencies shared by the replicator's jobs."""

from __future__ import annotations

import time
import uuid
from collections import defaultdict
from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass

from boreal.rpc.generated import control_pb2, control_pb2_grpc
from boreal.types import Epoch, VolumeId
from compute_node.replicator.access import Access
from compute_node.replicator.config import ReplicatorConfig
from compute_node.replicator.links import Links
from compute_node.storage.volume_client import VolumeClient


@dataclass(slots=True)
class Traffic:
    """Bytes between two regions."""

    wal_bytes: int = 0
    transferred_bytes: int = 0
    """After compression, with bundles and base images."""


class Context:
    """The configuration, the control plane, the storage nodes, archives and linked regions."""

    def __init__(
        self, config: ReplicatorConfig, control: control_pb2_grpc.ControlAsyncStub
    ) -> None:
        self.config = config
        self.control = control
        self.access = Access(config)
        self.links = Links()
        self.incarnation = uuid.uuid4().hex
        self.fleet = ""
        """The fleet's id; empty until the control plane has answered."""
        self.members: Sequence[control_pb2.StorageNode] = ()
        """The storage nodes, as the control plane last reported them."""
        self.received: defaultdict[str, Traffic] = defaultdict(Traffic)
        """What each member of a global cluster has got, by its cluster's uid."""
        self.copied = Traffic()
        """What copies of other regions' snapshots have got."""
        self.secondaries: Mapping[str, Callable[[], int]] = {}
        """By a secondary's volume: what returns its MemberReport.complete_unix_us."""
        self._clients: set[VolumeClient] = set()

    def written_until_us(self, volume: str) -> int:
        """Every commit acknowledged before this Unix time is in `volume`; 0: unknown."""
        complete_us = self.secondaries.get(volume)
        return time.time_ns() // 1000 if complete_us is None else complete_us()

    async def set_members(self, members: Sequence[control_pb2.StorageNode]) -> None:
        """Update the storage nodes, also in every open `volume` client."""
        self.members = tuple(members)
        for client in list(self._clients):
            await client.set_members(self.members)

    @asynccontextmanager
    async def volume(self, volume: str, epoch: int, engine: str) -> AsyncIterator[VolumeClient]:
        """A client of one volume, whose members follow the control plane's reports."""
        client = VolumeClient(VolumeId(volume), Epoch(epoch), engine=engine)
        self._clients.add(client)
        try:
            await client.set_members(self.members)
            yield client
        finally:
            self._clients.discard(client)
            await client.close()
