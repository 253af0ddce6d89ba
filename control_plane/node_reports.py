"""Reassembles storage heartbeats, which omit what is unchanged since the previous one."""

from __future__ import annotations

from boreal.errors import MalformedRequest
from boreal.rpc.generated import control_pb2
from control_plane import wire


class NodeReports:
    """The last complete report of each storage node."""

    def __init__(self) -> None:
        self._last: dict[str, wire.StorageReport] = {}

    def take(self, request: control_pb2.StorageHeartbeatRequest) -> wire.StorageReport:
        """Decode a heartbeat. MalformedRequest if it is a delta to an unknown report."""
        name = request.node.name
        if not request.rest_as_told:
            report = wire.storage_report(request)
        else:
            last = self._last.get(name)
            if last is None or last.heartbeat.incarnation != request.incarnation:
                raise MalformedRequest(f"{name} sent a partial report without a full one before it")
            if not (request.segments or request.points or last.points):
                return last
            report = wire.next_report(last, request)
        self._last[name] = report
        return report
