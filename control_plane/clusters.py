"""The clusters of one fleet of storage nodes. Each has a store of its own and decides for itself.

The first one's store is in the control plane's directory, the others' below `clusters/`. A store
whose name begins with a dot is that of a cluster that was dropped: it stays until the storage nodes
have deleted its volumes.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Callable, Coroutine, Iterator, Mapping
from pathlib import Path
from typing import Any, Final

from boreal.errors import BadUsage
from boreal.files import sync_directory, write_atomic
from boreal.names import FIRST, check_name
from boreal.observability import logs
from boreal.types import VolumeId
from control_plane.claims import Claims
from control_plane.cluster.coordinator import Elsewhere
from control_plane.cluster_service import ClusterService
from control_plane.state_backend import LocalBackend, StateBackend

MOST: Final = 100
"""Clusters, without snapshots. Each volume costs every storage node open files and address space
(`map_bytes` in storage_node)."""
MOST_SNAPSHOTS: Final = 300
"""Counted apart, so that daily snapshots never keep a user from making a cluster."""
_OWNER: Final = "owner"
"""A file beside the store of a cluster that was made with an owner, which it names."""
_OWNER_CHARACTERS: Final = 200
_SNAPSHOT: Final = "snapshot"
"""A file beside the store of a cluster that is one."""

_log = logs.Log()

Spawn = Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]]
Open = Callable[[Path, Callable[[], Elsewhere]], ClusterService]
"""Opens, or makes, the store of a cluster in a directory."""


class Clusters:
    """Every cluster there is. Owner of their services."""

    def __init__(
        self, data_dir: Path, open_one: Open, spawn: Spawn, shelf: StateBackend | None = None
    ) -> None:
        """`spawn` runs what is to go on until `close`."""
        self._data_dir = data_dir
        self._shelf = shelf or LocalBackend()
        self._others = data_dir / "clusters"
        self._open_one = open_one
        self._spawn = spawn
        self._watches: dict[str, asyncio.Task[None]] = {}
        self._services: dict[str, ClusterService] = {}
        self._dropped: dict[Path, ClusterService] = {}
        self._claims = Claims.of((), ())
        self._open(FIRST, data_dir)
        for directory in sorted(self._others.glob("*")):
            if directory.name.startswith("."):
                self._dropped[directory] = self._open_one(directory, Elsewhere)
            else:
                self._open(directory.name, directory)

    def __iter__(self) -> Iterator[tuple[str, ClusterService]]:
        """Those there are at this moment, the first one first."""
        return iter(list(self._services.items()))

    @property
    def first(self) -> ClusterService:
        """The one that is there from the beginning."""
        return self._services[FIRST]

    def of(self, name: str) -> ClusterService:
        """The cluster of that name, without one the first; BadUsage if there is none."""
        service = self._services.get(name or FIRST)
        if service is None:
            there = ", ".join(self._services)
            raise BadUsage(f"there is no cluster {name[:80]!r}; there are: {there}")
        return service

    def is_snapshot(self, name: str) -> bool:
        """Whether no instance is ever to serve it."""
        return (self._others / name / _SNAPSHOT).exists()

    def owner(self, name: str) -> str:
        """Who manages it, as was said when it was made; empty if nobody was named."""
        try:
            return (self._others / name / _OWNER).read_text()
        except FileNotFoundError:
            return ""

    def add(self, name: str, *, snapshot: bool = False, owner: str = "") -> ClusterService:
        """Another cluster, without a volume. BadUsage: the name is taken, or is none."""
        check_name(name)
        if name in self._services:
            raise BadUsage(f"there is a cluster {name} already")
        kind, most = ("snapshots", MOST_SNAPSHOTS) if snapshot else ("clusters", MOST)
        if sum(self.is_snapshot(each) == snapshot for each in self._services) >= most:
            raise BadUsage(f"there are {most} {kind}, and that is the most; drop some")
        if len(owner) > _OWNER_CHARACTERS:
            raise BadUsage(f"an owner has at most {_OWNER_CHARACTERS} characters")
        directory = self._others / name
        directory.mkdir(parents=True)
        if owner:
            self._shelf.put((directory / _OWNER).relative_to(self._data_dir), owner.encode())
            write_atomic(directory / _OWNER, owner)
        if snapshot:
            self._shelf.put((directory / _SNAPSHOT).relative_to(self._data_dir), b"")
            (directory / _SNAPSHOT).touch()
            sync_directory(directory)
        sync_directory(directory.parent)
        return self._open(name, directory)

    def drop(self, name: str) -> None:
        """Forget a cluster and give up its volumes. BadUsage: it is the first, or in use."""
        service = self.of(name)
        if service is self.first:
            raise BadUsage(f"{FIRST} is the first cluster; `boreal delete` deletes all of them")
        service.check_unused()
        service.state.give_up_all()
        self._watches.pop(name).cancel()
        del self._services[name]
        gone = self._others / f".{name}-{len(self._dropped)}-{service.state.current.last_event}"
        there = self._others / name
        self._shelf.move(there.relative_to(self._data_dir), gone.relative_to(self._data_dir))
        there.rename(gone)
        sync_directory(self._others)
        self._dropped[gone] = service
        _log.info("cluster dropped", name=name)

    # --- what they share -------------------------------------------------------------------------

    @property
    def claims(self) -> Claims:
        """What storage nodes are to hold. Asked for with every report of each of them."""
        living = tuple(service.state.current for service in self._services.values())
        dropped = tuple(service.state.current for service in self._dropped.values())
        if not self._claims.follow_from((*living, *dropped)):
            self._claims = Claims.of(living, dropped)
        return self._claims

    def forget_dropped(self, held: Mapping[str, frozenset[VolumeId]]) -> None:
        """Delete the stores of dropped clusters of which no storage node holds anything.

        `held` has every storage node.
        """
        if not self._dropped:
            return
        left = frozenset().union(*held.values())
        for directory, service in list(self._dropped.items()):
            if not service.state.current.known_volumes & left:
                self._shelf.remove(directory.relative_to(self._data_dir))
                del self._dropped[directory]
                service.state.close()
                shutil.rmtree(directory)

    def close(self) -> None:
        """Let go of every store."""
        for task in self._watches.values():
            task.cancel()
        for service in (*self._services.values(), *self._dropped.values()):
            service.state.close()

    def _open(self, name: str, directory: Path) -> ClusterService:
        service = self._open_one(directory, lambda: self._elsewhere(name))
        self._services[name] = service
        self._watches[name] = self._spawn(service.keep_watch())
        return service

    def _elsewhere(self, name: str) -> Elsewhere:
        others = [
            service.state.current for other, service in self._services.items() if other != name
        ]
        dropped = [service.state.current for service in self._dropped.values()]
        return Elsewhere(
            known_volumes=frozenset().union(*(each.known_volumes for each in (*others, *dropped))),
            present_volumes=frozenset(each.volume for each in others if each.volume is not None),
        )
