"""Carries out the actions that `transitions.py` decides on, for one blue/green deployment."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from typing import Final

from boreal.client.blue_green import (
    DEFAULT_TIMEOUT_S,
    SWITCHING_OVER,
    is_active,
)
from boreal.concurrency.load_aware_timeout import LoadAwareTimeout, stretched_s
from boreal.concurrency.tasks import raise_if_cancelled
from boreal.errors import DiskFull, NotNow
from boreal.observability import logs
from boreal.rpc.generated.catalog_pb2 import BlueGreen, ClusterSpec
from boreal.rpc.generated.compute_pb2 import BlueGreenRequest, BlueGreenResponse
from boreal.types import Lsn, VolumeId
from control_plane.catalog.blue_green import model, rules, transitions
from control_plane.catalog.store import Catalog, Entry, now_ms
from control_plane.catalog.upgrades import driver as upgrades
from control_plane.change_signal import ChangeSignal
from control_plane.cluster.switchover import serving_writer

_RETRY_S: Final = 0.25

CreateGreen = Callable[[ClusterSpec, str, Mapping[str, str]], Awaitable[object]]
"""A function that creates a deployment's green cluster, given its spec, the deployment's id and
additional server settings.
"""

_log = logs.Log()


async def call(
    entry: Entry, request: BlueGreenRequest, within_s: float = transitions.CALL_S
) -> BlueGreenResponse:
    """Call Compute.ControlBlueGreen on the agent of the cluster's writer."""
    async with entry.service.instances.writer_agent("ControlBlueGreen") as stub:
        return await stub.ControlBlueGreen(request, timeout=stretched_s(within_s))


class Driver:
    """Runs one blue/green deployment's state machine until it is completed or invalid."""

    def __init__(
        self, catalog: Catalog, blue: Entry, create_green: CreateGreen, changed: ChangeSignal
    ) -> None:
        """Create the driver. `changed` must be signalled whenever any cluster changes."""
        self._catalog = catalog
        self._blue = blue
        self._create_green = create_green
        self._changed = changed
        self._progress = model.Progress()
        self._timed: tuple[int, int] | None = None
        self._timeout = LoadAwareTimeout(DEFAULT_TIMEOUT_S)

    async def run(self) -> None:
        """Perform the deployment's actions one after another, until it is no longer active.

        No other task runs between two actions that only commit.
        """
        self._record(model.Progress())
        while is_active(self._blue.spec):
            before, action = self._progress, None
            try:
                action = transitions.decide(self._situation(), before)
                result = await self._perform(action)
                self._record(transitions.succeeded(self._situation(), before, action, result))
            except Exception as error:  # noqa: BLE001 - one cluster must not end the control plane
                raise_if_cancelled()
                self._record(transitions.failed(self._situation(), before, action, error))
                if self._progress.abort == before.abort:  # a drained blue is released at once
                    await asyncio.sleep(_RETRY_S)
                    self._record(self._progress)
        if self._blue.spec.blue_green.stage == BlueGreen.COMPLETED:
            with suppress(DiskFull):  # they stay until the next volume switch
                self._blue.service.coordinator.executor.abandon_old_volumes()

    def _record(self, progress: model.Progress) -> None:
        """Keep the progress that applies to the deployment's stored stage, and publish its status.

        A client or the coordinator may have changed that stage meanwhile.
        """
        deployment = self._blue.spec.blue_green
        if deployment.stage != progress.stage:
            stage, why = BlueGreen.Stage.Name(deployment.stage), deployment.error or deployment.step
            log = _log.warning if progress.abort else _log.info
            log("blue/green", cluster=self._blue.spec.name, stage=stage, why=why)
        self._progress = progress = transitions.in_stage(progress, deployment.stage)
        if self._timed != (timed := (deployment.switchover_unix_ms, progress.extensions)):
            self._timed = timed
            self._timeout = LoadAwareTimeout(deployment.timeout_s or DEFAULT_TIMEOUT_S)
        if progress.shown != self._blue.deployment:
            self._blue.deployment = progress.shown
            self._changed.notify()

    def _situation(self) -> model.Situation:
        blue, green = self._blue, green_of(self._catalog, self._blue.spec.blue_green)
        snapshot = self._catalog.find(green.spec.upgrade.snapshot or "-") if green else None
        stage = self._progress.stage
        return model.Situation(
            blue=_cluster(blue),
            green=_cluster(green) if green else None,
            now_ms=now_ms(),
            upgrade_snapshot=snapshot.spec if snapshot else None,
            writer_problem=_writer_problem(blue) if stage == BlueGreen.PREPARING else "",
            overdue=stage in SWITCHING_OVER and self._timeout.is_over(),
        )

    async def _perform(self, action: model.Action) -> model.Result:
        began, response = time.monotonic(), BlueGreenResponse()
        match action:
            case model.Ask(_, cluster, request, within_s):
                response = await call(self._catalog.get(cluster), request, within_s)
            case model.Clone(spec, settings):
                await self._create_green(spec, self._blue.spec.blue_green.id, settings)
            case model.TakeBundle(_, cluster):
                await self._catalog.get(cluster).service.instances.take_bundle()
            case model.Wait():
                await self._wait(action)
            case _:
                self._commit(action)
        took_s = (time.monotonic() - began) / stretched_s(1.0)
        return model.Result(response=response, took_s=took_s, ended_ms=now_ms())

    def _commit(self, action: model.Action) -> None:
        entry, blue = self._catalog.get, self._blue.service
        match action:
            case model.Save(spec, events):
                entry(spec.name).save(spec, *events)
            case model.ReplaceSettings(_, cluster, settings):
                entry(cluster).service.replace_settings(settings)
            case model.BeginUpgrade(cluster, target):
                upgrades.begin(entry(cluster), target)
            case model.BeginDrain():
                blue.state.begin_drain()
                blue.coordinator.announce()
            case model.EndDrain():
                blue.state.end_drain()
                blue.coordinator.announce()
            case model.Adopt(_, cluster, source, volume, lsn):
                entry(cluster).service.coordinator.begin_adoption(
                    entry(source).service.state.current, VolumeId(volume), Lsn(lsn)
                )

    async def _wait(self, action: model.Wait) -> None:
        with suppress(TimeoutError):
            async with asyncio.timeout(action.within_s):
                while transitions.decide(self._situation(), self._progress) == action:
                    await self._changed.wait()


def green_of(catalog: Catalog, deployment: BlueGreen) -> Entry | None:
    """Find the deployment's green cluster, even after that has become independent."""
    green = catalog.find(deployment.green.name)
    if green and (green.spec.green_of == deployment.id or green.spec.uid == deployment.green.uid):
        return green
    return None


def _cluster(entry: Entry) -> model.Cluster:
    durable = entry.service.state.current
    history = durable.volume_history
    return model.Cluster(
        spec=entry.spec,
        settings=entry.service.settings,
        endpoint=entry.placement.internal_endpoint if entry.placement else "",
        writer=durable.writer.instance if durable.writer else "",
        volume=durable.volume or "",
        start_lsn=(durable.start_of(history[0][0]) or 0) if history else 0,
        serves=any(route.writer for route in entry.service.coordinator.output.routes),
        drained=durable.drained,
        switches_volume=durable.switch is not None,
        obstacle=rules.obstacle(entry.spec, durable),
    )


def _writer_problem(entry: Entry) -> str:
    try:
        serving_writer(entry.service.coordinator.view())
    except NotNow as error:
        return error.message
    return ""
