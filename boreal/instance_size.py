"""An instance's CPU and memory limits: a file in its directory, re-read while it runs."""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import Final

from boreal.errors import BadUsage
from boreal.files import write_atomic

_FILE: Final = "size.json"
_LEAST_CPUS, _MOST_CPUS, _LEAST_MIB = 0.05, 4096, 128


@dataclass(frozen=True, slots=True, kw_only=True)
class Size:
    """Upper limits, not reservations."""

    cpus: float
    memory_mib: int

    @property
    def buffers_mib(self) -> int:
        """The most memory that shared buffers may take. The rest is for sessions."""
        return self.memory_mib // 4


def read_size(instance_dir: Path) -> Size | None:
    """None if the instance is unlimited. BadUsage if the file is invalid."""
    path = instance_dir / _FILE
    try:
        said = json.loads(path.read_text())
        size = Size(cpus=float(said["cpus"]), memory_mib=int(said["memory_mib"]))
    except FileNotFoundError:
        return None
    except (ValueError, LookupError, TypeError, OverflowError):
        size = None
    if size is None or not _LEAST_CPUS <= size.cpus <= _MOST_CPUS or size.memory_mib < _LEAST_MIB:
        raise BadUsage(
            f'{path} is no size such as {{"cpus": {_LEAST_CPUS}, "memory_mib": {_LEAST_MIB}}}, '
            "which is the least; mend it or delete it"
        )
    return size


def write_size(instance_dir: Path, size: Size) -> None:
    """Limit the instance, which need not have started yet."""
    if not instance_dir.exists():
        instance_dir.mkdir()
        instance_dir.chmod(0o755)  # PostgreSQL's account must get in
    write_atomic(instance_dir / _FILE, json.dumps(asdict(size)) + "\n")
