"""What storage nodes told, put together: a report leaves out what is as in the one before."""

from __future__ import annotations

from boreal.errors import MalformedRequest
from boreal.rpc.generated import control_pb2
from control_plane import wire


class NodeReports:
    """The last report of each storage node, made whole."""

    def __init__(self) -> None:
        self._last: dict[str, wire.StorageReport] = {}

    def take(self, request: control_pb2.StorageHeartbeatRequest) -> wire.StorageReport:
        """Read a report. MalformedRequest: it lacks something that was not told before either."""
        name = request.node.name
        if not request.rest_as_told:
            report = wire.storage_report(request)
        else:
            last = self._last.get(name)
            if last is None or last.told.incarnation != request.incarnation:
                raise MalformedRequest(f"{name} left out what it has not told here yet")
            if not (request.segments or request.points or last.points):
                return last
            report = wire.next_report(last, request)
        self._last[name] = report
        return report
