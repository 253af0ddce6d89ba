"""Heartbeats to the control plane: this node's reports, and the responses to them."""

from __future__ import annotations

import asyncio
import os
import time
import uuid
from collections.abc import Callable, Iterable
from contextlib import closing
from typing import NoReturn

from grpc import aio

from boreal.concurrency.tasks import TaskGroup
from boreal.errors import BadUsage, BorealError
from boreal.observability import logs
from boreal.rpc.edge import await_reconnection, failover_keepalive, open_channel
from boreal.rpc.generated import control_pb2, control_pb2_grpc, fleet_pb2
from boreal.rpc.local_calls import UnaryMethod
from boreal.types import VolumeId
from storage_node.catalog_copy import CatalogCopy
from storage_node.config import StorageConfig
from storage_node.log.disk_usage import DiskUsage
from storage_node.log.heartbeat_delta import HeartbeatDelta
from storage_node.log.membership import Membership
from storage_node.log.segment import Segment
from storage_node.log.volumes import Volumes

INTERVAL_SECONDS = 1.0
"""The heartbeat interval: half the silence after which the control plane suspects the node."""
_SHORTEST_INTERVAL_SECONDS = 0.05
"""The minimum time between two heartbeats. The control plane holds each call until it has news or
times out.
"""
_TIMEOUT_SECONDS = 60.0
"""The deadline of a heartbeat call. It is long, because a slow control plane never answers calls
that are given up in its queue.
"""

_Method = UnaryMethod[control_pb2.StorageHeartbeatRequest, control_pb2.StorageHeartbeatResponse]

_log = logs.Log()


class Heartbeat:
    """Sends heartbeats to the control plane, every `INTERVAL_SECONDS` and on every change.

    It keeps trying while the control plane is down.
    """

    def __init__(
        self,
        config: StorageConfig,
        node_id: str,
        volumes: Volumes,
        membership: Membership,
        pages_served: Callable[[], bool],
        branch_points: Callable[[], Iterable[control_pb2.PointAnswer]],
        scrub_report: Callable[[], fleet_pb2.ScrubReport],
        news: asyncio.Event,
    ) -> None:
        """Set up the heartbeats, with the sources of what they report.

        `pages_served` says whether the page process runs, and `branch_points` returns the resolved
        branch points. `news` is set when these or the volumes change.
        """
        self._branch_points = branch_points
        self._pages_served = pages_served
        self._scrub_report = scrub_report
        self._config = config
        self._volumes = volumes
        self._membership = membership
        self._news = news
        self._id = node_id
        self._catalog = CatalogCopy(config.name, config.data_dir)
        self._disk = DiskUsage(config, volumes)
        self._told_space: fleet_pb2.DiskSpace | None = None
        self._told_scrub: fleet_pb2.ScrubReport | None = None
        self._incarnation = uuid.uuid4().hex
        self._delta = HeartbeatDelta()
        self._turns = 0
        self._heard = True

    async def run(self) -> NoReturn:
        """Send heartbeats until cancelled. Raises BadUsage if the control plane refuses this
        node.
        """
        address = self._config.control
        keepalive = failover_keepalive(address)
        async with open_channel(address, keepalive=keepalive, bulk=False) as channel:
            control: _Method = UnaryMethod(
                "control",
                address,
                "StorageHeartbeat",
                control_pb2.StorageHeartbeatResponse,
                control_pb2_grpc.ControlStub(channel).StorageHeartbeat,
            )
            with closing(control):
                await self._beat_on(channel, control)

    async def _beat_on(self, channel: aio.Channel, control: _Method) -> NoReturn:
        async with TaskGroup() as tasks:
            tasks.create_task(self._catalog.run(channel))
            tasks.create_task(self._disk.run())
            while True:
                beat = tasks.create_task(self._beat(channel, control, long_poll=True))
                news = tasks.create_task(self._news.wait())
                # On news, cancel the pending call: it carries an outdated report.
                await asyncio.wait({beat, news}, return_when=asyncio.FIRST_COMPLETED)
                beat.cancel()
                news.cancel()
                while self._news.is_set():
                    # This call is never cancelled. Otherwise news that comes faster than the
                    # control plane answers would keep every answer away.
                    self._news.clear()
                    await self._beat(channel, control, long_poll=False)

    async def _beat(self, channel: aio.Channel, control: _Method, *, long_poll: bool) -> None:
        """Send one heartbeat and apply the response. With `long_poll`, wait for news and then
        pause.
        """
        sent_at = time.monotonic()
        about = self._volumes.names, self._volumes.changes, self._pages_served()
        report = self._report(full=self._delta.full_due(about))
        if long_poll and self._membership.has_peers:
            report.wait_ms = round(INTERVAL_SECONDS * 1000)
        try:
            answer = await control.call(report, _TIMEOUT_SECONDS)
        except BorealError as error:
            self._delta.reset()
            if report.rest_as_told:
                return  # another control plane may lead now: send a full report at once
            if isinstance(error, BadUsage):
                raise BadUsage(f"the control plane refuses this node: {error.message}") from error
            self._changed(heard=False, why=error.message)
            await await_reconnection(channel, sent_at + INTERVAL_SECONDS - time.monotonic())
        else:
            if answer.remembers:
                full_about = None if report.rest_as_told else about
                self._delta.answered(report.segments, full_about=full_about)
            if report.HasField("disk"):
                self._told_space = report.disk
            if report.HasField("scrub"):
                self._told_scrub = report.scrub
            self._membership.learn(self._config.name, answer, sent_at)
            self._volumes.retain_for_branches(self._membership.missed_branches.values())
            self._volumes.retain_for_backups(dict(answer.backup_lsn))
            self._volumes.retain_for_backtracks(dict(answer.backtrack_window_s))
            self._changed(heard=True, why="it answered")
            if long_poll:
                await asyncio.sleep(sent_at + _SHORTEST_INTERVAL_SECONDS - time.monotonic())

    def _changed(self, *, heard: bool, why: str) -> None:
        if heard != self._heard:
            _log.info("control plane", heard=heard, why=why)
        self._heard = heard

    def _report(self, *, full: bool) -> control_pb2.StorageHeartbeatRequest:
        name, space, scrub = self._config.name, self._disk.space, self._scrub_report()
        segments = [*self._segments(full=full), *self._broken()]
        return control_pb2.StorageHeartbeatRequest(
            node=self._node() if full else control_pb2.StorageNode(name=name, id=self._id),
            incarnation=self._incarnation,
            pid=os.getpid() if full else 0,
            segments=segments if full else self._delta.changes(segments),
            rest_as_told=not full,
            points=self._branch_points(),
            known=control_pb2.Branches(branches=self._membership.branches),
            coming=self._coming(),
            groups_version=self._membership.groups_version,
            disk=space if full or space != self._told_space else None,
            scrub=scrub if full or scrub != self._told_scrub else None,
            catalog=self._catalog.manifest if full else None,
        )

    def _node(self) -> control_pb2.StorageNode:
        config = self._config
        return control_pb2.StorageNode(
            name=config.name,
            zone=config.zone,
            id=self._id,
            addresses=control_pb2.StorageAddresses(
                log=config.address(config.log_port),
                frames=config.address(config.frames_port),
                pages=config.address(config.pages_port) if config.keeps_pages else "",
                page_frames=config.address(config.page_frames_port) if config.keeps_pages else "",
            ),
        )

    def _segments(self, *, full: bool) -> list[control_pb2.SegmentReport]:
        """Build the reports of all volume copies if `full`, or else of those that may have
        changed.
        """
        no_pages = "" if self._pages_served() else "its page process is not running"
        encrypts_all = bool(self._config.keys) and not self._config.keys.on_request
        self._turns += 1
        looked_at = self._volumes if full else self._volumes.due_for_tick(self._turns)
        return [
            control_pb2.SegmentReport(
                volume_id=volume,
                promised_epoch=0 if segment.joining else segment.state.promised,
                scl=segment.state.scl,
                vdl=segment.state.vdl,
                indexed_lsn=min(segment.shared.indexed, segment.state.scl),
                failure=segment.failure or no_pages,
                start_lsn=segment.state.start,
                ack_delay_us=round(segment.ack_delay_s(self._config.pressure, 1) * 1e6),
                history_lsn=segment.bundles.oldest.end,
                history_unix_ms=round(segment.bundles.oldest.unix_s * 1000),
                history_shortened=segment.bundles.is_shortened,
                must_encrypt=segment.metadata.must_encrypt or encrypts_all,
                membership_epoch=segment.state.membership_epoch,
                copy=_progress(segment) if segment.joining else None,
            )
            for volume, segment in looked_at
        ]

    def _coming(self) -> set[str]:
        """The volumes that are being created here, which the heartbeat reports even if
        abandoned.
        """
        announced = {
            branch.volume_id
            for branch in self._membership.branches
            if branch.HasField("point") and self._membership.may_create(VolumeId(branch.volume_id))
        }
        return announced.union(self._volumes.coming, self._membership.missed_branches)

    def _broken(self) -> list[control_pb2.SegmentReport]:
        absent = [
            control_pb2.SegmentReport(volume_id=volume, failure=why, copy=fleet_pb2.CopyProgress())
            for volume, why in self._volumes.absent.items()
        ]
        return absent + [
            control_pb2.SegmentReport(volume_id=volume, failure=error.message)
            for volume, error in self._volumes.broken.items()
        ]


def _progress(segment: Segment) -> fleet_pb2.CopyProgress:
    """The progress of a copy that is being rebuilt, in bytes of pages and WAL."""
    state, shared = segment.state, segment.shared
    return fleet_pb2.CopyProgress(
        copied_bytes=shared.copied_bytes + state.scl - state.start,
        total_bytes=shared.copy_total_bytes + max(segment.known_end, state.scl) - state.start,
        caught_up=segment.caught_up,
    )
