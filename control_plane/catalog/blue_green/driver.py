"""Takes the steps of one blue/green deployment. Each follows from what is stored, and can be
repeated, so a new driver goes on after a crash.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from copy import deepcopy
from typing import Final

from boreal.client.blue_green import DEFAULT_TIMEOUT_S, is_active, read_only_settings
from boreal.client.upgrades import UNDER_WAY, title
from boreal.errors import (
    BadUsage,
    BorealError,
    DiskFull,
    Failed,
    NotNow,
    UnknownCall,
    UnknownOutcome,
)
from boreal.load_aware_timeout import LoadAwareTimeout, stretched_s
from boreal.observability import logs
from boreal.rpc.generated.catalog_pb2 import BlueGreen, BlueGreenState, ClusterSpec, Upgrade
from boreal.rpc.generated.compute_pb2 import BlueGreenRequest, BlueGreenResponse
from boreal.types import InstanceName, Lsn, VolumeId
from control_plane.catalog.blue_green import rules
from control_plane.catalog.store import Catalog, Entry, now_ms
from control_plane.catalog.upgrades import driver as upgrades
from control_plane.change_signal import ChangeSignal
from control_plane.cluster.events import Event, EventKind
from control_plane.cluster.switchover import serving_writer

_CALL_S: Final = 60.0
_CATCH_UP_S: Final = 10.0
_STALLED_CALL_S: Final = 20.0
"""For a call while blue takes no writes."""
_REHEARSAL_S: Final = 2.0
"""Blue is drained only after catching up with it took less than this."""
_WATCH_S: Final = 5.0
_RETRY_S: Final = 0.25
_EXCHANGE_S: Final = 600.0
_MAX_ERROR: Final = 4000

CreateGreen = Callable[[ClusterSpec, str, Mapping[str, str]], Awaitable[object]]
"""Adds a cluster, as the green one of the deployment with that id, with further settings."""

_log = logs.Log()


async def call(
    entry: Entry, request: BlueGreenRequest, within_s: float = _CALL_S
) -> BlueGreenResponse:
    """Compute.ControlBlueGreen at the cluster's writer."""
    try:
        async with entry.service.writer_agent("ControlBlueGreen") as stub:
            return await stub.ControlBlueGreen(request, timeout=stretched_s(within_s))
    except UnknownCall:
        why = f"the writer of {entry.spec.name} runs an earlier release of Boreal; restart it"
        raise NotNow(why) from None


def release_green(catalog: Catalog, deployment: str) -> None:
    """Make the deployment's green cluster an independent one."""
    for green in [each for each in catalog if each.spec.green_of == deployment]:
        spec = deepcopy(green.spec)
        spec.green_of = ""
        green.save(spec)


class Driver:
    """Runs until the deployment is completed or invalid."""

    def __init__(
        self, catalog: Catalog, blue: Entry, create_green: CreateGreen, changed: ChangeSignal
    ) -> None:
        """`changed` is signalled with every cluster's own signal."""
        self._catalog = catalog
        self._blue = blue
        self._create_green = create_green
        self._changed = changed
        self._id = blue.spec.blue_green.id
        self._timed: int | None = None
        self._timeout = LoadAwareTimeout(DEFAULT_TIMEOUT_S)

    @property
    def _deployment(self) -> BlueGreen:
        return self._blue.spec.blue_green

    async def run(self) -> None:
        """Take one step after another."""
        while is_active(self._blue.spec):
            stage = self._deployment.stage
            try:
                await self._step()
            except Exception as error:  # noqa: BLE001 - one cluster must not end the control plane
                with suppress(DiskFull):  # the next attempt fails too, and gets here again
                    self._failed(stage, error)
                await asyncio.sleep(_RETRY_S)

    def _failed(self, stage: BlueGreen.Stage.ValueType, error: Exception) -> None:
        """BadUsage ends the deployment, and Failed the switchover. Else the step is repeated."""
        why = (error.message if isinstance(error, BorealError) else repr(error))[:_MAX_ERROR]
        self._publish(BlueGreenState(problem=why))
        if self._deployment.stage == BlueGreen.EXCHANGING:
            return
        is_final = isinstance(error, Failed) or self._timeout.is_over()
        if isinstance(error, BadUsage):
            self._give_up(why, invalid=True)
        elif stage == BlueGreen.SWITCHING or (stage == BlueGreen.PREPARING and is_final):
            self._give_up(why, invalid=False)

    async def _step(self) -> None:
        steps = {
            BlueGreen.PUBLISHING: self._publish_changes,
            BlueGreen.CLONING: self._clone,
            BlueGreen.UPGRADING: self._upgrade,
            BlueGreen.SUBSCRIBING: self._subscribe,
            BlueGreen.AVAILABLE: self._watch,
            BlueGreen.PREPARING: self._prepare,
            BlueGreen.SWITCHING: self._switch,
            BlueGreen.EXCHANGING: self._exchange,
        }
        if self._timed != self._deployment.switchover_unix_ms:
            self._timed = self._deployment.switchover_unix_ms
            self._timeout = LoadAwareTimeout(self._deployment.timeout_s or DEFAULT_TIMEOUT_S)
        await steps[self._deployment.stage]()

    # --- provisioning ----------------------------------------------------------------------------

    async def _publish_changes(self) -> None:
        await self._ask(self._blue, BlueGreenRequest(action=BlueGreenRequest.PUBLISH))
        self._enter(BlueGreen.CLONING, f"cloning {self._deployment.green.name}")

    async def _clone(self) -> None:
        deployment = self._deployment
        settings = {**read_only_settings(self._blue.spec), **deployment.settings}
        if not any(each.spec.green_of == self._id for each in self._catalog):
            await self._create_green(deployment.green, self._id, settings)
        green = self._green()
        green.service.store_settings(settings)
        await self._until(lambda: _serves(green) or green.spec.deleting)
        step = f"upgrading it to {title(deployment.target)}" if deployment.target.version else ""
        self._enter(BlueGreen.UPGRADING, step, green=self._green())

    async def _upgrade(self) -> None:
        green, target = self._green(), self._deployment.target
        if target.version and green.spec.build != target and not green.spec.upgrade.stage:
            upgrades.begin(green, target)
        await self._until(lambda: green.spec.upgrade.stage not in UNDER_WAY)
        if green.spec.upgrade.stage == Upgrade.FAILED:
            raise BadUsage(f"green's upgrade to {title(target)} failed: {green.spec.upgrade.error}")
        if snapshot := self._catalog.find(green.spec.upgrade.snapshot or "-"):
            unused = deepcopy(snapshot.spec)  # blue has that state
            unused.deleting = True
            snapshot.save(unused)
        self._enter(BlueGreen.SUBSCRIBING, "starting the replication")

    async def _subscribe(self) -> None:
        green, placement = self._green(), self._blue.placement
        login = await self._ask(self._blue, BlueGreenRequest(action=BlueGreenRequest.PUBLISH))
        request = BlueGreenRequest(
            action=BlueGreenRequest.SUBSCRIBE,
            endpoint=placement.internal_endpoint if placement else "",
            password=login.password,
            start_lsn=self._deployment.start_lsn,
        )
        await self._ask(green, request)
        self._publish(None)
        event = EventKind.BLUE_GREEN_AVAILABLE, f"{green.spec.name} follows this cluster"
        self._enter(BlueGreen.AVAILABLE, "", event)

    async def _watch(self) -> None:
        await self._until(lambda: self._deployment.stage != BlueGreen.AVAILABLE, self._pause_s())
        if self._deployment.stage == BlueGreen.AVAILABLE:
            blue = await self._ask(self._blue, BlueGreenRequest(action=BlueGreenRequest.WATCH))
            green = await self._ask(self._green(), BlueGreenRequest(action=BlueGreenRequest.STATUS))
            problem = self._obstacle() or blue.problem or green.problem
            lag_bytes = blue.lag_bytes if blue.HasField("lag_bytes") else None
            self._publish(BlueGreenState(lag_bytes=lag_bytes, problem=problem[:_MAX_ERROR]))

    def _pause_s(self) -> float:
        state = self._blue.deployment
        return _WATCH_S if state and not state.problem else _WATCH_S / 5

    # --- the switchover --------------------------------------------------------------------------

    async def _prepare(self) -> None:
        """Do all that SWITCHING will, while blue still takes writes."""
        green = self._green()
        await green.service.take_bundle()
        began = time.monotonic()
        read = await self._read(drained=False)
        if (read_s := time.monotonic() - began) > stretched_s(_STALLED_CALL_S / 2):
            raise Failed(
                f"writes would stall for {read_s:.0f} s while blue's sequences, large objects and "
                "materialized views are read"
            )
        began = time.monotonic()
        request = BlueGreenRequest(action=BlueGreenRequest.CATCH_UP, contents=read.contents)
        try:
            await self._ask(green, request, _CATCH_UP_S)
        except UnknownOutcome:
            status = await self._ask(green, BlueGreenRequest(action=BlueGreenRequest.STATUS))
            if status.problem:
                raise Failed(status.problem) from None
        if time.monotonic() - began > min(stretched_s(_REHEARSAL_S), _CATCH_UP_S):
            raise NotNow("green does not keep up with blue's writes")
        serving_writer(self._blue.service.coordinator.view())
        spec = self._changed_spec(BlueGreen.SWITCHING, "blue takes no writes; green catches up")
        writer = green.service.state.current.writer
        settings = rules.as_writable(
            green.spec, green.service.settings, self._blue.service.settings
        )
        spec.incoming.CopyFrom(
            rules.configuration_of(green.spec, writer.instance if writer else "", settings)
        )
        self._blue.save(spec)
        self._blue.service.state.begin_drain()
        self._blue.service.coordinator.announce()

    async def _switch(self) -> None:
        service, green = self._blue.service, self._green()
        if service.state.current.drained and service.state.current.switch is None:
            read = await self._read(drained=True)
            request = BlueGreenRequest(action=BlueGreenRequest.TAKE_OVER, contents=read.contents)
            taken = await self._ask(green, request, _STALLED_CALL_S)
            source = green.service.state.current
            if service.state.current.drained and source.volume:
                service.coordinator.begin_adoption(source, source.volume, Lsn(taken.durable_lsn))
        while self._deployment.stage == BlueGreen.SWITCHING:
            if not service.state.current.drained:
                raise Failed("blue's writer was replaced meanwhile")
            if service.state.current.switch is None:
                raise Failed("the storage nodes could not give green's state to blue")
            if self._timeout.is_over():
                raise Failed("it took longer than its timeout")
            await self._await_change(_RETRY_S)

    async def _read(self, *, drained: bool) -> BlueGreenResponse:
        request = BlueGreenRequest(action=BlueGreenRequest.READ, drained=drained)
        read = await self._ask(self._blue, request, _STALLED_CALL_S if drained else _CALL_S)
        if problem := self._obstacle() or read.problem:
            raise Failed(problem)
        return read

    async def _exchange(self) -> None:
        """Blue comes first, because its clients are waiting."""
        blue, deployment = self._blue, self._deployment
        _apply_incoming(blue)
        await self._until(lambda: _serves(blue), _EXCHANGE_S)
        took_ms = max(now_ms() - deployment.switchover_unix_ms, 0)
        green, former = self._catalog.find(deployment.green.name), deployment.former_volume_id
        if green and green.spec.green_of == self._id:
            self._enter(BlueGreen.EXCHANGING, f"giving blue's former state to {green.spec.name}")
            if green.service.state.current.switch is None:
                spec = deepcopy(green.spec)
                spec.incoming.CopyFrom(deployment.former)
                green.save(spec)
                source = blue.service.state.current
                green.service.coordinator.begin_adoption(source, VolumeId(former), Lsn(0))
            await self._until(lambda: not (green.spec.green_of and _is_switching(green)))
            if green.spec.green_of:
                raise NotNow(f"{green.spec.name} could not take blue's former state")
        if green and green.spec.uid == deployment.green.uid:
            _apply_incoming(green)
        message = f"{deployment.green.name} has the former state"
        event = EventKind.BLUE_GREEN_SWITCHOVER_COMPLETED, message
        self._publish(None)
        self._enter(BlueGreen.COMPLETED, "", event, took_ms=took_ms)
        blue.service.coordinator.abandon_old_volumes()

    def _give_up(self, why: str, *, invalid: bool) -> None:
        """End a switchover that has not been committed, and with `invalid` the deployment."""
        service = self._blue.service
        service.state.end_drain()
        service.coordinator.announce()
        if invalid:
            release_green(self._catalog, self._id)
        spec = self._changed_spec(BlueGreen.INVALID if invalid else BlueGreen.AVAILABLE, "")
        spec.blue_green.error = why
        spec.ClearField("incoming")
        kind = EventKind.BLUE_GREEN_INVALID if invalid else EventKind.BLUE_GREEN_SWITCHOVER_FAILED
        self._publish(None)
        self._blue.save(spec, event_of(kind, why))
        _log.warning(kind.value, cluster=spec.name, why=why)

    # --- helpers ---------------------------------------------------------------------------------

    def _green(self) -> Entry:
        for each in self._catalog:
            if each.spec.green_of == self._id and not each.spec.deleting:
                return each
        raise BadUsage(f"the green cluster {self._deployment.green.name} is gone")

    def _obstacle(self) -> str:
        entries = (self._blue, self._green())
        reasons = (rules.obstacle(each.spec, each.service.state.current) for each in entries)
        return next(filter(None, reasons), "")

    async def _ask(
        self, entry: Entry, request: BlueGreenRequest, within_s: float = _CALL_S
    ) -> BlueGreenResponse:
        request.id = self._id
        return await call(entry, request, within_s)

    def _changed_spec(self, stage: BlueGreen.Stage.ValueType, step: str) -> ClusterSpec:
        spec = deepcopy(self._blue.spec)
        spec.blue_green.stage, spec.blue_green.step = stage, step
        _log.info("blue/green", cluster=spec.name, stage=BlueGreen.Stage.Name(stage), step=step)
        return spec

    def _enter(
        self,
        stage: BlueGreen.Stage.ValueType,
        step: str,
        event: tuple[EventKind, str] | None = None,
        *,
        green: Entry | None = None,
        took_ms: int = 0,
    ) -> None:
        spec = self._changed_spec(stage, step)
        if green:
            durable = green.service.state.current
            spec.blue_green.green.CopyFrom(ClusterSpec(name=green.spec.name, uid=green.spec.uid))
            spec.blue_green.start_lsn = durable.start_of(durable.volume_history[0][0]) or 0
        self._blue.save(spec, *([event_of(*event, took_ms)] if event else []))

    def _publish(self, state: BlueGreenState | None) -> None:
        if state != self._blue.deployment:
            self._blue.deployment = state
            self._changed.notify()

    async def _until(self, done: Callable[[], object], within_s: float | None = None) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(within_s):
                while not done():
                    await self._changed.wait()

    async def _await_change(self, within_s: float) -> None:
        count = self._changed.count
        await self._until(lambda: self._changed.count != count, within_s)


def event_of(kind: EventKind, message: str, took_ms: int = 0) -> Event:
    """An event of the blue cluster."""
    nobody = InstanceName("")
    return Event(unix_ms=now_ms(), kind=kind, instance=nobody, message=message, took_ms=took_ms)


def _serves(entry: Entry) -> bool:
    return any(route.writer for route in entry.service.coordinator.output.routes)


def _is_switching(entry: Entry) -> bool:
    return entry.service.state.current.switch is not None


def _apply_incoming(entry: Entry) -> None:
    if entry.spec.HasField("incoming"):
        entry.service.replace_settings(entry.spec.incoming.settings)
        spec = deepcopy(entry.spec)
        spec.ClearField("incoming")
        entry.save(spec)
