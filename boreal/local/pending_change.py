"""What `boreal up` asked of the first cluster and the fleet, until the catalog has it.

`up` stores it before it starts anything, so the first server already runs with it, and a start that
fails loses none of it. The control plane takes it before it starts an instance, and then removes
the file. Applying it twice does no harm.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import asdict, dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING, Final

from boreal.engines.versions import ask_for_build
from boreal.errors import BadUsage
from boreal.local import cluster
from boreal.model.capacity import CapacityRange
from boreal.system.files import sync_directory, write_atomic

if TYPE_CHECKING:
    from boreal.rpc.generated.catalog_pb2 import ClusterSpec

FILE: Final = "pending-change.json"
_FORMAT: Final = 1


@dataclass(frozen=True, slots=True, kw_only=True)
class PendingChange:
    """A change to the first cluster's spec and settings. None leaves a value as it is."""

    capacity: CapacityRange | None = None
    retention_days: int | None = None
    default_retention_days: int | None = None
    """The fleet's default backup retention. The first cluster gets it too, if it has no retention
    period.
    """
    like_aurora: bool | None = None
    """The fleet's default for new clusters."""
    settings: Mapping[str, str] = field(default_factory=dict)
    locale: str = ""
    build: str = ""
    """The engine build for the first cluster. Like `locale`, it applies only to a new fleet."""

    def __bool__(self) -> bool:
        """Whether the pending change would change anything."""
        return self != PendingChange()

    def apply_to(self, spec: ClusterSpec) -> None:
        """Change the first cluster's spec in place. The settings are not part of a spec."""
        from boreal.client.capacity import set_range  # loads protobuf

        spec.locale = self.locale or spec.locale
        ask_for_build(spec, self.build)
        if self.capacity:
            set_range(spec, self.capacity)
        if self.default_retention_days is not None:
            spec.fleet.default_retention_days = self.default_retention_days
            spec.backup_retention_days = spec.backup_retention_days or self.default_retention_days
        if self.like_aurora is not None:
            spec.fleet.no_like_aurora = not self.like_aurora
        if self.retention_days is not None:
            spec.backup_retention_days = self.retention_days


def read(fleet: Path) -> PendingChange:
    """Read the fleet's pending change, which is empty if it has none. Raises BadUsage if it is
    unreadable.
    """
    path = fleet / FILE
    try:
        content = json.loads(path.read_text())
        if (number := content.pop("format")) != _FORMAT:
            raise BadUsage(f"{path} is of format {number}: a newer Boreal wrote it; use that")
        capacity = content.pop("capacity")
        return PendingChange(capacity=capacity and CapacityRange(**capacity), **content)
    except FileNotFoundError:
        return PendingChange()
    except (ValueError, KeyError, TypeError, AttributeError) as error:
        raise BadUsage(
            f"{path} is damaged. Delete it, and give `boreal up` its last --capacity, --retention "
            "and --setting again"
        ) from error


def of_earlier_release(fleet: Path) -> PendingChange:
    """The pending change that a failed `boreal up` of an earlier release has left in
    `cluster.json`.
    """
    content = json.loads((fleet / "cluster.json").read_text())
    capacity = content.get("pending_capacity")
    days = content["retention_days"] if content.get("retention_pending") else None
    return PendingChange(
        capacity=CapacityRange.parse(capacity) if capacity else None, default_retention_days=days
    )


def write(fleet: Path, change: PendingChange) -> None:
    """Replace the pending change, durably. The caller holds `cluster.locked`."""
    path = fleet / FILE
    if change:
        write_atomic(path, json.dumps({"format": _FORMAT, **asdict(change)}, indent=2) + "\n")
    elif path.exists():
        path.unlink()
        sync_directory(fleet)  # back after a power cut, it would undo later changes


def remove(fleet: Path, applied: PendingChange) -> None:
    """Remove the fleet's pending change once the catalog has it as `applied`, unless `boreal up`
    has added to it since.
    """
    with cluster.locked(fleet):
        if read(fleet) == applied:
            write(fleet, PendingChange())
