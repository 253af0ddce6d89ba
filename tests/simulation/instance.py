"""A stand-in for a database instance: it follows the control plane's orders as the agent does.

As the writer it recovers and ships with Boreal's own code. Its engine only produces WAL records,
each of which is a commit, and bundles of one file. As a reader it only waits.
"""

import asyncio
import hashlib
import os
import uuid
from collections import deque
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import UTC, datetime
from time import monotonic, time

from boreal.concurrency.tasks import task_group
from boreal.errors import BorealError, Internal, Moved, StaleEpoch
from boreal.quorum import Lineage, epoch_of
from boreal.rpc.edge import calling, open_channel, volume_ref
from boreal.rpc.generated import compute_pb2, control_pb2, control_pb2_grpc
from compute_node.heartbeat import Heartbeats
from compute_node.orders import (
    CREATION_EPOCH,
    STEPPING_DOWN,
    OrderKind,
    Orders,
    check_order,
    order_from_wire,
    order_to_wire,
)
from compute_node.shipping.bundle_scheduler import BundleScheduler
from compute_node.shipping.gc_horizons import GcHorizons
from compute_node.shipping.read_point import keep_read_point
from compute_node.shipping.shipper import Shipper
from compute_node.shipping.wal_copy import EVERY_NODE, ship_initial_wal
from compute_node.storage.client import BundleFile, BundleManifest
from compute_node.storage.group_client import members_of
from compute_node.storage.recovery import recover
from compute_node.storage.volume_client import VolumeClient
from tests.support.wal_builder import WalBuilder, body

CONTROL = "control:1"
LOG_START = 16 << 20
"""The beginning of a WAL file, also at the real size, so that a real node takes a run's appends."""
_SYSTEM_IDENTIFIER = 4711
_LOGICAL_MESSAGE = 21
_BUNDLE_BYTES = 48 << 10
_STEP_DOWN_S = 3.0
_ROLES = {OrderKind.CREATE_VOLUME, OrderKind.READ, OrderKind.WRITE}


class _SmallShipper(Shipper):
    """A shipper whose buffer wraps around in a simulated run."""

    def __init__(self, **options):
        super().__init__(buffer_bytes=128 << 10, **options)


@dataclass
class _Bundle:
    redo: int
    end: int

    async def store(self, storage):
        content = f"the state at {self.end}".encode()
        digest = hashlib.sha256(content).digest()
        file = BundleFile(path="control", sha256=digest, size_bytes=len(content), mode=0o600)
        manifest = BundleManifest(
            redo=self.redo,
            end=self.end,
            timeline=1,
            epoch=storage.epoch,
            taken_at=datetime.fromtimestamp(int(time()), UTC).isoformat(),
            files=(file,),
        )
        return await storage.put_bundle(manifest, lambda _: content)


class Writer:
    """An instance's time as the writer of one epoch."""

    def __init__(self, storage, plan, bundle, invariants):
        self.volume, self.epoch, self._invariants = storage.volume, storage.epoch, invariants
        self.process = asyncio.get_running_loop().process
        self.storage = storage
        self.shipper = _SmallShipper.of_writer(storage, plan, self._acknowledge)
        self.wal = invariants.recovered(self.volume, plan)
        self.waiting = deque()
        """The commits that are not durable yet: each one's start, end and time."""
        self.is_admitting = False
        self.last_commit_began_at = 0.0
        self._refusing_since = None
        self._durable = _Bundle(bundle.redo, bundle.end)
        self._horizons = GcHorizons(start=plan.end, restored_redo=bundle.redo)
        self._bundles = BundleScheduler(
            storage,
            self.shipper,
            restored_end=bundle.end,
            collect=self._collect,
            on_stored=self._horizons.bundle_stored,
        )

    def commit(self, size_bytes):
        """Write a record, unless the writer must wait. Its bytes arrive in pieces."""
        shipper, random = self.shipper, asyncio.get_running_loop().random
        if shipper.full or shipper.lacks_space:
            self._refusing_since = self._refusing_since or monotonic()
        elif self.is_admitting and not shipper.fenced:
            self._refusing_since = None
            self._push(self.wal.end)
            start, end = self.wal.add(_LOGICAL_MESSAGE, 0, body(random.randbytes(size_bytes)))
            self._invariants.record_ends.add(end)
            self.waiting.append((start, end, monotonic()))
            if random.random() < 0.3:
                self._push(random.randrange(shipper.end, end))
            asyncio.get_running_loop().call_later(0.005, lambda: self._push(self.wal.end))

    @property
    def stalled_s(self):
        """How long the oldest commit has waited, or how long commits have been refused."""
        since = self.waiting[0][2] if self.waiting else self._refusing_since
        return monotonic() - since if since else 0

    def _push(self, end):
        at, wal = self.shipper.end, self.wal
        if at < end and not (self.shipper.fenced or self.shipper.full):
            self.shipper.push(at, bytes(wal.data[at - wal.start : end - wal.start]))

    def _acknowledge(self, vdl):
        while self.waiting and self.waiting[0][1] <= vdl:
            start, end, self.last_commit_began_at = self.waiting.popleft()
            self._durable = _Bundle(start, end)
            self._invariants.acknowledged(self, end)

    async def _collect(self):
        return self._durable

    def advance_read_point(self, _read_point):
        """The engine reads no pages."""

    def start(self, tasks):
        tasks.spawn(self.shipper.run(), "shipper")
        tasks.spawn(keep_read_point(self._horizons, self.storage, self), "read point")
        tasks.spawn(self._advance(), "horizons")

    async def _advance(self):
        while True:
            self._push(self.wal.end)
            self._horizons.advance(self.shipper.held_everywhere, None)
            self._invariants.check_pgmrpl(self, self._horizons.pgmrpl)
            self.shipper.set_pgmrpl(self._horizons.pgmrpl)
            self.shipper.trim_buffer(16 << 10)
            if self._durable.end - self._bundles.end >= _BUNDLE_BYTES:
                try:
                    await self._bundles.take()
                except StaleEpoch:
                    raise
                except BorealError:
                    await asyncio.sleep(1)
            await asyncio.sleep(0.25)

    async def step_down(self):
        self.is_admitting = False
        with suppress(TimeoutError):
            async with asyncio.timeout(_STEP_DOWN_S):
                while self.waiting:
                    await asyncio.sleep(0.05)


class Instance:
    """The agent of one instance, and the `HeartbeatSource` of Boreal's `Heartbeats`."""

    def __init__(self, name, invariants):
        self._name, self._invariants = name, invariants
        self._heartbeats = Heartbeats(CONTROL, self)
        self._members = ()
        self._begin_incarnation()

    def _begin_incarnation(self):
        self._incarnation, self._orders = uuid.uuid4().hex, Orders()
        self._storage = self.writer = None
        self._become(compute_pb2.WAITING)

    def _become(self, state):
        self._state = state
        self._heartbeats.report_now()

    def next_heartbeat(self):
        storage, writer, known = self._storage, self.writer, self._orders.current
        status = compute_pb2.ComputeStatus(
            instance=self._name,
            incarnation=self._incarnation,
            state=self._state,
            volume=volume_ref(storage.volume, storage.epoch) if storage else None,
            vdl=writer.shipper.vdl if writer else 0,
            takes_clients=self._state in {compute_pb2.READER, compute_pb2.WRITER},
            cut_off=self._state == compute_pb2.WRITER and writer.shipper.cut_off,
            membership_epoch=epoch_of(members_of(self._members)),
        )
        return control_pb2.ComputeHeartbeatRequest(
            address=f"{self._name}:1",
            postgres_port=2,
            pid=os.getpid(),
            status=status,
            known=order_to_wire(known) if known else None,
        )

    def is_idle(self, _request):
        return False

    async def on_response(self, request, response):
        self._members = max(response.members, self._members, key=lambda x: epoch_of(members_of(x)))
        if self._storage:
            await self._storage.set_members(self._members)
        if request.status.incarnation == self._incarnation:
            self._orders.give(order_from_wire(response.order))

    async def run(self):
        async with task_group() as tasks:
            tasks.spawn(self._heartbeats.run(), "heartbeats")
            while True:
                try:
                    await self._run_incarnation()
                except Internal:
                    raise
                except Moved, StaleEpoch:
                    await asyncio.sleep(0.05)
                except BorealError:
                    await asyncio.sleep(0.5)
                self._begin_incarnation()

    async def _run_incarnation(self):
        order = await self._orders.other_than(None)
        while order.kind not in _ROLES:
            order = await self._orders.other_than(order)
        if order.kind is OrderKind.CREATE_VOLUME:
            await self._create(order.volume)
        elif not order.start_over:
            self._storage = VolumeClient(order.volume, order.epoch)
            async with self._connected(self._storage):
                await self._serve(order)

    @asynccontextmanager
    async def _connected(self, storage):
        await storage.set_members(self._members)
        try:
            yield
        finally:
            await storage.close()

    async def _create(self, volume):
        self._become(compute_pb2.CREATING)
        wal = WalBuilder(LOG_START, _SYSTEM_IDENTIFIER)
        bundle = _Bundle(*wal.add(_LOGICAL_MESSAGE, 0, body(b"created")))
        self._invariants.created(volume, wal)
        storage = VolumeClient(volume, CREATION_EPOCH, rule=EVERY_NODE)
        async with self._connected(storage):
            await storage.create_volume(system_identifier=_SYSTEM_IDENTIFIER, start=LOG_START)
            await ship_initial_wal(
                storage, Lineage.of([(CREATION_EPOCH, LOG_START)]), bytes(wal.data)
            )
            await bundle.store(storage)
        request = control_pb2.VolumeCreatedRequest(
            volume=volume_ref(volume, CREATION_EPOCH),
            instance=self._name,
            system_identifier=_SYSTEM_IDENTIFIER,
        )
        async with open_channel(CONTROL) as channel:
            with calling("the control plane", "VolumeCreated"):
                await control_pb2_grpc.ControlStub(channel).VolumeCreated(request, timeout=5)

    async def _serve(self, order):
        storage = self._storage
        while order.kind is not OrderKind.WRITE:
            self._become(compute_pb2.READER)
            order = await self._orders.other_than(order)
            check_order(order, storage.volume, storage.epoch, writes=False)
        self._become(compute_pb2.PROMOTING)
        async with task_group() as tasks:
            tasks.spawn(self._write(order.epoch, tasks), "writer")
            epoch = order.epoch
            while order.kind not in STEPPING_DOWN:
                order = await self._orders.other_than(order)
                check_order(order, storage.volume, epoch, writes=True)
            self._become(compute_pb2.YIELDING)
            if self.writer:
                await self.writer.step_down()
            await tasks.end()

    async def _write(self, epoch, tasks):
        lease_ends = []

        def on_fenced(lease_end):
            lease_ends.append(lease_end)
            self._invariants.fenced(self._storage)

        plan = await recover(self._storage, epoch, on_fenced=on_fenced)
        self._invariants.carried_out(self._storage, plan)
        bundle = await self._storage.latest_bundle(plan.end)
        self.writer = Writer(self._storage, plan, bundle, self._invariants)
        self.writer.start(tasks)
        await asyncio.sleep(lease_ends[0] - monotonic())
        if self._state == compute_pb2.PROMOTING:
            self._invariants.admits_clients(self.writer)
            self.writer.is_admitting = True
            self._become(compute_pb2.WRITER)
