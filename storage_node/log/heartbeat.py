"""Heartbeats to the control plane, and the cluster membership learned from its responses."""

from __future__ import annotations

import asyncio
import os
import time
import uuid
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import NoReturn

from boreal.errors import BorealError
from boreal.load_aware_timeout import stretched_s
from boreal.observability import logs
from boreal.rpc.edge import calling, open_channel
from boreal.rpc.generated import control_pb2, control_pb2_grpc
from boreal.types import NodeName, VolumeId
from storage_node.config import StorageConfig
from storage_node.log.heartbeat_delta import HeartbeatDelta
from storage_node.log.volumes import Volumes

INTERVAL_SECONDS = 1.0
"""Half the silence after which the control plane suspects the node."""
_SHORT_PAUSE_SECONDS = 0.05
"""The pause after a response, which the control plane holds until it has news or times out."""
_TIMEOUT_SECONDS = 5.0

_log = logs.Log()


@dataclass(frozen=True, slots=True, kw_only=True)
class Peer:
    """Another storage node."""

    name: NodeName
    log_address: str
    pages_address: str
    """Empty for a log-only node."""


class Membership:
    """The last known storage nodes and volumes. It stays valid while the control plane is down."""

    def __init__(self) -> None:
        self.known = False
        """Whether the control plane has answered since this process started."""
        self.peers: tuple[Peer, ...] = ()
        """Every other storage node. Read only, as is `volumes`."""
        self.volumes: tuple[VolumeId, ...] = ()
        """The volumes of which every storage node must hold a copy."""
        self.branches: tuple[control_pb2.Branch, ...] = ()
        """The branches to create or to resolve a branch point for."""
        self.abandoned: tuple[VolumeId, ...] = ()
        """Local volumes that will never be used again."""
        self.changed = asyncio.Event()
        """Set when `branches` or `abandoned` changes; the consumer clears it."""

    def learn(self, own: NodeName, answer: control_pb2.StorageHeartbeatResponse) -> None:
        """Apply a heartbeat response."""
        self.known = True
        self.peers = tuple(
            Peer(
                name=NodeName(member.name),
                log_address=member.addresses.log,
                pages_address=member.addresses.pages,
            )
            for member in answer.members
            if member.name != own and member.addresses.log
        )
        being_made = {branch.volume_id for branch in answer.branches}
        self.volumes = tuple(VolumeId(v) for v in answer.volume_ids if v not in being_made)
        branches = tuple(answer.branches)
        abandoned = tuple(VolumeId(volume) for volume in answer.given_up)
        if (branches, abandoned) != (self.branches, self.abandoned):
            self.branches, self.abandoned = branches, abandoned
            self.changed.set()


class Heartbeat:
    """Reports every `INTERVAL_SECONDS` and on every change, and tolerates an outage."""

    def __init__(
        self,
        config: StorageConfig,
        volumes: Volumes,
        membership: Membership,
        pages_served: Callable[[], bool],
        branch_points: Callable[[], Iterable[control_pb2.PointAnswer]],
        news: asyncio.Event,
    ) -> None:
        """`pages_served` says whether the page process runs, and `branch_points` returns the
        resolved branch points. `news` is set when these or the volumes change.
        """
        self._branch_points = branch_points
        self._pages_served = pages_served
        self._config = config
        self._volumes = volumes
        self._membership = membership
        self._news = news
        self._incarnation = uuid.uuid4().hex
        self._delta = HeartbeatDelta()
        self._turns = 0
        self._heard = True

    async def run(self) -> NoReturn:
        """Send heartbeats until cancelled."""
        async with open_channel(self._config.control, bulk=False) as channel:
            await self._beat_on(control_pb2_grpc.ControlStub(channel))

    async def _beat_on(self, control: control_pb2_grpc.ControlAsyncStub) -> NoReturn:
        async with asyncio.TaskGroup() as tasks:
            while True:
                self._news.clear()
                beat = tasks.create_task(self._beat(control))
                news = tasks.create_task(self._news.wait())
                # On news, cancel the pending call: it carries an outdated report.
                await asyncio.wait({beat, news}, return_when=asyncio.FIRST_COMPLETED)
                beat.cancel()
                news.cancel()

    async def _beat(self, control: control_pb2_grpc.ControlAsyncStub) -> None:
        """Send one heartbeat, apply the response, and pause."""
        again_at = time.monotonic() + INTERVAL_SECONDS
        about = self._volumes.names, self._pages_served()
        report = self._report(full=self._delta.full_due(about))
        try:
            with calling("control", "StorageHeartbeat"):
                answer = await control.StorageHeartbeat(
                    report, timeout=stretched_s(_TIMEOUT_SECONDS)
                )
        except BorealError as error:
            self._delta.reset()
            if report.rest_as_told:
                return  # another control plane may lead now: send a full report at once
            self._changed(heard=False, why=error.message)
            await asyncio.sleep(max(0.0, again_at - time.monotonic()))
        else:
            if answer.remembers:
                full_about = None if report.rest_as_told else about
                self._delta.answered(report.segments, full_about=full_about)
            self._membership.learn(self._config.name, answer)
            self._volumes.retain_for_backups(dict(answer.backup_lsn))
            self._changed(heard=True, why="it answered")
            await asyncio.sleep(_SHORT_PAUSE_SECONDS)

    def _changed(self, *, heard: bool, why: str) -> None:
        if heard != self._heard:
            _log.info("control plane", heard=heard, why=why)
        self._heard = heard

    def _report(self, *, full: bool) -> control_pb2.StorageHeartbeatRequest:
        name = self._config.name
        segments = [*self._segments(full=full), *self._broken()]
        return control_pb2.StorageHeartbeatRequest(
            node=self._node() if full else control_pb2.StorageNode(name=name),
            incarnation=self._incarnation,
            pid=os.getpid() if full else 0,
            segments=segments if full else self._delta.changes(segments),
            rest_as_told=not full,
            points=self._branch_points(),
            wait_ms=round(INTERVAL_SECONDS * 1000) if self._membership.peers else 0,
            known=control_pb2.Branches(branches=self._membership.branches),
            coming=self._coming(),
        )

    def _node(self) -> control_pb2.StorageNode:
        config = self._config
        return control_pb2.StorageNode(
            name=config.name,
            zone=config.zone,
            addresses=control_pb2.StorageAddresses(
                log=config.address(config.log_port),
                frames=config.address(config.frames_port),
                pages=config.address(config.pages_port) if config.keeps_pages else "",
                page_frames=config.address(config.page_frames_port) if config.keeps_pages else "",
            ),
        )

    def _segments(self, *, full: bool) -> list[control_pb2.SegmentReport]:
        """Reports of all segments if `full`, else of those that may have changed."""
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
                must_encrypt=segment.metadata.must_encrypt or encrypts_all,
            )
            for volume, segment in looked_at
        ]

    def _coming(self) -> set[str]:
        """The volumes being created here. The control plane must know of them even if abandoned."""
        announced = {each.volume_id for each in self._membership.branches if each.HasField("point")}
        return announced | self._volumes.coming

    def _broken(self) -> list[control_pb2.SegmentReport]:
        failures = dict(self._volumes.absent)
        failures |= {volume: error.message for volume, error in self._volumes.broken.items()}
        return [
            control_pb2.SegmentReport(volume_id=volume, failure=why)
            for volume, why in failures.items()
        ]
