"""Handlers for an instance's log files. A marker is a position in a log.

The agent serves them. Only the main log of a local instance is read from its file: that has the
agent's lines too, and can be read while the instance is stopped.
"""

from __future__ import annotations

import asyncio
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from aws_api import paging
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.resources import Instance
from aws_api.wire.errors import AwsError
from boreal.errors import BorealError
from boreal.observability import log_files
from boreal.rpc.edge import calling
from boreal.rpc.generated import logs_pb2, logs_pb2_grpc

_PORTION_BYTES: Final = 1 << 20
_TIMEOUT_S: Final = 5.0
_NOT_READY: Final = "DBInstanceNotReadyFault"
_QUERY_LOGS: Final = {
    "general": "general/mysql-general.log",
    "slowquery": "slowquery/mysql-slowquery.log",
}


@dataclass(frozen=True, slots=True, kw_only=True)
class _Portion:
    """A portion of a log file, with the whole file's size and the time of its last write."""

    start: int
    content: bytes
    has_more: bool
    size_bytes: int
    written_ms: int


def _log_types(instance: Instance) -> dict[str, str]:
    """The type of each of an instance's logs, by the log file's name."""
    engine = instance.cluster.engine
    return {_QUERY_LOGS.get(each, engine.log_file): each for each in engine.log_types}


async def _read(context: RdsContext, instance: Instance, name: str, start: int | None) -> _Portion:
    """Read part of an instance's log file: from `start` on, or its end if `start` is None."""
    placed = instance.cluster.state.placement.instances.get(instance.spec.name)
    path = Path(placed.log_path if placed else "")
    if name == instance.cluster.engine.log_file and await asyncio.to_thread(path.is_file):
        return await asyncio.to_thread(_read_file, path, start)
    for state in instance.cluster.state.instances:
        if state.name == instance.spec.name and state.alive and state.agent_address:
            request = logs_pb2.ReadLogRequest(log_type=_log_types(instance)[name], position=start)
            try:
                return await _ask_agent(context, state.agent_address, request)
            except BorealError as error:
                raise AwsError(_NOT_READY, f"{instance.name}: {error.message}") from error
    raise AwsError(
        _NOT_READY,
        f"{instance.name} is not running, so its {name} cannot be read. For instances in "
        "containers, see `kubectl logs` or `docker logs`.",
    )


def _read_file(path: Path, start: int | None) -> _Portion:
    held = log_files.extent(path)
    offset = held.stop - _PORTION_BYTES if start is None else start
    content, end = log_files.read(path, offset, _PORTION_BYTES)
    return _Portion(
        start=end - len(content),  # an offset that was rotated away reads from the oldest byte
        content=content,
        has_more=end < held.stop,
        size_bytes=len(held),
        written_ms=round(path.stat().st_mtime * 1000),
    )


async def _ask_agent(
    context: RdsContext, address: str, request: logs_pb2.ReadLogRequest
) -> _Portion:
    async with context.control.open_channel(address) as channel:
        with calling("its agent", "read a log"):
            found = await logs_pb2_grpc.LogsStub(channel).ReadLog(request, timeout=_TIMEOUT_S)
    return _Portion(
        start=found.piece.start.position,
        content=found.piece.data,
        has_more=found.has_more,
        size_bytes=found.size_bytes,
        written_ms=found.written_unix_ms,
    )


async def describe_all(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DescribeDBLogFiles: list the main log, and the readable query logs with content."""
    instance = await context.instance(parameters["DBInstanceIdentifier"])
    main = instance.cluster.engine.log_file
    found = {main: await _read(context, instance, main, None)}
    for name in sorted(_log_types(instance).keys() - {main}):
        try:
            portion = await _read(context, instance, name, None)
        except AwsError:  # a local instance that is stopped
            break
        found |= {name: portion} if portion.size_bytes else {}
    return {
        "DescribeDBLogFiles": [
            {"LogFileName": name, "LastWritten": each.written_ms, "Size": each.size_bytes}
            for name, each in found.items()
            if parameters.get("FilenameContains", "") in name
            and each.written_ms >= parameters.get("FileLastWritten", 0)
            and each.size_bytes >= parameters.get("FileSize", 0)
        ]
    }


async def download(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DownloadDBLogFilePortion. NumberOfLines without a marker gives the last lines."""
    instance = await context.instance(parameters["DBInstanceIdentifier"])
    name, known = parameters["LogFileName"], _log_types(instance)
    if name not in known:
        message = f"There is no log file {name}; there is {', '.join(known)}."
        raise AwsError("DBLogFileNotFoundFault", message)
    marker, lines = parameters.get("Marker"), parameters.get("NumberOfLines")
    start = paging.number(marker, "InvalidParameterValue") if marker or not lines else None
    portion = await _read(context, instance, name, start)
    content, length = portion.content, len(portion.content)
    if lines:
        parts = content.splitlines(keepends=True)
        content = b"".join(parts[:lines] if marker else parts[-lines:])
        length = len(content) if marker else length
    return {
        "LogFileData": content.decode(errors="replace"),
        "Marker": str(portion.start + length),
        "AdditionalDataPending": portion.has_more or length < len(portion.content),
    }
