"""The replicator's heartbeat, which starts one job for each task and cancels it with the task."""

from __future__ import annotations

import asyncio
import os
from typing import NoReturn

from boreal.concurrency.tasks import TaskGroup
from boreal.errors import BorealError
from boreal.observability import logs
from boreal.rpc.edge import calling, own_identity
from boreal.rpc.generated import control_pb2, replicator_pb2
from compute_node.replicator import sources
from compute_node.replicator.backups import Backups
from compute_node.replicator.context import Context
from compute_node.replicator.cross_region.members import Members
from compute_node.replicator.replica_job import ReplicaJob

_WAIT_MS = 1000
_TIMEOUT_S = 30.0
_RETRY_S = 0.3
_PAUSE_S = 0.02

_log = logs.Log()


class Replicator:
    """Runs the backup, replica and member jobs that the control plane assigns in heartbeats.

    While the control plane is down, the jobs go on with their last tasks.
    """

    def __init__(self, context: Context, backups: Backups) -> None:
        self._context = context
        self.backups = backups
        self.members = Members(context)
        self._version = ""
        self._heard = True
        self.replicas: dict[str, ReplicaJob] = {}
        """The jobs that fill replica volumes, by volume. Read only."""
        self._running: dict[object, asyncio.Task[None]] = {}

    @property
    def ready(self) -> bool:
        """Whether the replicator has received its tasks from the control plane."""
        return bool(self._version)

    async def run(self) -> NoReturn:
        """Send heartbeats and run the jobs, until cancelled."""
        async with TaskGroup() as group:
            group.create_task(self.backups.maintain(), name="retention")
            while True:
                response = await self._report_until_news()
                if response is not None and response.version != self._version:
                    self._context.fleet = response.fleet
                    await self._context.set_members(
                        response.members,
                        {uid: each.nodes for uid, each in response.cluster_members.items()},
                    )
                    await self._context.links.update(response)
                    self.members.assign(group, response.global_members)
                    self.backups.assign(group, response.backups)
                    self._assign_replicas(group, response)
                    self._version = response.version
                is_urgent = self._heard and self.members.report_due.is_set()
                await asyncio.sleep(0 if is_urgent else _PAUSE_S if self._heard else _RETRY_S)

    def _assign_replicas(
        self, group: TaskGroup, response: control_pb2.ReplicatorHeartbeatResponse
    ) -> None:
        tasks = {task.volume_id: task for task in response.replicas}
        for volume in self.replicas.keys() - tasks.keys():
            ended = self.replicas.pop(volume)
            self._running.pop(ended).cancel()
            self._context.access.revoke(ended.task.spec.name)
        for volume, task in tasks.items():
            if volume in self.replicas:
                self.replicas[volume].task = task
            else:
                job = self.replicas[volume] = ReplicaJob(self._context, task)
                self._running[job] = group.create_task(job.run(sources.fill), name=volume)

    async def _report_until_news(self) -> control_pb2.ReplicatorHeartbeatResponse | None:
        """Send one heartbeat and return its response, or None if it fails or a member has news
        first.
        """
        self.members.report_due.clear()
        report = asyncio.create_task(self._report())
        news = asyncio.create_task(self.members.report_due.wait())
        try:
            await asyncio.wait((report, news), return_when=asyncio.FIRST_COMPLETED)
            return report.result() if report.done() else None
        finally:
            report.cancel()
            news.cancel()

    async def _report(self) -> control_pb2.ReplicatorHeartbeatResponse | None:
        context, identity = self._context, own_identity()
        request = control_pb2.ReplicatorHeartbeatRequest(
            incarnation=context.incarnation,
            address=context.config.address,
            pid=os.getpid(),
            archive_url=context.config.archive,
            backups=self.backups.reports(),
            replicas=(
                replicator_pb2.ReplicaReport(volume_id=volume, state=job.state)
                for volume, job in self.replicas.items()
            ),
            global_members=self.members.reports(),
            region_address=context.config.region_address,
            authority=b"" if identity is None else identity.authority,
            has_master_key=bool(context.config.keys),
            membership_epochs=context.membership_epochs,
            known_version=self._version,
            wait_ms=_WAIT_MS,
        )
        try:
            with calling("the control plane", "ReplicatorHeartbeat"):
                response = await context.control.ReplicatorHeartbeat(request, timeout=_TIMEOUT_S)
        except BorealError as error:
            self._note(heard=False, why=error.message)
            return None
        self._note(heard=True, why="it answered")
        return response

    def _note(self, *, heard: bool, why: str) -> None:
        if heard != self._heard:
            _log.info("control plane", heard=heard, why=why)
        self._heard = heard
