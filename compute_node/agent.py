"""The agent: reports to the control plane and runs one incarnation of the instance at a time."""

from __future__ import annotations

import asyncio
import os
import time
from collections.abc import Iterator, Mapping
from dataclasses import replace
from subprocess import SubprocessError

from prometheus_client import Metric

from boreal.concurrency.tasks import Backoff, TaskGroup, task_group
from boreal.engines import former_defaults
from boreal.errors import BadUsage, BorealError, Moved, NotWriter, ProcessFailed
from boreal.model import like_aurora
from boreal.model.capacity import (
    DEFAULT_SCALE_DOWN_S,
    SCALE_DOWN_SETTING,
    CapacityRange,
    parse_scale_down,
)
from boreal.model.eviction import eviction_limit_mib
from boreal.model.regions import RPO_SETTING, parse_rpo
from boreal.names import FIRST
from boreal.observability import logs
from boreal.quorum import epoch_of
from boreal.rpc.edge import calling, open_channel, volume_ref
from boreal.rpc.generated import compute_pb2, control_pb2, control_pb2_grpc
from boreal.types import VolumeId
from compute_node.aws_tunnel import AwsTunnelService
from compute_node.build_switch import BuildSwitch
from compute_node.cluster_view import ClusterView
from compute_node.engines import Engine, Instance, InstanceSpec
from compute_node.heartbeat import Heartbeats
from compute_node.iam_auth import checker
from compute_node.incarnation import Incarnation, IncarnationState
from compute_node.login_service import LoginService
from compute_node.metrics import IoCounts, agent_metrics, status_metrics
from compute_node.orders import (
    CREATION_EPOCH,
    ClusterIdentity,
    Order,
    OrderKind,
    Orders,
    order_from_wire,
    order_to_wire,
)
from compute_node.pause_preparation import PausePreparation
from compute_node.replay_delay import ReplayDelay
from compute_node.scaling.resources import Resources
from compute_node.scaling.scaler import Scaler
from compute_node.start_failure import report_start_failure
from compute_node.status import base_status
from compute_node.storage.bundle_choice import BundleChoice
from compute_node.storage.group_client import members_of
from compute_node.storage.volume_client import VolumeClient
from compute_node.usage import UsageMeter

_log = logs.Log()

_FAILURES: tuple[type[Exception], ...] = (BorealError, OSError, SubprocessError)
_CONTROL_TIMEOUT_S = 30.0
_RETRY_S = 0.3
_MIN_BACKOFF_S = 0.1
_MAX_BACKOFF_S = 10.0
_BACKOFF_RESET_S = 30.0
"""The lifetime after which an incarnation counts as started, so that the backoff is reset."""


class Agent:
    """The supervisor of one compute node, for any engine.

    It runs at most one Instance. When that ends without a stop request, the agent starts a new
    incarnation from storage. Invariant: by the time the control plane hears of a new incarnation,
    no process of the previous one is left.
    """

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        """The database engine, replaced between incarnations if another build is assigned. Read
        only.
        """
        self._builds = BuildSwitch(engine)
        self._chosen_settings: dict[str, str] = {}
        self.instance: Instance | None = None
        """The running instance, or None between two incarnations. Read only."""
        self.logins = LoginService(engine.config)
        self.aws_tunnel = AwsTunnelService(engine.config.cluster or FIRST)
        self._config = engine.config
        self._heartbeats = Heartbeats(self._config.control, self)
        self._incarnation = Incarnation(self._heartbeats.report_now)
        self._orders = Orders()
        self._view = ClusterView()
        self._creating_under: ClusterView | None = None
        """The cluster view whose storage nodes a new volume is being created on; None at other
        times.
        """
        self._upgrade_step = ""
        self._bundle_choice = (VolumeId(""), BundleChoice())
        """The id of the volume that was served last, and the choice of the bundle to start it
        from.
        """
        self._starts = 0
        self._ended_io = IoCounts()
        self.storage: VolumeClient | None = None
        """The storage client of the running instance, or None without one. Read only."""
        self._stopping = asyncio.Event()
        self.pause = PausePreparation(
            self._heartbeats.report_now, announces=not self._config.takes_handovers
        )
        self.replay_delay = ReplayDelay()
        self.usage = UsageMeter(self._config, lambda: self.server_pid)
        self.scaler = Scaler(self._config, self.usage, self._serving, self._heartbeats.report_now)

    @property
    def writer(self) -> Instance:
        """The running instance, which must be the writer. Raises NotWriter otherwise."""
        state = self._incarnation.state
        if self.instance is None or state is not IncarnationState.WRITER:
            raise NotWriter(f"{self._config.name} is {state.value}, not the writer")
        return self.instance

    @property
    def view(self) -> ClusterView:
        """The cluster as of the last heartbeat response."""
        return self._view

    @property
    def takes_clients(self) -> bool:
        """Whether clients may connect, in either role."""
        return self.instance is not None and self.instance.takes_clients

    @property
    def server_pid(self) -> int:
        """The process id of the database server; 0 while none runs. Any thread may read it."""
        instance = self.instance
        return instance.server_pid if instance else 0

    def _serving(self) -> Resources | None:
        return self.instance.resources if self.instance and self.takes_clients else None

    def request_stop(self) -> None:
        """Make `run` shut down cleanly."""
        self._stopping.set()
        if self.instance:
            self.instance.request_stop()

    async def run(self) -> None:
        """Send heartbeats and run incarnations of the instance, until `request_stop` is called."""
        await self.engine.kill_orphans()
        async with TaskGroup() as group:
            heartbeats = group.create_task(self._heartbeats.run(), name="heartbeats")
            supervisor = group.create_task(self._supervise(), name="supervisor")
            scaler = group.create_task(self.scaler.run(), name="scaler")
            await self._stopping.wait()
            scaler.cancel()
            if self._incarnation.state not in {IncarnationState.READER, IncarnationState.WRITER}:
                supervisor.cancel()  # a restore or promotion may wait for storage indefinitely
            await asyncio.wait({supervisor})
            heartbeats.cancel()

    # --- reporting -------------------------------------------------------------------------------

    def status(self) -> compute_pb2.ComputeStatus:
        """The node's current status."""
        instance = self.instance
        status = instance.status() if instance else base_status(self._config, self._incarnation)
        status.engine.CopyFrom(self.engine.info)
        status.pausing = self.pause.is_announced
        status.capacity_acu = self.scaler.acu
        status.membership_epoch = self._membership_epoch
        status.upgrade_step = self._upgrade_step
        return status

    @property
    def _membership_epoch(self) -> int:
        """The epoch of the oldest member list that this process still uses for a quorum."""
        if self.storage is not None:
            return self.storage.membership_epoch
        return epoch_of(members_of((self._creating_under or self._view).members))

    def metrics(self) -> Iterator[Metric]:
        """Yield the agent's and its instance's metrics, except those that need a scan of the
        disk.
        """
        state = self._incarnation.state
        yield from agent_metrics(state, self._starts, self._config.tier, self._view.age_s)
        yield from self.scaler.metrics()
        if self.instance is not None:
            yield from status_metrics(self.instance.status(links=False))
            yield from self.instance.metrics()

    def io_counts(self) -> IoCounts:
        """Return the I/O counts, summed over all incarnations."""
        return self._ended_io.plus(self.instance.io_counts() if self.instance else IoCounts())

    def next_heartbeat(self) -> control_pb2.ComputeHeartbeatRequest:
        """Build the next heartbeat request for the control plane."""
        known = self._orders.current
        return control_pb2.ComputeHeartbeatRequest(
            address=self._config.address,
            postgres_port=self._config.postgres_port,
            pid=os.getpid(),
            status=self.status(),
            known=order_to_wire(known) if known else None,
            cluster=self._config.cluster,
            engine=self.engine.name,
            builds=self._builds.available,
        )

    def is_idle(self, request: control_pb2.ComputeHeartbeatRequest) -> bool:
        """Whether the agent has nothing new to report, so that its next heartbeat can wait.

        Only a healthy cluster's reader or sole instance can be idle. A serverless instance never
        is, because the responses tell a reader when the writer grows. Nor is a writer with readers,
        for which a late heartbeat would cause a failover.
        """
        view, status = self._view, request.status
        if view.capacity is not None or not view.is_settled:
            return False
        return view.shows_reader(status) or view.shows_only_writer(status)

    def of_cluster(self, settings: Mapping[str, str]) -> dict[str, str]:
        """Return those of the cluster's settings that apply here, over the instance's own."""
        own = dict(self._config.settings)
        displaced = former_defaults.displaced(self.engine.name, settings, own)
        return {name: value for name, value in settings.items() if name not in displaced}

    async def on_response(
        self,
        request: control_pb2.ComputeHeartbeatRequest,
        response: control_pb2.ComputeHeartbeatResponse,
    ) -> None:
        """Apply a heartbeat response: membership, settings, and the current order."""
        chosen = self.of_cluster(response.settings)
        settings = {**dict(self._config.settings), **chosen}
        # Heartbeats overlap, so an older list may come after a newer one.
        members = max(response.members, self._view.members, key=lambda m: epoch_of(members_of(m)))
        membership_epoch = self._membership_epoch
        self._view = ClusterView(
            members=members,
            instances=response.instances,
            global_view=response.global_view if response.HasField("global_view") else None,
            rpo_s=_rpo_s(settings),
            scale_down_delay_s=_scale_down_delay_s(settings),
            eviction_limit_mib=eviction_limit_mib(settings),
            capacity=_capacity(response),
            locale=response.locale,
            host_names=response.host_names or self._view.host_names,
            iam_authentication=response.iam_authentication,
            like_aurora=like_aurora.is_on(settings),
        )
        if own := self._view.instance(self._config.name):
            self._follow_spec(own)
        if response.aurora_version != self._config.aurora_version:
            changed = replace(self._config, aurora_version=response.aurora_version)
            self._config = self.engine.config = changed
        self.scaler.update(self._view)
        self.pause.on_answered(request.status)
        self.engine.capacity = self._view.capacity
        self._builds.assign(response.build)
        self._chosen_settings = chosen
        await self.engine.apply_settings(self._chosen_settings)
        if self.instance:
            await self.instance.update(self._view)
        if self._membership_epoch != membership_epoch:
            self._heartbeats.report_now()  # a membership change waits for it
        # An order for an incarnation that has ended is void.
        if request.status.incarnation == self._incarnation.identity:
            if request.status.crashing:
                self._incarnation.crash_acknowledged.set()
            if response.reboot:
                self._builds.stop_instance()
            identity = response.identity
            cluster = ClusterIdentity(
                id=identity.id,
                inherited=identity.inherited,
                fleet=identity.fleet,
                foreign=identity.foreign,
                blue_green=identity.blue_green,
                password_salt=identity.password_salt,
                foreign_password=identity.foreign_password,
            )
            self._orders.identify(cluster)
            self._orders.give(order_from_wire(response.order))

    def _follow_spec(self, own: control_pb2.InstanceStatus) -> None:
        """Adopt the identifier and failover tier that the control plane reports for this instance.

        A new identifier takes effect at the server's next start.
        """
        if (own.identifier, own.status.tier) != (self._config.identifier, self._config.tier):
            changed = replace(self._config, identifier=own.identifier, tier=own.status.tier)
            self._config = self.engine.config = changed

    # --- incarnations ----------------------------------------------------------------------------

    async def _supervise(self) -> None:
        failures = _FAILURES + self.engine.errors
        backoff = Backoff(_MIN_BACKOFF_S, _MAX_BACKOFF_S)
        while not self._stopping.is_set():
            began, failure = time.monotonic(), None
            try:
                await self._run_incarnation()
            except Moved as moved:
                _log.info("incarnation ended", reason=moved.message)
            except failures as error:
                _log.error("incarnation ended", reason=str(error), kind=type(error).__name__)
                failure = error
            # Report the new incarnation before backing off: a failover may be waiting for it.
            await self._kill_orphans()
            self._incarnation, self._orders = Incarnation(self._heartbeats.report_now), Orders()
            if self._stopping.is_set():  # or it could be given the epoch that awaits the next agent
                self._incarnation.become(IncarnationState.STOPPING, "the agent is stopping")
            self._heartbeats.report_now()
            if failure is None or time.monotonic() - began > _BACKOFF_RESET_S:
                backoff.reset()
            if failure is not None:
                await asyncio.gather(report_start_failure(self._config, failure), backoff.wait())

    async def _kill_orphans(self) -> None:
        """Kill the processes of earlier incarnations, and retry until none is left.

        There is no limit, because a process that waits for a hung disk cannot be killed.
        """
        while True:
            try:
                return await self.engine.kill_orphans()
            except ProcessFailed as error:
                _log.error("cannot start a new incarnation yet", reason=error.message)

    async def _run_incarnation(self) -> None:
        order = await self._orders.other_than(None)
        while order.kind not in {OrderKind.CREATE_VOLUME, OrderKind.READ, OrderKind.WRITE}:
            order = await self._orders.other_than(order)
        if order.start_over:
            return
        if self._builds.is_due:
            self.engine = await self._builds.load(self.engine)
            # Starts that failed on the former build say nothing about the bundles.
            self._bundle_choice = (order.volume, BundleChoice())
        await self.engine.apply_settings_for_start(self._chosen_settings)
        if order.kind is OrderKind.CREATE_VOLUME:
            await self._bootstrap(order)
        else:
            await self._serve(order)

    async def _bootstrap(self, order: Order) -> None:
        why = f"ordered to create volume {order.volume}"
        self._incarnation.become(IncarnationState.CREATING, why)
        self._creating_under = self._view
        try:
            system_identifier = await self.engine.bootstrap(order, self._creating_under)
        finally:
            self._creating_under = None
        await self._report_created(order.volume, system_identifier)

    async def _upgrade(self, instance: Instance, order: Order) -> None:
        """Create the new volume of a major upgrade, and give up if the order changes first."""
        self._creating_under = self._view
        try:
            async with task_group() as tasks:
                withdrawn = tasks.spawn(self._orders.other_than(order), "orders")
                working = tasks.spawn(self._convert(instance, order.new_volume), "upgrade")
                await asyncio.wait({withdrawn, working}, return_when=asyncio.FIRST_COMPLETED)
                await tasks.end()
        finally:
            self._creating_under, self._upgrade_step = None, ""

    async def _convert(self, instance: Instance, volume: VolumeId) -> None:
        def progress(step: str) -> None:
            if step != self._upgrade_step:
                self._upgrade_step = step
                self._heartbeats.report_now()

        try:
            system_identifier = await instance.upgrade(volume, self._view, progress)
        except _FAILURES + self.engine.errors as error:
            _log.warning("the major upgrade failed", reason=str(error))
            await self._report_created(volume, 0, failure=str(error) or type(error).__name__)
        else:
            await self._report_created(volume, system_identifier)

    async def _report_created(
        self, volume: VolumeId, system_identifier: int, *, failure: str = ""
    ) -> None:
        request = control_pb2.VolumeCreatedRequest(
            volume=volume_ref(volume, CREATION_EPOCH),
            instance=self._config.name,
            system_identifier=system_identifier,
            cluster=self._config.cluster,
            failure=failure,
            settings=self.engine.volume_settings,
        )
        async with open_channel(self._config.control) as channel:
            stub: control_pb2_grpc.ControlAsyncStub = control_pb2_grpc.ControlStub(channel)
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
        if self._bundle_choice[0] != order.volume:
            self._bundle_choice = (order.volume, BundleChoice())
        storage = VolumeClient(order.volume, order.epoch, engine=self.engine.volume_engine)
        try:
            await storage.set_members(self._view.members)
            if not self._stopping.is_set():
                await self._run_instance(storage, self._bundle_choice[1])
        finally:
            await storage.close()

    async def _run_instance(self, storage: VolumeClient, choice: BundleChoice) -> None:
        self._starts += 1
        instance = self.instance = self.engine.new_instance(
            InstanceSpec(
                storage=storage,
                incarnation=self._incarnation,
                orders=self._orders,
                bundle_choice=choice,
                view=self._view,
                report_now=self._heartbeats.report_now,
                check_token=checker(self._config, self.logins.check, lambda: self._view),
                call_aws=self.aws_tunnel.add_backend,
                replay_delay=self.replay_delay,
            )
        )
        self.storage = storage
        try:
            await self._builds.run(instance)
        finally:
            self._ended_io = self.io_counts()
            self.instance = self.storage = None
            choice.ended(instance.bundle_end, served=instance.has_served or self._stopping.is_set())
        order = self._orders.current
        if order and order.kind is OrderKind.UPGRADE and not self._stopping.is_set():
            await self._upgrade(instance, order)


def _capacity(response: control_pb2.ComputeHeartbeatResponse) -> CapacityRange | None:
    if not response.HasField("capacity"):
        return None
    return CapacityRange(min_acu=response.capacity.min_acu, max_acu=response.capacity.max_acu)


def _scale_down_delay_s(settings: Mapping[str, str]) -> int:
    try:
        return parse_scale_down(settings[SCALE_DOWN_SETTING])
    except KeyError, BadUsage:
        return DEFAULT_SCALE_DOWN_S


def _rpo_s(settings: Mapping[str, str]) -> int | None:
    try:
        return parse_rpo(settings.get(RPO_SETTING, "-1"))
    except BadUsage:  # the engine logs it, as it does any setting that it leaves out
        return None
