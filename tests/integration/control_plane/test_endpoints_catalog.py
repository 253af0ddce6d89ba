"""The endpoints follow the catalog: other clusters, custom endpoints, and resuming.

Method: the real endpoints process. The catalog and the routing come from a gRPC server in the test,
and the instance is a TCP server that answers with its name. e2e/clusters/test_pause.py pauses real
clusters.
"""

import asyncio
import signal
import socket
import struct
from contextlib import closing

import pymysql
import pytest

from boreal.model.loopback import Hosts
from boreal.names import HOST
from boreal.rpc.edge import make_server
from boreal.rpc.generated import catalog_pb2, catalog_pb2_grpc, control_pb2, control_pb2_grpc
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, CustomEndpoint
from control_plane.change_signal import ChangeSignal
from tests.support.endpoints_process import EndpointsProcess, Routings
from tests.support.ports import free_ports
from tests.support.waiting import until_async


class Catalog(catalog_pb2_grpc.CatalogServicer):
    """Holds one cluster, `app`."""

    def __init__(self):
        self.listing = catalog_pb2.CatalogListing()
        self.changed = ChangeSignal()
        self.entry = self.listing.entries.add(spec=ClusterSpec(name="app", uid="1"))
        self.entry.spec.instances.add(name="db-1")
        (self.port,) = free_ports(1)
        self.entry.state.placement.port = self.port
        self.entry.state.placement.custom_hosts[:] = Hosts().custom

    async def List(self, request, context):  # noqa: N802
        return self.listing

    async def Watch(self, request, context):  # noqa: N802
        sent = None
        while True:
            if sent == (now := self.listing.SerializeToString(deterministic=True)):
                await self.changed.wait()
            else:
                sent = now
                yield self.listing

    async def Resume(self, request, context):  # noqa: N802
        self.entry.spec.power = ClusterSpec.RUNNING
        self.changed.notify()
        return self.entry


async def answer_with_name(reader, writer):
    with closing(writer):
        await reader.read(8)
        writer.write(b"db-1")


async def answer_at(port, host=HOST):
    """What a client receives; None if the port is closed."""
    try:
        reader, writer = await asyncio.open_connection(host, port)
        with closing(writer):
            writer.write(struct.pack("!II", 8, 3 << 16))
            return await reader.read() or None
    except ConnectionError:
        return None


@pytest.fixture
async def fleet(tmp_path):
    catalog, routings, server = Catalog(), Routings(), make_server()
    catalog_pb2_grpc.add_CatalogServicer_to_server(catalog, server)
    control_pb2_grpc.add_ControlServicer_to_server(routings, server)
    control = f"{HOST}:{server.add_insecure_port(f'{HOST}:{free_ports(1)[0]}')}"
    await server.start()
    async with await asyncio.start_server(answer_with_name, HOST, 0) as instance:
        port = instance.sockets[0].getsockname()[1]
        routings.become(
            control_pb2.Route(instance="db-1", writer=True, host=HOST, postgres_port=port)
        )
        process = EndpointsProcess(tmp_path / "log", control, "--others=x", "--patience=3")
        try:
            assert await until_async(lambda: answer_at(catalog.port)) == b"db-1"
            yield catalog, routings, server, process
        finally:
            await process.end(signal.SIGKILL)
            await server.stop(None)


async def test_listeners_follow_the_catalog_and_outlast_the_control_plane(fleet):
    catalog, _, server, process = fleet
    spec, custom = catalog.entry.spec, Hosts().custom
    assert b"no instance of this endpoint" in await answer_at(catalog.port, custom[0])

    spec.deleting = True
    catalog.changed.notify()

    async def is_closed():
        return await answer_at(catalog.port) is None

    await until_async(is_closed)

    spec.uid, spec.deleting = "2", False
    spec.endpoints["any"].host = custom[0]
    spec.endpoints["none"].CopyFrom(CustomEndpoint(host=custom[1], excluded=["db-1"]))
    catalog.changed.notify()
    assert await until_async(lambda: answer_at(catalog.port, custom[0])) == b"db-1"
    assert b"no instance of this endpoint" in await answer_at(catalog.port, custom[1])

    await server.stop(None)
    await process.logged("the control plane is down; keeping its last routing")
    assert await answer_at(catalog.port) == await answer_at(catalog.port, custom[0]) == b"db-1"


async def test_a_mysql_client_waits_for_the_catalog_and_is_refused_in_its_protocol(fleet):
    catalog, routings, _, process = fleet
    routings.become()
    await process.logged("routing changed", 4)
    client = pymysql.Connection(defer_connect=True)
    connected = socket.create_connection((HOST, process.writer_port))
    greeting = asyncio.create_task(asyncio.to_thread(client.connect, connected))
    catalog.listing.entries.add(spec=ClusterSpec(name="main", uid="0", engine="mysql"))
    catalog.changed.notify()
    with pytest.raises(pymysql.OperationalError) as refused:
        await greeting
    assert refused.value.args == (1053, "the cluster has had no writer for too long")


@pytest.mark.long  # in short: tests/e2e/clusters/test_pause.py
async def test_a_connection_resumes_a_paused_cluster_but_not_a_stopped_one(fleet):
    catalog, routings, _, process = fleet
    spec = catalog.entry.spec
    spec.power = ClusterSpec.STOPPED
    catalog.changed.notify()
    routings.become()
    await process.logged("routing changed", 4)  # two for each cluster
    assert b"has had no writer" in await answer_at(catalog.port)
    assert spec.power == ClusterSpec.STOPPED

    spec.power = ClusterSpec.PAUSED
    catalog.changed.notify()
    await answer_at(catalog.port)
    await until_async(lambda: spec.power == ClusterSpec.RUNNING)


async def test_connections_wait_while_the_cluster_is_resuming(fleet):
    catalog, *_ = fleet
    catalog.entry.state.resuming = True
    catalog.changed.notify()

    async def is_held():
        waiting = asyncio.ensure_future(answer_at(catalog.port))
        return None if (await asyncio.wait([waiting], timeout=1))[0] else [waiting]

    (waiting,) = await until_async(is_held)
    catalog.entry.state.resuming = False
    catalog.changed.notify()
    assert await waiting == b"db-1"
