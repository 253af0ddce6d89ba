"""Reassembles storage heartbeats, which omit what is unchanged since the previous one."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field

from boreal.errors import MalformedRequest
from boreal.rpc.generated.control_pb2 import SegmentReport, StorageHeartbeatRequest
from boreal.rpc.generated.fleet_pb2 import DiskSpace, ScrubReport
from boreal.types import Epoch, VolumeId
from control_plane import wire
from control_plane.cluster.view import PointAnswer
from control_plane.fleet.model import Copy, StorageMember


@dataclass(slots=True, kw_only=True)
class StorageReport:
    """All that one incarnation of a storage node has reported."""

    member: StorageMember
    incarnation: str = ""
    pid: int = 0
    segments: dict[VolumeId, SegmentReport] = field(default_factory=dict)
    """For status. Decisions read `copies`."""
    copies: dict[VolumeId, Copy] = field(default_factory=dict)
    points: Mapping[VolumeId, PointAnswer] = field(default_factory=dict)
    coming: set[str] = field(default_factory=set)
    """The volumes that it is creating, or has been told to create since."""
    groups_version: str = ""
    disk: DiskSpace = field(default_factory=DiskSpace)
    scrub: ScrubReport = field(default_factory=ScrubReport)


def assemble(last: StorageReport | None, request: StorageHeartbeatRequest) -> StorageReport:
    """A new report from a full heartbeat, or `last` brought up to date by a partial one.

    MalformedRequest if something is missing, or `last` is not what the partial one refers to.
    """
    if last is not None and last.incarnation != request.incarnation:
        last = None
    if not request.rest_as_told:
        member = wire.storage_member(request.node)
        report = StorageReport(member=member, incarnation=request.incarnation, pid=request.pid)
        if last is not None:
            report.disk, report.scrub = last.disk, last.scrub
    elif last is not None:
        report = last
    else:
        raise MalformedRequest(
            f"{request.node.name} sent a partial report without a full one before it"
        )
    report.points = {VolumeId(each.volume_id): wire.point_answer(each) for each in request.points}
    report.coming, report.groups_version = set(request.coming), request.groups_version
    for segment in request.segments:
        volume = VolumeId(segment.volume_id)
        report.segments[volume], report.copies[volume] = segment, _copy(segment)
    if request.HasField("disk"):
        report.disk = request.disk
    if request.HasField("scrub"):
        report.scrub = request.scrub
    return report


def _copy(segment: SegmentReport) -> Copy:
    return Copy(
        promised=Epoch(segment.promised_epoch),
        failure=segment.failure,
        membership_epoch=segment.membership_epoch,
        in_progress=segment.HasField("copy"),
        caught_up=segment.copy.caught_up,
    )
