"""A region without a database: a real replicator and real endpoints on a scripted control plane.

Its "writer" is a TCP server that greets with the region's name, and then echoes.
"""

from __future__ import annotations

import asyncio
import signal
import struct
import subprocess
import sys
from contextlib import AsyncExitStack, closing, suppress

import psutil

from boreal.errors import NotNow
from boreal.names import FIRST, HOST
from boreal.rpc.edge import calling, make_server, open_channel
from boreal.rpc.generated import (
    catalog_pb2,
    catalog_pb2_grpc,
    control_pb2,
    control_pb2_grpc,
    regions_pb2,
    replicator_pb2_grpc,
)
from boreal.rpc.generated.region_port_pb2 import Envelope
from boreal.rpc.identity import Identity
from boreal.security.certificates import issue
from control_plane.change_signal import ChangeSignal
from tests.support.endpoints_process import EndpointsProcess, Routings
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S, until_async

STARTUP = struct.pack("!II", 8, 3 << 16)
"""What the endpoints take for the start of a PostgreSQL session."""
GLOBAL_UID = "g-1"


class _Control(Routings, catalog_pb2_grpc.CatalogServicer):
    def __init__(self):
        super().__init__()
        self.tasks = control_pb2.ReplicatorHeartbeatResponse(version="0")
        self.entry = catalog_pb2.CatalogEntry(spec=catalog_pb2.ClusterSpec(name=FIRST))
        self.changed = ChangeSignal()
        self.heartbeat = control_pb2.ReplicatorHeartbeatRequest()
        self.messages = []

    async def ReplicatorHeartbeat(self, request, context):  # noqa: N802
        self.heartbeat = request
        with suppress(TimeoutError):
            async with asyncio.timeout(request.wait_ms / 1000):
                while request.known_version == self.tasks.version:
                    await self.changed.wait()
        return self.tasks

    async def RegionMessage(self, request, context):  # noqa: N802
        self.messages.append(request)
        if request.body == b"refuse":
            raise NotNow("as asked")
        if request.body == b"hang":
            await asyncio.Event().wait()
        return Envelope(body=b"re: " + request.body, master_password="must not travel")

    async def List(self, request, context):  # noqa: N802
        return catalog_pb2.CatalogListing(entries=[self.entry])

    async def Watch(self, request, context):  # noqa: N802
        sent = None
        while True:
            if sent == (now := self.entry.SerializeToString(deterministic=True)):
                await self.changed.wait()
            else:
                sent = now
                yield catalog_pb2.CatalogListing(entries=[self.entry])


class Region(AsyncExitStack):
    """Its processes end with the context."""

    def __init__(self, directory, name, *, insecure=False):
        super().__init__()
        self.name, self.directory = name, directory / name
        issue(self.directory, ["replicator"])
        self.identity = Identity.load(self.directory / "replicator")
        self.insecure = insecure
        self.control = _Control()
        self.control.tasks.region = name
        self.received = []
        """The first bytes of each connection that the writer got."""
        self.open_connections = 0
        ports = free_ports(5)
        self.control_port, self.port, self.region_port, self.global_port, self.sql_port = ports

    async def start(self):
        server, control = make_server(), f"{HOST}:{self.control_port}"
        control_pb2_grpc.add_ControlServicer_to_server(self.control, server)
        catalog_pb2_grpc.add_CatalogServicer_to_server(self.control, server)
        if self.insecure:
            server.add_insecure_port(control)
        else:
            server.add_secure_port(control, self.identity.server_credentials())
        await server.start()
        self.push_async_callback(server.stop, None)
        identity = None if self.insecure else self.identity
        self.channel = await self.enter_async_context(open_channel(f"{HOST}:{self.port}", identity))
        self.start_replicator()
        self.callback(self.kill_replicator)
        await self.publish()

    def start_replicator(self):
        (self.directory / "password").write_text(f"password of {self.name}\n")
        self.control.heartbeat = control_pb2.ReplicatorHeartbeatRequest()
        with (self.directory / "replicator.log").open("ab") as log:
            self.replicator = psutil.Popen(
                [
                    *(sys.executable, "-m", "compute_node.replicator"),
                    "--insecure" if self.insecure else f"--tls-dir={self.identity.directory}",
                    f"--control={HOST}:{self.control_port}",
                    f"--port={self.port}",
                    f"--data-dir={self.directory}",
                    f"--region-listen={HOST}:{self.region_port}",
                    f"--password-file={self.directory / 'password'}",
                ],
                stdin=subprocess.DEVNULL,
                stderr=log,
            )

    def kill_replicator(self):
        with suppress(psutil.NoSuchProcess):
            self.replicator.kill()
        self.replicator.wait(TIMEOUT_S)

    async def start_endpoints(self, *arguments):
        writer = await asyncio.start_server(self._echo, HOST, self.sql_port)
        self.callback(writer.close)
        self.endpoints = EndpointsProcess(
            self.directory / "endpoints.log",
            f"{HOST}:{self.control_port}",
            f"--global-port={self.global_port}",
            *arguments,
            identity=self.identity,
        )
        self.push_async_callback(self.endpoints.end, signal.SIGKILL)
        await self.endpoints.logged("endpoints serve")

    async def _echo(self, reader, writer):
        self.open_connections += 1
        with closing(writer), suppress(OSError):
            self.received.append(first := await reader.read(16))
            if first == STARTUP:
                writer.write(self.name.encode() + b"\n")
                while data := await reader.read(2**16):
                    writer.write(data)
                    await writer.drain()
        self.open_connections -= 1

    def invitation(self, **changes):
        fields = {"address": f"{HOST}:{self.region_port}", "authority": self.identity.authority}
        return regions_pb2.Link(region=self.name, **fields | changes)

    async def publish(self):
        """Send the tasks and the catalog's entry, and wait until the replicator has the tasks."""
        control = self.control
        control.tasks.version = str(int(control.tasks.version) + 1)
        control.changed.notify()
        await until_async(lambda: control.heartbeat.known_version == control.tasks.version)

    async def link(self, *links):
        """Have exactly these links."""
        del self.control.tasks.links[:]
        self.control.tasks.links.extend(links)
        await self.publish()

    async def join(self, primary, *members):
        """Be a member with this record; without `members`, be none."""
        del self.control.tasks.global_members[:]
        state = self.control.entry.state
        state.ClearField("membership")
        if members:
            task = self.control.tasks.global_members.add()
            task.writer_endpoint = f"{HOST}:{self.endpoints.writer_port}"
            task.record.uid, task.record.primary = GLOBAL_UID, primary.name
            task.record.members.extend(regions_pb2.Member(region=each.name) for each in members)
            state.membership.global_cluster, state.membership.global_uid = "shop", GLOBAL_UID
            state.membership.primary = primary is self
            state.membership.primary_region = primary.name
            state.membership.replicator = f"{HOST}:{self.port}"
        await self.publish()

    def route(self, *, writer):
        route = control_pb2.Route(instance="db-1", host=HOST, postgres_port=self.sql_port)
        route.writer = writer
        self.control.become(route)

    async def send(self, other, body):
        """Replicator.CallRegion, as the control plane calls it."""
        request = Envelope(region=other.name, body=body, master_password="must not travel")
        with calling("the replicator", "CallRegion"):
            stub = replicator_pb2_grpc.ReplicatorStub(self.channel)
            return await stub.CallRegion(request, timeout=TIMEOUT_S, wait_for_ready=True)
