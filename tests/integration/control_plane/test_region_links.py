"""Goal: calls to other regions end with a typed error when the replicator fails or is replaced.

Method: the services in this process; the test plays the replicators.
"""

import asyncio
from contextlib import asynccontextmanager

import pytest

from boreal.errors import MalformedRequest, UnknownOutcome, Unreachable
from boreal.rpc.edge import make_server
from boreal.rpc.generated import replicator_pb2_grpc
from boreal.rpc.generated.control_pb2 import ReplicatorHeartbeatRequest
from boreal.rpc.generated.region_messages_pb2 import RegionRecord
from boreal.rpc.generated.region_port_pb2 import Envelope
from boreal.rpc.generated.regions_pb2 import Link
from control_plane.change_signal import ChangeSignal
from control_plane.regions.links import PING, Links
from control_plane.replication.replicators import Replicators
from tests.support.control_plane.fleet import served


class Replicator(replicator_pb2_grpc.ReplicatorServicer):
    """Never answers the first call, and answers the others with what is no reply."""

    def __init__(self):
        self.called = asyncio.Event()

    async def CallRegion(self, request, context):  # noqa: N802 - gRPC names it
        if not self.called.is_set():
            self.called.set()
            await asyncio.Event().wait()
        return Envelope(body=b"\xff")


@asynccontextmanager
async def serving(replicator):
    server = make_server()
    replicator_pb2_grpc.add_ReplicatorServicer_to_server(replicator, server)
    address = f"127.0.0.1:{server.add_insecure_port('127.0.0.1:0')}"
    await server.start()
    yield address
    await server.stop(None)


async def test_a_call_through_a_replaced_replicator_fails_and_is_not_cancelled(tmp_path):
    now, replicator = [0.0], Replicator()
    replicators = Replicators(lambda: now[0])
    async with served(tmp_path) as (_, catalog, _), serving(replicator) as address:
        links = Links(catalog, replicators, ChangeSignal(), None)
        links._save(RegionRecord(region=links.region, links=[Link(region="eu-west-1")]))
        replicators.heard(ReplicatorHeartbeatRequest(incarnation="frozen", address=address))
        stuck = asyncio.create_task(links.call("eu-west-1", PING, 60))
        await replicator.called.wait()
        now[0] = 100.0
        replicators.heard(ReplicatorHeartbeatRequest(incarnation="next", address=address))
        with pytest.raises(MalformedRequest, match="cannot be decoded"):
            await links.call("eu-west-1", PING, 60)
        with pytest.raises(UnknownOutcome, match="replaced"):
            await stuck
        await links._channel[1].close(None)


async def test_the_wait_for_a_silent_region_has_a_limit_that_no_load_extends(tmp_path, monkeypatch):
    monkeypatch.setattr("control_plane.regions.links._MAX_RECONNECT_S", 0.2)
    monkeypatch.setattr("control_plane.regions.links._RECONNECT_S", 3600)
    replicators = Replicators(lambda: 0.0)
    async with served(tmp_path) as (_, catalog, _), serving(Replicator()) as address:
        links = Links(catalog, replicators, ChangeSignal(), None)
        links._save(RegionRecord(region=links.region, links=[Link(region="eu-west-1")]))
        replicators.heard(ReplicatorHeartbeatRequest(incarnation="frozen", address=address))
        with pytest.raises(Unreachable, match="eu-west-1 cannot be reached"):
            await links.await_reachable("eu-west-1")
        await links._channel[1].close(None)
