"""An unfinished import, as the attributes of its cluster's catalog entry record it.

The record is created with the entry and removed last, so a cluster without one is complete.
"""

from __future__ import annotations

import json
from dataclasses import asdict, dataclass, field
from enum import StrEnum

from boreal.errors import BadUsage
from boreal.rpc.generated.catalog_pb2 import ClusterSpec

ATTRIBUTE = "import"


class Stage(StrEnum):
    """How far an import has come."""

    COPYING = "copying"
    """`boreal import` is making the initial copy of the source, or was killed while it did."""
    FOLLOWING = "following"
    """The copy is complete, and the cluster applies the source's changes."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Record:
    """The state of an import that later commands need. Every client of the catalog can read it."""

    stage: Stage
    source: str
    """The source's URL without its password, or its absolute path."""
    live: bool
    token: str
    pause_after_s: int
    """The idle time after which the cluster pauses, once the import has finished."""
    volume_id: str = ""
    """The id of the cluster's volume when the import's initial copy was complete. A backtrack gives
    the cluster another volume.
    """
    notes: dict[str, str] = field(default_factory=dict)

    def store(self, spec: ClusterSpec) -> None:
        """Write this record into the attributes of `spec`."""
        spec.attributes[ATTRIBUTE] = json.dumps(asdict(self))


def record_of(spec: ClusterSpec) -> Record | None:
    """The cluster's unfinished import, if it has one."""
    if ATTRIBUTE not in spec.attributes:
        return None
    try:
        fields = json.loads(spec.attributes[ATTRIBUTE])
        return Record(**{**fields, "stage": Stage(fields["stage"])})
    except (ValueError, KeyError, TypeError) as error:
        raise BadUsage(
            f"the import into {spec.name} was begun by another version of Boreal; use that one"
        ) from error
