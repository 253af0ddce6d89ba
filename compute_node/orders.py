"""The control plane's order to an incarnation: the role that it should have."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import Callable
from dataclasses import dataclass, field
from enum import Enum

from boreal.errors import Internal, MalformedRequest, Moved, StaleEpoch
from boreal.rpc.edge import volume_ref
from boreal.rpc.generated import control_pb2
from boreal.security.salted_password import salted
from boreal.types import Epoch, VolumeId

CREATION_EPOCH = Epoch(1)
"""The epoch under which an instance creates a volume."""
_NO_VOLUME = VolumeId("")
_NO_EPOCH = Epoch(0)


class OrderKind(Enum):
    """The kinds of order that the control plane gives, named as in Order.Kind of control.proto."""

    WAIT = "wait"
    CREATE_VOLUME = "create the volume"
    READ = "read"
    WRITE = "write"
    YIELD = "yield"
    UPGRADE = "upgrade"
    DRAIN = "drain"


STEPPING_DOWN = frozenset({OrderKind.YIELD, OrderKind.UPGRADE, OrderKind.DRAIN})
"""The orders after which a writer never takes clients again."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Order:
    """An order of the control plane to an incarnation. control.proto defines what each kind
    means.
    """

    kind: OrderKind
    volume: VolumeId = _NO_VOLUME
    epoch: Epoch = _NO_EPOCH
    reason: str = ""
    former_gone: bool = False
    start_over: bool = False
    new_volume: VolumeId = _NO_VOLUME


def check_order(order: Order, volume: VolumeId, epoch: Epoch, *, writes: bool) -> None:
    """Check that the running instance of `volume` under `epoch` can follow the order.

    If it needs a new incarnation, raises Moved for another volume, StaleEpoch if it was superseded
    or must start over, and Internal for an order to create a volume.
    """
    if order.kind is OrderKind.WAIT:
        return
    if order.kind is OrderKind.CREATE_VOLUME:
        raise Internal(f"an instance of volume {volume} was told to create one")
    if order.volume != volume:
        raise Moved(f"the cluster went from volume {volume} to {order.volume}")
    if order.start_over or (writes and order.epoch > epoch):
        raise StaleEpoch(
            f"this instance was superseded as the writer by epoch {order.epoch}",
            promised_epoch=order.epoch,
        )


def order_from_wire(wire: control_pb2.Order) -> Order:
    """Decode an order. Raises MalformedRequest for an unknown kind."""
    try:
        kind = OrderKind[control_pb2.Order.Kind.Name(wire.kind)]
    except KeyError, ValueError:
        raise MalformedRequest(f"unknown order kind {wire.kind}") from None
    return Order(
        kind=kind,
        volume=VolumeId(wire.volume.volume_id),
        epoch=Epoch(wire.volume.epoch),
        reason=wire.reason,
        former_gone=wire.former_gone,
        start_over=wire.start_over,
        new_volume=VolumeId(wire.new_volume),
    )


def order_to_wire(order: Order) -> control_pb2.Order:
    """Encode an order."""
    wire = control_pb2.Order(
        kind=control_pb2.Order.Kind.Value(order.kind.name),
        reason=order.reason,
        former_gone=order.former_gone,
        start_over=order.start_over,
        new_volume=order.new_volume,
    )
    if order.volume:
        wire.volume.CopyFrom(volume_ref(order.volume, order.epoch))
    return wire


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterIdentity:
    """Which cluster an instance serves: ClusterIdentity of control.proto."""

    id: str = ""
    """The cluster's id; empty before the first order."""
    inherited: bool = False
    """Whether the database came from a parent cluster, for catalogs too old to record their
    cluster.
    """
    fleet: str = ""
    """The fleet's id; empty before the first order."""
    foreign: bool = False
    """Whether the database came from outside this fleet, for catalogs that record no fleet."""
    blue_green: str = ""
    """The blue/green deployment that the cluster is a part of, if any."""
    password_salt: str = field(default="", repr=False)
    """The cluster's password salt (boreal.model.password_salt), if it has one."""
    foreign_password: str = field(default="", repr=False)
    """The master password of `fleet`, if that is not the instance's own fleet."""

    @property
    def password_id(self) -> str:
        """The text by which a database records whose master password it has: the fleet's id, and a
        digest of any salt. Users can read it.
        """
        if not self.password_salt:
            return self.fleet
        return f"{self.fleet}/{hashlib.sha256(self.password_salt.encode()).hexdigest()[:16]}"

    def password(self, own_fleets: str) -> str:
        """The cluster's password for the user `boreal`, given that of the instance's own fleet."""
        return salted(self.foreign_password or own_fleets, self.password_salt)

    def lacks_password(self, recorded_id: str | None) -> bool:
        """Whether a database that records the `password_id` `recorded_id` has another password."""
        if recorded_id is None:
            return self.foreign or bool(self.password_salt)
        return recorded_id != self.password_id


class Orders:
    """The current order of one incarnation. A new order replaces the previous one."""

    def __init__(self) -> None:
        self.current: Order | None = None
        """The latest order, or None until the first heartbeat response."""
        self.cluster = ClusterIdentity()
        """The cluster's identity, which the control plane sent with the current order."""
        self._changed = asyncio.Event()
        self._cluster_changed = asyncio.Event()

    def identify(self, cluster: ClusterIdentity) -> None:
        """Set the cluster's identity, and wake the tasks that wait for it to change."""
        if cluster != self.cluster:
            self.cluster = cluster
            self._cluster_changed.set()
            self._cluster_changed = asyncio.Event()

    async def await_deployment(self, is_awaited: Callable[[str], bool]) -> None:
        """Wait until `is_awaited` accepts the cluster's blue/green deployment."""
        while not is_awaited(self.cluster.blue_green):
            await self._cluster_changed.wait()

    async def await_other_password(self, known_id: str) -> None:
        """Wait until the cluster's `password_id` differs from `known_id`."""
        while self.cluster.password_id == known_id:
            await self._cluster_changed.wait()

    def give(self, order: Order) -> None:
        """Set the current order."""
        if order != self.current:
            self.current = order
            self._changed.set()
            self._changed = asyncio.Event()

    async def other_than(self, known: Order | None) -> Order:
        """Wait for a current order that differs from `known`, and return it."""
        while self.current is None or self.current == known:
            await self._changed.wait()
        return self.current
