"""The new cluster before its promotion, as the control plane reports it."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from boreal.client.control import ControlClient, Place, connect, of_control_plane
from boreal.errors import BadUsage, NotNow
from boreal.local.cluster import ClusterConfig
from boreal.names import IMPORT_NEEDS_SOURCE
from boreal.rpc.generated import compute_pb2
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, RestoreState
from boreal.rpc.generated.replicator_pb2 import SourceAccess


@dataclass(frozen=True, slots=True, kw_only=True)
class Progress:
    """The state of a physical import's new cluster: its restore, its replay and its promotion."""

    uid: str
    restore: RestoreState
    has_volume: bool
    is_promoted: bool
    is_paused: bool
    """Whether the cluster is paused, as all but the first are after `boreal down` and `boreal
    up`.
    """
    replayed: int
    """The highest LSN that an instance has replayed; 0 if none is consistent yet."""

    @property
    def needs_source(self) -> bool:
        """Whether the replicator lacks the source's password."""
        return self.restore.step == IMPORT_NEEDS_SOURCE


@dataclass(frozen=True, slots=True)
class Replica:
    """A handle on the new cluster of a physical import, through which it is watched and
    promoted.
    """

    place: Place
    name: str

    def progress(self) -> Progress:
        """Ask the control plane for the import's progress.

        Raises BadUsage if the cluster is gone.
        """

        async def ask(control: ControlClient) -> Progress:
            entry = await control.catalog.get(self.name)
            instances = (await control.of(self.name).cluster_status()).instances
            readers = [each.status for each in instances if each.alive]
            return Progress(
                uid=entry.spec.uid,
                restore=entry.state.restore,
                has_volume=bool(entry.state.volume_id),
                is_promoted=bool(entry.state.volume_id) and not entry.state.HasField("restore"),
                is_paused=entry.spec.power == ClusterSpec.PAUSED,
                replayed=max(
                    (each.replay_lsn for each in readers if each.state == compute_pb2.READER),
                    default=0,
                ),
            )

        return _call(self.place, ask)

    def resume(self) -> None:
        """Resume the paused cluster, so that its instances start."""

        def run(spec: ClusterSpec) -> None:
            spec.power = ClusterSpec.RUNNING

        _call(self.place, lambda control: control.catalog.update(self.name, run))

    def grant(self, access: SourceAccess) -> bool:
        """Give the replicator the source's password; False if it is not ready for that."""
        return _grant(self.place, access)

    def promote(self, lsn: int) -> None:
        """End the replication and promote the cluster.

        Raises NotNow until the WAL up to `lsn` is durable.
        """
        _call(self.place, lambda control: control.backups.promote(self.name, lsn))


def has_replicator(place: Place) -> bool:
    """Whether the fleet has a replicator for the import.

    A local fleet starts one when it is needed.
    """
    if not isinstance(place, ClusterConfig):
        try:
            _grant(place, SourceAccess())
        except BadUsage:
            return False
    return True


def _grant(place: Place, access: SourceAccess) -> bool:
    try:
        _call(place, lambda control: control.backups.grant_source(access))
    except NotNow:
        return False
    return True


def _call[T](place: Place, call: Callable[[ControlClient], Awaitable[T]]) -> T:
    async def connected() -> T:
        async with connect(place) as control:
            return await of_control_plane(call(control), place)

    return asyncio.run(connected())
