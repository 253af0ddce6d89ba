"""What the workload notes in its recording, and what follows from that for each crash point."""

from dataclasses import dataclass, field
from pathlib import PurePath
from typing import NamedTuple

from boreal.quorum import Lineage
from tests.support.storage_node.crash.disk_model import Sync
from tests.support.storage_node.history import State


class Reference(NamedTuple):
    """A volume as it is at the end of the workload. `wal` begins at `start`."""

    volume: str
    lineage: Lineage
    start: int
    wal: bytes
    states: list[State]

    def wal_between(self, start, end):
        return self.wal[start - self.start : end - self.start]


@dataclass(frozen=True, slots=True, kw_only=True)
class Acknowledged:
    """What the node has acknowledged of a volume so far, and must have after any crash."""

    volume: str
    epoch: int = 0
    wal_end: int = 0
    has_pages: bool = False
    gc_horizon: int = 0
    """The node may give up the WAL and the unpinned pages below it."""
    pins: tuple[int, ...] = ()
    bundle: bytes = field(default=b"", repr=False)
    """The content of the only file of the newest bundle."""


class Activity(NamedTuple):
    """One more (+1) or one fewer (-1) activity of this name is in progress."""

    name: str
    change: int


class CrashPoint(NamedTuple):
    """The moment before the event number `at`, the sync of `path`, takes effect."""

    at: int
    path: PurePath
    activities: frozenset[str]
    acknowledged: dict[str, Acknowledged]


def crash_points(events):
    """Yield a crash point for each sync, and one for the end of the recording."""
    running, acknowledged = {}, {}
    for at, event in enumerate(events):
        match event:
            case Activity(name, change):
                running[name] = running.get(name, 0) + change
            case Acknowledged(volume=volume):
                acknowledged = acknowledged | {volume: event}
            case Sync(_, path):
                yield CrashPoint(at, path, frozenset(filter(running.get, running)), acknowledged)
    yield CrashPoint(len(events), PurePath(), frozenset(), acknowledged)
