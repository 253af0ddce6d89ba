"""The gRPC service `Logs` (proto/logs.proto)."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import AsyncIterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any, Final

from grpc import aio

from boreal.concurrency.waiting import until_beat_s
from boreal.errors import BadUsage
from boreal.rpc.generated import logs_pb2, logs_pb2_grpc
from boreal.security.log_key import LogKey
from compute_node.monitoring import os_metrics
from compute_node.server_logs import LOG_TYPES, POLL_S, Piece, ServerLog, Tail, directory_id
from compute_node.usage import UsageMeter

_Context = aio.ServicerContext[Any, Any]

_STREAMED_BYTES: Final = 256 << 10
_PORTION_BYTES: Final = 1 << 20
_INTERVALS_S: Final = range(1, 61)


class LogsService(logs_pb2_grpc.LogsServicer):
    """The gRPC service `Logs`, which serves the server's log files and OS metrics.

    It never parses a log, so a busy one costs the agent little.
    """

    def __init__(
        self, directory: Path, meter: UsageMeter, stopped: asyncio.Event, key: LogKey | None = None
    ) -> None:
        """Serve the logs in `directory`. The streams end when `stopped` is set."""
        self._directory = directory
        self._log = partial(ServerLog, directory, key=key)
        self._meter = meter
        self._stopped = stopped

    async def _sleep(self, seconds: float) -> bool:
        """Sleep for `seconds` or until the agent stops, and return whether it is still running."""
        with suppress(TimeoutError):
            async with asyncio.timeout(seconds):
                await self._stopped.wait()
        return not self._stopped.is_set()

    async def FollowLogs(
        self, request: logs_pb2.FollowLogsRequest, context: _Context
    ) -> AsyncIterator[logs_pb2.ServerLogPiece]:
        """Stream the logs in turns, so that a backlog in one does not hold up the others."""
        while not (present := await asyncio.to_thread(directory_id, self._directory)):
            if not await self._sleep(POLL_S):
                return
        followers = [_Follower(self._log(each.log_type), present, each) for each in request.cursors]
        while True:
            is_last, has_more = self._stopped.is_set(), False
            for follower in followers:
                if follower.tail.may_have_news():
                    piece = await asyncio.to_thread(follower.tail.read, _STREAMED_BYTES)
                    has_more |= piece.has_more and bool(piece.data)
                    yield follower.to_wire(piece, is_last=is_last)
            if not has_more:
                if is_last:
                    return
                await self._sleep(until_beat_s(POLL_S))

    async def ListLogFiles(
        self, request: logs_pb2.ListLogFilesRequest, context: _Context
    ) -> logs_pb2.ListLogFilesResponse:
        """List the files of all logs."""
        return logs_pb2.ListLogFilesResponse(files=await asyncio.to_thread(self._files))

    def _files(self) -> list[logs_pb2.ServerLogFile]:
        return [
            logs_pb2.ServerLogFile(
                log_type=log_type,
                position=file.position,
                size_bytes=file.size_bytes,
                began_unix_ms=int(file.began_at * 1000),
                written_unix_ms=int(file.written_at * 1000),
                is_rotated=file.is_rotated,
            )
            for log_type in LOG_TYPES
            for file in self._log(log_type).files()
        ]

    async def ReadLog(
        self, request: logs_pb2.ReadLogRequest, context: _Context
    ) -> logs_pb2.ServerLogPiece:
        """Read one piece of a log."""
        return await asyncio.to_thread(self._read, request)

    def _read(self, request: logs_pb2.ReadLogRequest) -> logs_pb2.ServerLogPiece:
        piece = self._log(request.log_type).read(request.position, _PORTION_BYTES)
        return _to_wire(piece, request.log_type, directory_id(self._directory))

    async def StreamOsMetrics(
        self, request: logs_pb2.StreamOsMetricsRequest, context: _Context
    ) -> AsyncIterator[logs_pb2.OsMetrics]:
        """Stream OS metrics at the requested interval. Each sample covers the time since the one
        before.
        """
        interval_s = request.interval_s
        if interval_s not in _INTERVALS_S:
            raise BadUsage(f"the interval is from 1 to {_INTERVALS_S[-1]} seconds")
        reader = await asyncio.to_thread(os_metrics.Reader, self._meter, self._directory.parent)
        before = await asyncio.to_thread(reader.read)
        while await self._sleep(until_beat_s(interval_s)):
            if time.monotonic() - before.at < os_metrics.SHORTEST_S:
                continue
            before, document = await asyncio.to_thread(reader.sample, before)
            yield logs_pb2.OsMetrics(
                unix_ms=round(time.time() * 1000), document=json.dumps(document)
            )


class _Follower:
    """The read position in one log, during one call of FollowLogs."""

    def __init__(self, log: ServerLog, present_id: str, cursor: logs_pb2.LogCursor) -> None:
        known = cursor.directory_id == present_id
        self.tail = Tail(log, cursor.position if known else 0)
        self._log_type = cursor.log_type
        self._directory_id = present_id
        self._first_gap = None if known else bool(cursor.directory_id)
        """Whether log data may be missing before the first message to the caller.

        None if the caller's cursor is valid for this directory. A caller without a cursor has
        missed nothing. One with another directory's cursor may have.
        """

    def to_wire(self, piece: Piece, *, is_last: bool) -> logs_pb2.ServerLogPiece:
        """Convert the log's next piece to its message. `is_last` says that the server has
        exited.
        """
        wire = _to_wire(piece, self._log_type, self._directory_id)
        wire.settled |= is_last and not piece.has_more
        if self._first_gap is not None:
            wire.after_gap, self._first_gap = self._first_gap, None
        return wire


def _to_wire(piece: Piece, log_type: str, directory: str) -> logs_pb2.ServerLogPiece:
    return logs_pb2.ServerLogPiece(
        start=logs_pb2.LogCursor(
            log_type=log_type, directory_id=directory, position=piece.position
        ),
        data=piece.data,
        after_gap=piece.after_gap,
        settled=piece.settled,
    )
