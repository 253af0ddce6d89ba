"""The agent: reports to the control plane, and carries out its orders, one life after another."""

from __future__ import annotations

import asyncio
import os
import signal
import time
from collections.abc import Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from subprocess import SubprocessError
from typing import NoReturn

import psycopg

from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import BorealError, Moved, NotWriter, ProcessFailed
from boreal.observability import logs
from boreal.rpc.edge import calling, open_channel, volume_ref
from boreal.rpc.generated import compute_pb2, control_pb2, control_pb2_grpc
from boreal.types import InstanceName, VolumeId
from compute_node.config import ComputeConfig
from compute_node.engines.postgres.bundles.choice import BundleChoice
from compute_node.engines.postgres.bundles.create_volume import create_volume
from compute_node.engines.postgres.server.injection import (
    DiskFault,
    Fault,
    ReplicaFailure,
    injected,
)
from compute_node.engines.postgres.server.orphans import end_leftover
from compute_node.engines.postgres.server.replica_status import ReplicaStatusFile
from compute_node.engines.postgres.server.user_settings import UserSettings
from compute_node.incarnation import Incarnation, IncarnationState
from compute_node.instance import Instance
from compute_node.orders import (
    ClusterIdentity,
    Order,
    OrderKind,
    Orders,
    order_from_wire,
    order_to_wire,
)
from compute_node.reporting import Reporting
from compute_node.shipping.publisher import Publisher
from compute_node.status import status_of, writing
from compute_node.storage.volume_client import VolumeClient

_log = logs.Log()

_CONTROL_TIMEOUT_S = 2.0
_RETRY_S = 0.3
_REPLICA_STATUS_S = 1.0
"""Or at once when an instance does something else than before."""
_CRASHED = 137
"""As if it was killed."""
_FIRST_BACKOFF_S = 0.1
_LAST_BACKOFF_S = 10.0
_FORGIVEN_S = 30.0
"""A life that lasted so long did not fail at its start: the next one begins soon."""
_SERVING = {IncarnationState.READER, IncarnationState.PROMOTING, IncarnationState.WRITER}


class Agent:
    """One compute node.

    `run` goes on until `request_stop`. It holds at most one Instance; when that ends, for whatever
    reason but a request to stop, it begins the next life from storage. Invariant: what the control
    plane hears under an identity is true of it, and once it hears a new one, no process of the
    former is left.
    """

    def __init__(self, config: ComputeConfig, engine: PostgresBinaries, shim: Path) -> None:
        self._config = config
        self._engine = engine
        self._shim = shim
        self._reporting = Reporting(config.control, self)
        self._life = Incarnation(self._reporting.news)
        self._orders = Orders()
        self._instance: Instance | None = None
        self._bundles = (VolumeId(""), BundleChoice())
        """Of the volume served last."""
        self._members: Sequence[control_pb2.StorageNode] = ()
        self._settings = UserSettings(config, engine)
        self._instances: Sequence[control_pb2.InstanceStatus] = ()
        self._others_changed = asyncio.Event()
        self.told_at = time.monotonic()
        """When the control plane answered last, monotonic. To read."""
        self.lives = 0
        """How often it began to serve; only ever grows."""
        self._stopping = asyncio.Event()

    @property
    def writer(self) -> Instance:
        """The instance, if it is the writer; NotWriter if not."""
        if self._instance is None or self._life.state is not IncarnationState.WRITER:
            raise NotWriter(f"{self._config.name} is {self._life.state.value}, not the writer")
        return self._instance

    @property
    def takes_clients(self) -> bool:
        """Whether clients are served here, in whichever role."""
        return self._instance is not None and self._instance.takes_clients

    @property
    def state(self) -> IncarnationState:
        """The state of the present life."""
        return self._life.state

    @property
    def instance(self) -> Instance | None:
        """The instance, whatever its role; None between two lives."""
        return self._instance

    @property
    def publisher(self) -> Publisher:
        """Where readers get the log; NotWriter if this is not the writer."""
        writer = self._instance.writer if self._instance else None
        if writer is None:
            raise NotWriter(f"{self._config.name} is {self._life.state.value}, not the writer")
        return writer.publisher

    @property
    def members(self) -> Sequence[control_pb2.StorageNode]:
        """The storage fleet, as last told."""
        return self._members

    def request_stop(self) -> None:
        """End cleanly."""
        self._stopping.set()
        if self._instance:
            self._instance.request_stop()

    async def run(self) -> None:
        """Serve until asked to stop."""
        await end_leftover(self._config.pgdata)
        async with asyncio.TaskGroup() as group:
            helpers = [
                group.create_task(self._reporting.run(), name="reporting"),
                group.create_task(self._tell_postgres(), name="replica status"),
            ]
            lives = group.create_task(self._keep_living(), name="lives")
            await self._stopping.wait()
            if self._life.state not in {IncarnationState.READER, IncarnationState.WRITER}:
                lives.cancel()  # what is under way may wait for storage nodes without end
            await asyncio.wait({lives})
            for task in helpers:
                task.cancel()

    # --- reporting -------------------------------------------------------------------------------

    def status(self, *, links: bool = True) -> compute_pb2.ComputeStatus:
        """What this node reports of itself. See `status_of`."""
        return status_of(self._config, self._engine, self._life, self._instance, links=links)

    def report(self) -> control_pb2.ComputeHeartbeatRequest:
        """The next heartbeat."""
        known = self._orders.current
        return control_pb2.ComputeHeartbeatRequest(
            address=self._config.address,
            postgres_port=self._config.postgres_port,
            pid=os.getpid(),
            status=self.status(),
            known=order_to_wire(known) if known else None,
            cluster=self._config.cluster,
        )

    async def answered(
        self,
        request: control_pb2.ComputeHeartbeatRequest,
        answer: control_pb2.ComputeHeartbeatResponse,
    ) -> None:
        """Take the answer to a heartbeat."""
        if _roles(answer.instances) != _roles(self._instances):
            self._others_changed.set()
        self._members, self._instances = answer.members, answer.instances
        self.told_at = time.monotonic()
        if self._instance:
            await self._instance.set_members(answer.members)
            self._instance.writer_at(self._writer_address())
            self._instance.other_readers = self._other_readers()
        await self._settings.take(dict(answer.settings))
        if self._instance:
            self._instance.configure(self._settings.accepted)
        if request.status.incarnation == self._life.identity:  # else it is for a life that ended
            told = answer.identity
            self._orders.cluster = ClusterIdentity(id=told.id, inherited=told.inherited)
            self._orders.give(order_from_wire(answer.order))

    async def describe_settings(
        self, proposed: Mapping[str, str], names: Collection[str]
    ) -> list[compute_pb2.SettingState]:
        """How settings stand here, once those proposed were looked at; BadUsage if one is wrong."""
        postgres = self._instance.postgres if self._instance and self.takes_clients else None
        return await self._settings.describe(postgres, proposed, names)

    def _writer_address(self) -> str | None:
        """Of the writer's agent; of two that say they write, the older one was deposed."""
        writers = [each for each in self._instances if each.alive and writing(each.status)]
        newest = max(writers, key=lambda each: each.status.volume.epoch, default=None)
        return newest.address if newest else None

    def _other_readers(self) -> frozenset[InstanceName]:
        """Silent ones too: a reader's queries run on while its agent cannot report."""
        return frozenset(
            InstanceName(each.status.instance)
            for each in self._instances
            if each.status.state == compute_pb2.READER and each.status.instance != self._config.name
        )

    async def _tell_postgres(self) -> NoReturn:
        """Keep up what aurora_replica_status() shows."""
        file = ReplicaStatusFile(self._config.pgdata, self._engine, self._config.loopback_network)
        while True:
            if self._life.state in _SERVING:
                age_s = time.monotonic() - self.told_at
                try:
                    file.write(self._instances, self.status(links=False), age_s=age_s)
                except OSError as error:
                    _log.debug("replica status not written", reason=str(error))
                self._inject(injected(self._config.pgdata))
            with suppress(TimeoutError):
                async with asyncio.timeout(_REPLICA_STATUS_S):
                    await self._others_changed.wait()
            self._others_changed.clear()

    def _inject(self, fault: Fault | None) -> None:
        """Do what a client asked for by SQL."""
        if fault is None:
            return
        _log.warning("a client injects a fault", fault=str(fault))
        if isinstance(fault, ReplicaFailure):
            with suppress(NotWriter):
                self.publisher.block(fault.replica, fault.share, fault.seconds)
        elif isinstance(fault, DiskFault):
            if self._instance and self._instance.writer:
                self._instance.writer.shipper.inject(fault)
        elif fault.agent:
            os._exit(_CRASHED)  # PostgreSQL ends with us
        elif self._instance is not None and (pid := self._instance.postgres.pid):
            os.kill(pid, signal.SIGKILL)

    # --- living ----------------------------------------------------------------------------------

    async def _keep_living(self) -> None:
        backoff_s = _FIRST_BACKOFF_S
        while not self._stopping.is_set():
            began = time.monotonic()
            try:
                await self._live()
                failed = False
            except Moved as news:
                _log.info("this life ended", reason=news.message)
                failed = False
            except (BorealError, OSError, SubprocessError, psycopg.Error) as error:
                _log.error("this life ended", reason=str(error), kind=type(error).__name__)
                failed = True
            # The new identity first: the control plane may wait for nothing else.
            await self._end_former()
            self._life, self._orders = Incarnation(self._reporting.news), Orders()
            self._reporting.news()
            if not failed or time.monotonic() - began > _FORGIVEN_S:
                backoff_s = _FIRST_BACKOFF_S
            if failed:
                await asyncio.sleep(backoff_s)
                backoff_s = min(2 * backoff_s, _LAST_BACKOFF_S)

    async def _end_former(self) -> None:
        """Return once nothing is left of the life that ended, be it when a disk answers again."""
        while True:
            try:
                return await end_leftover(self._config.pgdata)
            except ProcessFailed as error:
                _log.error("cannot begin anew yet", reason=error.message)

    async def _live(self) -> None:
        order = await self._orders.other_than(None)
        while order.kind not in {OrderKind.CREATE_VOLUME, OrderKind.READ, OrderKind.WRITE}:
            order = await self._orders.other_than(order)
        if order.start_over:
            return
        if order.kind is OrderKind.CREATE_VOLUME:
            await self._create(order)
        else:
            await self._serve(order)

    async def _create(self, order: Order) -> None:
        self._life.become(IncarnationState.CREATING, f"ordered to create volume {order.volume}")
        system_identifier = await create_volume(
            self._config, self._engine, order.volume, order.epoch, self._members
        )
        request = control_pb2.VolumeCreatedRequest(
            volume=volume_ref(order.volume, order.epoch),
            instance=self._config.name,
            system_identifier=system_identifier,
            cluster=self._config.cluster,
        )
        async with open_channel(self._config.control) as channel:
            await self._tell_created(control_pb2_grpc.ControlStub(channel), request)

    async def _tell_created(
        self,
        stub: control_pb2_grpc.ControlAsyncStub,
        request: control_pb2.VolumeCreatedRequest,
    ) -> None:
        while True:
            try:
                with calling("the control plane", "VolumeCreated"):
                    await stub.VolumeCreated(request, timeout=_CONTROL_TIMEOUT_S)
            except BorealError as error:
                if not error.retryable:
                    raise
                await asyncio.sleep(_RETRY_S)
            else:
                return

    async def _serve(self, order: Order) -> None:
        fleet = VolumeClient(order.volume, order.epoch)
        if self._bundles[0] != order.volume:
            self._bundles = (order.volume, BundleChoice())
        try:
            await fleet.set_members(self._members)
            self.lives += 1
            instance = self._instance = Instance(
                replace(self._config, settings=self._settings.accepted),
                self._engine,
                self._shim,
                fleet,
                self._life,
                self._bundles[1],
                self._reporting.news,
            )
            instance.writer_at(self._writer_address())
            instance.other_readers = self._other_readers()
            if self._stopping.is_set():
                return
            await self._live_on(instance)
        finally:
            self._instance = None
            await fleet.close()

    async def _live_on(self, instance: Instance) -> None:
        try:
            await instance.run(self._orders)
        finally:
            served = instance.has_served or self._stopping.is_set()
            self._bundles[1].ended(instance.bundle_end, served=served)


def _roles(instances: Iterable[control_pb2.InstanceStatus]) -> set[tuple[str, int, bool]]:
    return {(each.status.instance, each.status.state, each.alive) for each in instances}
