"""The replicators' tasks, derived from the catalog."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from dataclasses import dataclass
from itertools import pairwise
from operator import is_

from google.protobuf.message import Message

from boreal.names import FIRST
from boreal.rpc.generated.control_pb2 import Members, ReplicatorHeartbeatResponse
from boreal.rpc.generated.replicator_pb2 import ArchivedVolume, BackupTask, ReplicaTask
from control_plane.catalog.store import Catalog, Entry
from control_plane.cluster.view import ReplicaStage


@dataclass(frozen=True, slots=True, kw_only=True)
class _EntryTasks:
    inputs: tuple[object, ...]
    """The immutable values that the tasks were derived from, to be compared by identity."""
    members: Members
    backup: BackupTask | None
    replica: ReplicaTask | None
    seeder: str
    """The only replicator incarnation that gets the `replica` task; empty for the primary one."""
    digest: bytes


class TaskList:
    """A cache of every entry's tasks, so that a heartbeat serializes only what has changed."""

    def __init__(self, catalog: Catalog) -> None:
        self._catalog = catalog
        self._tasks: dict[Entry, _EntryTasks] = {}

    def refresh(self) -> list[Entry]:
        """Update the tasks from the catalog; return the entries that are new or have changed."""
        before, self._tasks, changed = self._tasks, {}, []
        for entry in self._catalog:
            service, members = entry.service, entry.service.storage.members()
            inputs = (entry.spec, service.state.current, service.settings, entry.ended, members)
            tasks = before.get(entry)
            if tasks is None or not all(map(is_, inputs, tasks.inputs, strict=False)):
                tasks = _derive(entry, inputs)
                changed.append(entry)
            self._tasks[entry] = tasks
        return changed

    def answer(
        self,
        incarnation: str,
        known_version: str,
        regions: ReplicatorHeartbeatResponse,
        *,
        primary: bool,
    ) -> ReplicatorHeartbeatResponse:
        """Return a replicator's tasks, or only their version if that equals `known_version`.

        `regions` has the fields about links and global clusters.
        """
        fleet, members = self._catalog.get(FIRST).spec.uid, self._catalog.first.storage.members()
        replicas = [
            each.replica
            for each in self._tasks.values()
            if each.replica and (each.seeder == incarnation if each.seeder else primary)
        ]
        digests = sorted(each.digest for each in self._tasks.values())
        version = hashlib.sha256(
            b"".join([fleet.encode(), *digests, _digest([*members, *replicas, regions])])
        )
        answer = ReplicatorHeartbeatResponse(version=version.hexdigest()[:16])
        if answer.version != known_version:
            answer.MergeFrom(regions)
            answer.fleet = fleet
            answer.members.extend(members)
            answer.backups.extend(each.backup for each in self._tasks.values() if each.backup)
            answer.replicas.extend(replicas)
            for entry, each in self._tasks.items():
                if each.members.nodes:
                    answer.cluster_members[entry.spec.uid].CopyFrom(each.members)
        return answer


def _derive(entry: Entry, inputs: tuple[object, ...]) -> _EntryTasks:
    backup = _backup_task(entry) if entry.is_backed_up else None
    replica, task, seeder = entry.service.state.current.replica, None, ""
    if replica and replica.active and replica.volume and not entry.spec.deleting:
        created = replica.stage is ReplicaStage.FOLLOWING
        task = ReplicaTask(spec=entry.spec, volume_id=replica.volume, created=created)
        # The spec of a former primary that is reseeded may be that of a clone.
        task.spec.encrypted |= entry.service.state.current.membership.record.encrypted
        seeder = "" if created else replica.incarnation
    members = Members(nodes=entry.service.storage.members())
    digest = _digest([members, backup] if backup else [members]) if members.nodes or backup else b""
    return _EntryTasks(
        inputs=inputs,
        members=members,
        backup=backup,
        replica=task,
        seeder=seeder,
        digest=digest and entry.spec.uid.encode() + digest,
    )


def _backup_task(entry: Entry) -> BackupTask:
    durable = entry.service.state.current
    task = BackupTask(spec=entry.spec, settings=entry.service.settings, ended=entry.ended)
    task.spec.ClearField("integrations")  # a restore has none, so the archive need not know them
    for volume, from_ms in durable.volume_history:
        if volume in durable.complete_volumes:
            archived = ArchivedVolume(volume_id=volume, from_unix_ms=from_ms)
            branch = durable.branches.get(volume)
            if branch and branch.point:
                archived.parent_id, archived.branch_lsn = branch.parent, branch.point.lsn
            elif entry.spec.snapshot:  # the copy of another region's
                archived.branch_lsn = durable.start_of(volume) or 0
            task.volumes.append(archived)
    for (volume, _), (_, left_ms) in pairwise(durable.volume_history):
        task.left_unix_ms[volume] = left_ms
    return task


def _digest(messages: Iterable[Message]) -> bytes:
    parts = (each.SerializeToString(deterministic=True) for each in messages)
    return hashlib.sha256(b"".join(parts)).digest()
