"""Reassembles storage heartbeats, which omit what is unchanged since the previous one."""

from __future__ import annotations

from boreal.errors import MalformedRequest
from boreal.rpc.generated.control_pb2 import SegmentReport, StorageHeartbeatRequest
from boreal.types import Epoch, VolumeId
from control_plane import wire
from control_plane.fleet.model import Copy
from control_plane.fleet.reports import StorageReport


def assemble(last: StorageReport | None, request: StorageHeartbeatRequest) -> StorageReport:
    """Build a node's report from a full heartbeat, or update `last` from a partial one.

    Raises MalformedRequest if something is missing, or a partial one does not refer to `last`.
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
        history_from=segment.history_lsn,
    )
