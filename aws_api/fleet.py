"""What is done to clusters, wherever they run.

What the control plane does by itself is here, and the same everywhere. The rest is for those who
know the place: `local.Local` has the clusters of this machine, `outside.Outside` one in containers.
"""

from __future__ import annotations

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from types import MappingProxyType
from typing import ClassVar, TypeVar

from boreal.client.control import ControlClient, Place, connect
from boreal.client.recovery_target import RecoveryTarget
from boreal.engines.postgres.binaries import PostgresBinaries
from boreal.errors import BadUsage
from boreal.instance_size import Size
from boreal.local.custom_endpoints import Selection
from boreal.names import FIRST
from boreal.rpc.generated import control_pb2
from boreal_cli import clusters, instances, settings
from boreal_cli.history import history_of
from boreal_cli.pausing import kept_running
from boreal_cli.reporter import Silent

_T = TypeVar("_T")


@dataclass(frozen=True, slots=True, kw_only=True)
class Seen:
    """A cluster as it is now."""

    port: int
    writer: str = ""
    """The instance that takes writes, or will once somebody connects; empty: none does."""
    serving: frozenset[str] = frozenset()
    """Those that take clients."""
    volume: str = ""
    pending_restart: frozenset[str] = frozenset()
    """Those whose settings a restart would change."""
    has_data: bool = False
    """Whether there is a database: its first instance makes it."""
    oldest_at: datetime | None = None
    """Of the oldest state it can be brought to."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Member:
    """An instance that somebody else made."""

    name: str
    tier: int
    status: str = "available"
    """In AWS's words."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Refusal:
    """Why a call cannot be carried out here, and what to do instead."""

    code: str
    """One that AWS has for that call."""
    message: str


class Fleet(ABC):
    """The clusters of some storage nodes. `home` is what the control plane calls one.

    Every call blocks until it is done, for seconds maybe. They raise BorealError.
    """

    refusals: ClassVar[Mapping[str, Refusal]] = MappingProxyType({})
    """By the names of RDS's calls: those that would end in a method that is not for this place."""
    master_password: str = ""
    """What the first cluster was made with, if this service alone is to keep it from now on."""
    makes_instances: ClassVar[bool] = True
    """False: they come and go without this service, which has to look who is there."""

    # --- where it is -----------------------------------------------------------------------------

    @abstractmethod
    def place(self, home: str) -> Place:
        """How to reach its control plane. BadUsage if there is no such cluster."""

    @abstractmethod
    def port(self, home: str) -> int:
        """Where clients find the writer, and the readers at another address."""

    @abstractmethod
    def addresses(self, home: str) -> tuple[str, str]:
        """Of the writer and of the readers, as clients know them."""

    @abstractmethod
    def address_of(self, home: str, member: str) -> str:
        """Of one instance; empty: it has none of its own."""

    @abstractmethod
    def dsn(self, home: str) -> str:
        """How this service connects to the writer as the master user that `boreal` makes. Without a
        password if there is a `master_password`, which may be another one by now.
        """

    # --- what the control plane does -------------------------------------------------------------

    def look(self, home: str) -> Seen:
        """How the cluster is."""
        port, found, rests = self.port(home), self._status(home), self._rests(home)
        serving = {each.status.instance for each in found.instances if each.status.takes_clients}
        return Seen(
            port=port,
            writer=found.writer if rests or found.writer in serving else "",
            serving=frozenset(serving),
            volume=found.volume.volume_id,
            pending_restart=asyncio.run(settings.pending_restart(self.place(home))),
            has_data=found.volume_ready,
            oldest_at=history_of(found).oldest_at,
        )

    def members(self, home: str) -> Sequence[Member]:
        """Its instances."""
        return [
            Member(name=each.status.instance, tier=each.status.tier, status=_state_of(each))
            for each in self._status(home).instances
        ]

    def events(self, home: str) -> Sequence[control_pb2.Event]:
        """What happened to the cluster, oldest first."""

        async def call(remote: ControlClient) -> Sequence[control_pb2.Event]:
            return await remote.events()

        return self._ask(home, call)

    def fail_over(self, home: str, target: str) -> None:
        """Make another instance the writer."""
        asyncio.run(instances.fail_over(self.place(home), target))

    def backtrack(self, home: str, moment: RecoveryTarget) -> float:
        """Bring the cluster to an earlier state; when it was left, in Unix time."""

        async def call(remote: ControlClient) -> control_pb2.BacktrackResponse:
            return await remote.backtrack(moment)

        with kept_running(self.place(home)):
            return self._ask(home, call).left_unix_us / 1e6

    def change_settings(self, home: str, chosen: Mapping[str, str], reset: Sequence[str]) -> None:
        """Change PostgreSQL's settings on all its instances."""
        with kept_running(self.place(home)):
            asyncio.run(settings.change(self.place(home), chosen, reset))

    def snapshot(self, home: str, source: str) -> None:
        """Keep the present state of `source`."""
        asyncio.run(
            clusters.branch(self.place(FIRST), home, source, RecoveryTarget(), snapshot=True)
        )

    def listing(self) -> dict[str, control_pb2.ClusterSummary]:
        """All clusters and snapshots by name, whoever made them."""
        return {each.name: each for each in asyncio.run(clusters.listed(self.place(FIRST)))}

    def knows(self, home: str) -> bool:
        """Whether there is a cluster or a snapshot of that name."""
        return home in self.listing()

    def drop_snapshot(self, home: str) -> None:
        """Delete it. The caller has checked that it is its own."""
        clusters.drop(self.place(FIRST), home, Silent())

    @abstractmethod
    def engine(self) -> PostgresBinaries:
        """The PostgreSQL that the instances run."""

    # --- what takes processes of one's own; where there are none `refusals` has the calls ---------

    def found(
        self,
        home: str,
        source: str,
        moment: RecoveryTarget,
        port: int | None,
        *,
        encrypt: bool = False,
    ) -> None:
        """Make a cluster without instances; nothing if this service has made it already. With a
        `source` it begins as that one was. BadUsage if somebody else has the name.
        """
        raise self._not_here()

    def claim(self, home: str) -> None:
        """Mark a cluster as made by this service."""
        raise self._not_here()

    def drop(self, home: str) -> None:
        """Delete a cluster; nothing if it is gone, or if somebody else made it."""
        raise self._not_here()

    def add_instance(self, home: str, tier: int, size: Size) -> str:
        """Have one instance more; return its name once it takes clients."""
        raise self._not_here()

    def resize(self, home: str, name: str, size: Size) -> None:
        """Bound what an instance uses, at once."""
        raise self._not_here()

    def custom_addresses(self, home: str) -> Sequence[str]:
        """Those that its custom endpoints can have."""
        raise self._not_here()

    def check_port(self, port: int) -> None:
        """BadUsage if a new cluster cannot have it."""
        raise self._not_here()

    def lead(self, home: str, custom: Mapping[str, Selection]) -> None:
        """Have these custom endpoints and no others, by their addresses."""
        raise self._not_here()

    def remove_instance(self, home: str, name: str) -> None:
        """Have one less. If it is the writer another one takes over, if there is any."""
        raise self._not_here()

    def restart_instance(self, home: str, name: str) -> None:
        """Start it anew."""
        raise self._not_here()

    def stop(self, home: str) -> None:
        """Stop all instances; nobody who connects wakes them."""
        raise self._not_here()

    def start(self, home: str) -> None:
        """Start all instances; return when SQL is served."""
        raise self._not_here()

    def rest_after(self, home: str, seconds: int) -> None:
        """Have its instances rest when nobody was connected for so long, until somebody is. 0: they
        are to run always.
        """
        if seconds:
            raise self._not_here()

    def log_of(self, home: str, name: str) -> Path:
        """Where an instance writes its log."""
        raise self._not_here()

    @staticmethod
    def _not_here() -> BadUsage:
        return BadUsage("this cluster's processes are started and ended elsewhere")

    # --- asking ----------------------------------------------------------------------------------

    def _rests(self, home: str) -> bool:
        """Whether its instances wait for somebody to connect."""
        return False

    def _status(self, home: str) -> control_pb2.ClusterStatus:
        async def call(remote: ControlClient) -> control_pb2.ClusterStatus:
            return await remote.cluster_status()

        return self._ask(home, call)

    def _ask(self, home: str, call: Callable[[ControlClient], Awaitable[_T]]) -> _T:
        place = self.place(home)

        async def ask() -> _T:
            async with connect(place) as remote:
                return await call(remote)

        return asyncio.run(ask())


def _state_of(instance: control_pb2.InstanceStatus) -> str:
    if not instance.alive:
        return "stopped"
    return "available" if instance.status.takes_clients else "starting"
