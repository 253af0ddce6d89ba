"""Handlers for an instance's log files, which its agent serves. A marker is a position in a log.

The agent rotates a log each hour and also by size, so one of Aurora's hourly files may consist of
several of the agent's.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterable, Sequence
from contextlib import asynccontextmanager
from datetime import UTC, datetime
from typing import Final

from aws_api import paging
from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.resources import Instance
from aws_api.wire.errors import AwsError
from boreal.errors import BorealError
from boreal.rpc.edge import calling
from boreal.rpc.generated import logs_pb2, logs_pb2_grpc

type _Parts = Sequence[logs_pb2.ServerLogFile]

_PORTION_BYTES: Final = 1 << 20
_TIMEOUT_S: Final = 5.0
_NOT_READY: Final = "DBInstanceNotReadyFault"
_MYSQL_FILES: Final = {
    "error": "error/mysql-error-running.log",
    "general": "general/mysql-general.log",
    "slowquery": "slowquery/mysql-slowquery.log",
}
"""The name of the file that MySQL is writing, by log type. A rotated file has its hour appended."""
_ERROR_BUFFER: Final = "error/mysql-error.log"
"""The file from which Aurora moves errors to the running log. Here they go there at once."""


def _name(instance: Instance, file: logs_pb2.ServerLogFile) -> str:
    began = datetime.fromtimestamp(file.began_unix_ms / 1000, UTC)
    if name := _MYSQL_FILES.get(file.log_type):
        return f"{name}.{began:%Y-%m-%d.%H}" if file.is_rotated else name
    minutes = "" if instance.cluster.is_standalone else "00"
    suffix = ".csv" if file.log_type == "csvlog" else ""
    return f"error/postgresql.log.{began:%Y-%m-%d-%H}{minutes}{suffix}"


def _by_name(instance: Instance, files: Iterable[logs_pb2.ServerLogFile]) -> dict[str, _Parts]:
    """Group the agent's files under Aurora's names. An empty part stands for an empty file."""
    named: dict[str, _Parts] = {}
    newest = {}
    for file in files:
        name = _name(instance, file)
        named[name], newest[file.log_type] = [*named.get(name, ()), file], file
    for log_type in newest.keys() & _MYSQL_FILES.keys():
        last = newest[log_type]
        empty = logs_pb2.ServerLogFile(position=_end(last), written_unix_ms=last.written_unix_ms)
        named.setdefault(_MYSQL_FILES[log_type], [empty])
        if log_type == "error":
            named[_ERROR_BUFFER] = [empty]
    return named


def _end(file: logs_pb2.ServerLogFile) -> int:
    return file.position + file.size_bytes


@asynccontextmanager
async def _agent(
    context: RdsContext, instance: Instance
) -> AsyncIterator[logs_pb2_grpc.LogsAsyncStub]:
    """Connect to an instance's agent. A failure, also of a call, is raised as AwsError."""
    for state in instance.cluster.state.instances:
        if state.name == instance.spec.name and state.alive and state.agent_address:
            break
    else:
        raise AwsError(
            _NOT_READY,
            f"{instance.name} is not running, so its logs cannot be read. See `boreal logs "
            f"{instance.spec.name} --cluster {instance.cluster.spec.name}`, or "
            "for instances in containers `kubectl logs` or `docker logs`.",
        )
    try:
        async with context.control.open_channel(state.agent_address) as channel:
            with calling("its agent", "read a log"):
                yield logs_pb2_grpc.LogsStub(channel)
    except BorealError as error:
        raise AwsError(_NOT_READY, f"{instance.name}: {error.message}") from error


async def _list(context: RdsContext, instance: Instance) -> _Parts:
    async with _agent(context, instance) as agent:
        return (await agent.ListLogFiles(logs_pb2.ListLogFilesRequest(), timeout=_TIMEOUT_S)).files


async def _read(
    context: RdsContext, instance: Instance, part: logs_pb2.ServerLogFile, start: int
) -> bytes:
    """Read a portion of one of the agent's files. It is empty if the file was deleted meanwhile."""
    request = logs_pb2.ReadLogRequest(log_type=part.log_type, position=start)
    async with _agent(context, instance) as agent:
        piece = await agent.ReadLog(request, timeout=_TIMEOUT_S)
    return piece.data[: _end(part) - start] if piece.start.position == start else b""


async def describe_all(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DescribeDBLogFiles."""
    instance = await context.instance(parameters["DBInstanceIdentifier"])
    found = []
    for name, parts in sorted(_by_name(instance, await _list(context, instance)).items()):
        written_ms, size_bytes = parts[-1].written_unix_ms, sum(x.size_bytes for x in parts)
        if (
            parameters.get("FilenameContains", "") in name
            and written_ms >= parameters.get("FileLastWritten", 0)
            and size_bytes >= parameters.get("FileSize", 0)
        ):
            found.append({"LogFileName": name, "LastWritten": written_ms, "Size": size_bytes})
    return {"DescribeDBLogFiles": found}


async def download(context: RdsContext, parameters: Parameters) -> Result:
    """Handle DownloadDBLogFilePortion. NumberOfLines without a marker gives the last lines."""
    instance = await context.instance(parameters["DBInstanceIdentifier"])
    name, marker = parameters["LogFileName"], parameters.get("Marker")
    position = paging.number(marker, "InvalidParameterValue")
    most_lines: int = parameters.get("NumberOfLines", 0)
    files = await _list(context, instance)
    if not (parts := _by_name(instance, files).get(name)):
        message = f"{instance.name} has no log file {name[:200]}. DescribeDBLogFiles lists them."
        raise AwsError("DBLogFileNotFoundFault", message)
    if position and name in _MYSQL_FILES.values():  # a marker outlasts the file's rotation
        parts = [file for file in files if _MYSQL_FILES.get(file.log_type) == name]
    wants_end = most_lines and not marker
    if wants_end:
        position = max(parts[-1].position, _end(parts[-1]) - _PORTION_BYTES)
    content = b""
    if part := next((x for x in parts if x.size_bytes and position < _end(x)), None):
        position = max(position, part.position)
        content = await _read(context, instance, part, position)
        lines = content.splitlines(keepends=True)
        if position + len(content) < _end(part) and lines[1:]:
            lines.pop()  # it may end within a character
        if wants_end:
            position += sum(map(len, lines[:-most_lines]))
            lines = lines[-most_lines:]
        content = b"".join(lines[: most_lines or None])
    position += len(content)
    return {
        "LogFileData": content.decode(errors="replace"),
        "Marker": str(position),
        "AdditionalDataPending": part is not None and position < _end(parts[-1]),
    }
