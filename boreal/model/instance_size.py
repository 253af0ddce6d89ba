"""An instance's CPU and memory limits: a file in its directory, re-read while it runs."""

from __future__ import annotations

import json
import os
from contextlib import suppress
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from boreal.errors import BadUsage
from boreal.system.files import make_public_directory, write_atomic
from boreal.system.memory import memory_limit_bytes

_FILE: Final = "size.json"
_MIN_CPUS, _MAX_CPUS, _MIN_MIB = 0.05, 4096, 128


@dataclass(frozen=True, slots=True, kw_only=True)
class Size:
    """An instance's CPUs and memory. They are upper limits, not reservations."""

    cpus: float
    memory_mib: int

    @property
    def buffers_mib(self) -> int:
        """The most memory that shared buffers may take. The rest is for sessions."""
        return self.memory_mib // 4

    def check(self) -> None:
        """Raise BadUsage if no instance can run with this size."""
        if not _MIN_CPUS <= self.cpus <= _MAX_CPUS or self.memory_mib < _MIN_MIB:
            raise BadUsage(
                f"an instance has {_MIN_CPUS} to {_MAX_CPUS} CPUs and at least {_MIN_MIB} MiB"
            )


def read_size(instance_dir: Path) -> Size | None:
    """The instance's limits; None if it has none. Raises BadUsage if the file is invalid."""
    path = instance_dir / _FILE
    try:
        content = json.loads(path.read_text())
        size = Size(cpus=float(content["cpus"]), memory_mib=int(content["memory_mib"]))
        size.check()
    except FileNotFoundError:
        return None
    except ValueError, LookupError, TypeError, OverflowError, BadUsage:
        raise BadUsage(
            f'{path} is no size such as {{"cpus": {_MIN_CPUS}, "memory_mib": {_MIN_MIB}}}, '
            "which is the least; correct it or delete it"
        ) from None
    return size


def size_or_machine(instance_dir: Path) -> Size:
    """The instance's limits if it has valid ones, or else its container's or its machine's size."""
    with suppress(BadUsage):
        if size := read_size(instance_dir):
            return size
    return Size(cpus=os.cpu_count() or 1, memory_mib=memory_limit_bytes() // (1024 * 1024))


def write_size(instance_dir: Path, size: Size) -> None:
    """Store the CPU and memory limits of an instance, which need not have started yet."""
    make_public_directory(instance_dir)
    write_atomic(instance_dir / _FILE, json.dumps(asdict(size)) + "\n")
