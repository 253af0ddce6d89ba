"""Real storage node processes for tests, and clients of them."""

from __future__ import annotations

import asyncio
import contextlib
import signal
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import grpc
from grpc import aio

from boreal.concurrency.waiting import wait_until
from boreal.errors import BorealError
from boreal.quorum import Lineage
from boreal.rpc.edge import (
    calling,
    error_from_wire,
    lineage_to_wire,
    make_server,
    open_channel,
    volume_ref,
)
from boreal.rpc.frames import FrameReader, frame
from boreal.rpc.generated import common_pb2, control_pb2, fleet_pb2, storage_pb2, storage_pb2_grpc
from boreal.types import Lsn, VolumeId
from tests.support.ports import free_ports
from tests.support.waiting import TIMEOUT_S

VOLUME = VolumeId("vol-1")


class NodeProcess:
    """One `python -m storage_node`. Keeps its ports and directory over restarts."""

    module = "storage_node"

    def __init__(self, name: str, home: Path, control: str, tls_dir: Path | None = None) -> None:
        self.name = name
        self.data_dir = home / name
        self.log_port, self.frames_port, self.pages_port, self.page_frames_port = free_ports(4)
        self.options: tuple[str, ...] = ()
        self._control = control
        self._security = ("--tls-dir", str(tls_dir)) if tls_dir else ("--insecure",)
        self._output = home / f"{name}.log"
        self._output_start = 0
        self._process: subprocess.Popen[bytes] | None = None

    @property
    def address(self) -> str:
        """Of its gRPC services."""
        return f"127.0.0.1:{self.log_port}"

    def command(self) -> list[str]:
        """How it is started."""
        return [
            *(sys.executable, "-m", self.module, "--name", self.name, "--zone", "a"),
            *("--data-dir", str(self.data_dir), "--control", self._control),
            *("--log-port", str(self.log_port), "--frames-port", str(self.frames_port)),
            *("--pages-port", str(self.pages_port)),
            *("--page-frames-port", str(self.page_frames_port), *self._security),
            *("--history-mib=0", *self.options),
        ]

    def start(self) -> None:
        """Start it and wait until both streams are open."""
        with self._output.open("ab") as output:
            self._output_start = output.tell()
            self._process = subprocess.Popen(self.command(), stdout=output, stderr=output)
        for port in (self.log_port, self.frames_port):
            wait_until(
                lambda port=port: self._process_ended() or _listens(port),  # type: ignore[misc]
                timeout_s=TIMEOUT_S,
                otherwise=lambda: AssertionError(f"{self.name} did not start: {self.output}"),
            )
        assert not self._process_ended(), self.output

    @property
    def pid(self) -> int:
        """Of its log process, which must run."""
        assert self._process is not None
        return self._process.pid

    @property
    def output(self) -> str:
        """The end of what it logged since its last start."""
        return self._output.read_bytes()[self._output_start :].decode()[-4000:]

    def stop(self, how: signal.Signals = signal.SIGKILL) -> int | None:
        """End it; its exit status."""
        process, self._process = self._process, None
        if process is None:
            return None
        process.send_signal(how)
        return process.wait(TIMEOUT_S)

    def exit_status(self) -> int | None:
        """Its exit status if it has ended by itself."""
        assert self._process is not None
        return self._process.poll()

    def _process_ended(self) -> bool:
        return self._process is None or self._process.poll() is not None


def _listens(port: int) -> bool:
    with contextlib.suppress(OSError), socket.create_connection(("127.0.0.1", port), 1):
        return True
    return False


class FakeControl:
    """A control plane that knows who reported, and tells everyone."""

    def __init__(self) -> None:
        self.reports: dict[str, control_pb2.StorageHeartbeatRequest] = {}
        self.volumes: list[VolumeId] = []
        """Those that every node, or every node of their group, is to have."""
        self.groups: list[fleet_pb2.ProtectionGroup] = []
        """With any, a node is told to delete the volumes of no group that it is in."""
        self.branches: list[control_pb2.Branch] = []
        self.missed_branches: list[control_pb2.Branch] = []
        """The branches that every heartbeat response lists as missed; their parents are kept."""
        self.refusal: BorealError | None = None

    async def storage_heartbeat(
        self,
        request: control_pb2.StorageHeartbeatRequest,
        _context: aio.ServicerContext[object, object],
    ) -> control_pb2.StorageHeartbeatResponse:
        if self.refusal is not None:
            raise self.refusal
        name = request.node.name
        self.reports[name] = request
        answer = control_pb2.StorageHeartbeatResponse(
            members=[report.node for report in self.reports.values()],
            volume_ids=self.volumes,
            branches=self.branches,
            missed_branches=self.missed_branches,
        )
        if self.groups:
            answer.groups.extend(
                group
                for group in self.groups
                if name in {group.learner, *(member.name for member in group.members)}
            )
            answer.groups_version = str(hash(str(answer.groups)))
            own = {volume for group in answer.groups for volume in group.volume_ids}
            answer.volume_ids[:] = [volume for volume in self.volumes if volume in own]
            own |= {branch.parent_id for branch in self.missed_branches}
            answer.given_up.extend(sorted({each.volume_id for each in request.segments} - own))
        return answer


@asynccontextmanager
async def fake_control() -> AsyncIterator[tuple[FakeControl, str]]:
    """Serve one; yields it and its address."""
    control = FakeControl()
    server = make_server()
    method = grpc.unary_unary_rpc_method_handler(
        control.storage_heartbeat,
        request_deserializer=control_pb2.StorageHeartbeatRequest.FromString,
        response_serializer=control_pb2.StorageHeartbeatResponse.SerializeToString,
    )
    server.add_generic_rpc_handlers(
        (grpc.method_handlers_generic_handler("boreal.v2.Control", {"StorageHeartbeat": method}),)
    )
    port = server.add_insecure_port("127.0.0.1:0")
    await server.start()
    try:
        yield control, f"127.0.0.1:{port}"
    finally:
        await server.stop(None)


@dataclass(frozen=True, slots=True, kw_only=True)
class LogClient:
    """The WAL's calls, with errors as their own classes."""

    stub: storage_pb2_grpc.StorageLogAsyncStub
    volume: VolumeId = VOLUME
    membership_epoch: int = 0

    def ref(self, epoch: int) -> common_pb2.VolumeRef:
        return volume_ref(self.volume, epoch, self.membership_epoch)

    async def create(self, epoch: int, start: int, engine: str = "") -> None:
        request = storage_pb2.CreateVolumeRequest(
            volume=self.ref(epoch),
            system_identifier=42,
            start_lsn=start,
            engine=engine,
        )
        with calling("node", "CreateVolume"):
            await self.stub.CreateVolume(request, timeout=TIMEOUT_S)

    async def fence(self, epoch: int) -> storage_pb2.Position:
        request = storage_pb2.FenceRequest(volume=self.ref(epoch))
        with calling("node", "Fence"):
            return await self.stub.Fence(request, timeout=TIMEOUT_S)

    async def adopt(self, epoch: int, lineage: Lineage) -> storage_pb2.Position:
        request = storage_pb2.AdoptRequest(volume=self.ref(epoch), lineage=lineage_to_wire(lineage))
        with calling("node", "Adopt"):
            return await self.stub.Adopt(request, timeout=TIMEOUT_S)

    async def position(self, epoch: int) -> storage_pb2.Position:
        request = storage_pb2.GetPositionRequest(volume=self.ref(epoch))
        with calling("node", "GetPosition"):
            return await self.stub.GetPosition(request, timeout=TIMEOUT_S)

    async def log(self, epoch: int, start: int, end: int) -> bytes:
        request = storage_pb2.GetLogRequest(volume=self.ref(epoch), start_lsn=start, end_lsn=end)
        with calling("node", "GetLog"):
            return b"".join([c.data async for c in self.stub.GetLog(request, timeout=TIMEOUT_S)])

    async def append(self, epoch: int, at: int, data: bytes, vdl: int = 0) -> Lsn:
        """One append over a stream of its own; the SCL it acknowledges."""
        return await self.send(self.request(epoch, at, data, vdl))

    async def send(self, request: storage_pb2.AppendRequest) -> Lsn:
        """The same of a request that is made already."""
        call = self.stub.Append(iter([request]), timeout=TIMEOUT_S)
        with calling("node", "Append"):
            return ack(await anext(aiter(call)))

    def request(self, epoch: int, at: int, data: bytes, vdl: int = 0) -> storage_pb2.AppendRequest:
        return storage_pb2.AppendRequest(volume=self.ref(epoch), start_lsn=at, data=data, vdl=vdl)


def ack(response: storage_pb2.AppendResponse) -> Lsn:
    """The SCL of an answer, or the error it carries."""
    if response.HasField("error"):
        raise error_from_wire(response.error)
    return Lsn(response.ack.scl)


@asynccontextmanager
async def log_client(address: str) -> AsyncIterator[LogClient]:
    """A client of one node."""
    channel = open_channel(address)
    try:
        yield LogClient(stub=storage_pb2_grpc.StorageLogStub(channel))
    finally:
        await channel.close(None)


class AppendStreamClient:
    """The framed stream, one call at a time."""

    def __init__(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        self._reader, self._writer = reader, writer
        self._frames = FrameReader("Append")
        self._responses: list[storage_pb2.AppendResponse] = []

    def send(self, data: bytes) -> None:
        """Raw bytes."""
        self._writer.write(data)

    async def receive(self) -> storage_pb2.AppendResponse:
        """The next answer; EOFError once the node has closed the connection."""
        while not self._responses:
            data = await asyncio.wait_for(self._reader.read(65536), TIMEOUT_S)
            if not data:
                raise EOFError
            self._responses += [
                storage_pb2.AppendResponse.FromString(body) for body in self._frames.feed(data)
            ]
        return self._responses.pop(0)

    async def append(self, request: storage_pb2.AppendRequest) -> Lsn:
        """One append; the SCL it acknowledges."""
        self.send(frame(request.SerializeToString()))
        return ack(await self.receive())


@asynccontextmanager
async def append_stream_client(port: int) -> AsyncIterator[AppendStreamClient]:
    """A connection to a node's framed stream."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port)
    try:
        yield AppendStreamClient(reader, writer)
    finally:
        writer.close()
        with contextlib.suppress(OSError):
            await writer.wait_closed()
