"""Handlers for the instances' log files."""

from __future__ import annotations

import asyncio
from pathlib import Path
from typing import Final

from aws_api.rds.context import Parameters, RdsContext, Result
from aws_api.rds.resources import Instance
from aws_api.wire.errors import AwsError
from boreal.observability import log_files

_PORTION_BYTES: Final = 1 << 20


async def _log_of(instance: Instance) -> Path:
    placed = instance.cluster.state.placement.instances.get(instance.spec.name)
    path = Path(placed.log_path if placed else "")
    if not await asyncio.to_thread(path.is_file):
        raise AwsError(
            "DBInstanceNotReadyFault",
            f"{instance.name} has no log file: it has not started yet, or it runs in containers. "
            "For those, see `kubectl logs` or `docker logs`.",
        )
    return path


async def logs(context: RdsContext, parameters: Parameters) -> Result:
    """DescribeDBLogFiles: an instance has one."""
    instance = await context.instance(parameters["DBInstanceIdentifier"])
    path = await _log_of(instance)
    found = path.stat()
    return {
        "DescribeDBLogFiles": [
            {
                "LogFileName": instance.cluster.engine.log_file,
                "LastWritten": round(found.st_mtime * 1000),
                "Size": len(await asyncio.to_thread(log_files.extent, path)),
            }
        ]
    }


async def log_portion(context: RdsContext, parameters: Parameters) -> Result:
    """DownloadDBLogFilePortion. A marker is an offset."""
    instance = await context.instance(parameters["DBInstanceIdentifier"])
    name, only = parameters["LogFileName"], instance.cluster.engine.log_file
    if name != only:
        raise AwsError("DBLogFileNotFoundFault", f"There is no log file {name}; there is {only}.")
    path = await _log_of(instance)
    marker = parameters.get("Marker", "")
    lines = parameters.get("NumberOfLines")
    held = await asyncio.to_thread(log_files.extent, path)
    if marker and not marker.isdecimal():
        raise AwsError("InvalidParameterValue", f"{marker} is no marker of this file.")
    start = int(marker) if marker else (held.stop - _PORTION_BYTES if lines else 0)
    content, end = await asyncio.to_thread(log_files.read, path, start, _PORTION_BYTES)
    start = end - len(content)  # an offset that was rotated away reads from the oldest byte
    if lines:
        parts = content.splitlines(keepends=True)
        parts = parts[:lines] if marker else parts[-lines:]
        end = start + sum(map(len, parts)) if marker else end
        content = b"".join(parts)
    return {
        "LogFileData": content.decode(errors="replace"),
        "Marker": str(end),
        "AdditionalDataPending": end < held.stop,
    }
