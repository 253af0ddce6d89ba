"""Conversions between the messages of control.proto and the control plane's values."""

from __future__ import annotations

from collections.abc import Iterable

from boreal.errors import MalformedRequest
from boreal.rpc.edge import lineage_from_wire, lineage_to_wire, volume_ref
from boreal.rpc.generated import compute_pb2, control_pb2
from boreal.types import Epoch, InstanceName, Lsn, NodeName, VolumeId
from control_plane.cluster.durable_state import DurableState, InstanceMember
from control_plane.cluster.events import Event, EventKind
from control_plane.cluster.instance_reports import InstanceReport
from control_plane.cluster.routing import Route
from control_plane.cluster.view import (
    InstanceState,
    Order,
    OrderKind,
    Point,
    PointAnswer,
    SwitchView,
)
from control_plane.cluster.volume_switch import is_inherited
from control_plane.fleet.model import StorageMember

_ORDER_KIND = {kind: control_pb2.Order.Kind.Value(kind.name) for kind in OrderKind}
_INSTANCE_STATE = {
    compute_pb2.COMPUTE_STATE_UNSPECIFIED: InstanceState.WAITING,
    compute_pb2.WAITING: InstanceState.WAITING,
    compute_pb2.CREATING: InstanceState.CREATING,
    compute_pb2.RESTORING: InstanceState.RESTORING,
    compute_pb2.READER: InstanceState.READER,
    compute_pb2.PROMOTING: InstanceState.PROMOTING,
    compute_pb2.WRITER: InstanceState.WRITER,
    compute_pb2.STOPPING: InstanceState.STOPPING,
    compute_pb2.YIELDING: InstanceState.YIELDING,
}
_EVENT_KIND = {kind: control_pb2.Event.Kind.Value(kind.name) for kind in EventKind}
_MAX_POSITION = 2**62
"""The upper bound of an epoch or an LSN. SQLite's integers are signed, and a promotion adds a
term.
"""


def storage_member(node: control_pb2.StorageNode) -> StorageMember:
    """Decode a storage node's description. Raises MalformedRequest if something is missing."""
    addresses = node.addresses
    if not (node.name and node.zone and addresses.log and addresses.frames):
        raise MalformedRequest("a storage node reports its name, its zone and its log's addresses")
    return StorageMember(
        name=NodeName(node.name),
        zone=node.zone,
        log_address=addresses.log,
        frames_address=addresses.frames,
        pages_address=addresses.pages,
        page_frames_address=addresses.page_frames,
        id=node.id,
    )


def storage_node(member: StorageMember, since_epoch: int = 0) -> control_pb2.StorageNode:
    """The message form of a storage node."""
    return control_pb2.StorageNode(
        name=member.name,
        zone=member.zone,
        id=member.id,
        since_epoch=since_epoch,
        addresses=control_pb2.StorageAddresses(
            log=member.log_address,
            frames=member.frames_address,
            pages=member.pages_address,
            page_frames=member.page_frames_address,
        ),
    )


def instance(
    request: control_pb2.ComputeHeartbeatRequest,
) -> tuple[InstanceMember, InstanceReport]:
    """Decode an instance's heartbeat. Raises MalformedRequest if something is missing."""
    status = request.status
    if not (status.instance and status.incarnation and request.address):
        raise MalformedRequest("a compute node reports its name, incarnation and address")
    state = _INSTANCE_STATE.get(status.state)
    if state is None:
        raise MalformedRequest(f"{status.state} is no state of a compute node")
    member = InstanceMember(
        name=InstanceName(status.instance),
        address=request.address,
        postgres_port=request.postgres_port,
    )
    return member, InstanceReport(
        incarnation=status.incarnation,
        state=state,
        replay=Lsn(status.replay_lsn),
        tier=status.tier,
        takes_clients=status.takes_clients,
        handover=status.handover,
        pausing=status.pausing,
        crashing=status.crashing,
        cut_off=status.cut_off,
        pid=request.pid,
        volume=status.volume.volume_id,
        rest_s=request.rest_ms / 1000,
    )


def seeded_volume(request: control_pb2.VolumeCreatedRequest) -> tuple[VolumeId, Epoch]:
    """Decode a seeded volume's id and last epoch. Raises MalformedRequest if they are invalid."""
    if not 0 < request.volume.epoch < _MAX_POSITION or request.end_lsn >= _MAX_POSITION:
        raise MalformedRequest("VolumeCreated has the lineage's last epoch, and the WAL's end")
    if not request.system_identifier:
        raise MalformedRequest("VolumeCreated has the volume's system identifier")
    return VolumeId(request.volume.volume_id), Epoch(request.volume.epoch)


def branch(switching: SwitchView, source: DurableState | None) -> control_pb2.Branch:
    """Build the message that asks storage nodes to resolve or create a volume switch's branch.
    `source` is the state of the cluster that is branched.
    """
    switch = switching.switch
    if switch.point is not None:
        return settled_branch(switch.volume, switch.parent, switch.point)
    wanted = control_pb2.WantedPoint(
        lsn=switch.wanted.lsn,
        unix_us=switch.wanted.unix_us,
        parent_rests=switching.parent_idle,
        history=_history(source, switch.parent) if source and switch.wanted.unix_us else (),
    )
    return control_pb2.Branch(volume_id=switch.volume, parent_id=switch.parent, wanted=wanted)


def settled_branch(volume: VolumeId, parent: VolumeId, point: Point) -> control_pb2.Branch:
    """Build the message that asks a storage node to create a branch of `parent` at `point`."""
    wire = control_pb2.Point(
        lsn=point.lsn,
        bundle_end_lsn=point.bundle_end,
        lineage=lineage_to_wire(point.lineage),
        system_identifier=point.system_identifier,
    )
    return control_pb2.Branch(volume_id=volume, parent_id=parent, point=wire)


def _history(source: DurableState, parent: VolumeId) -> list[control_pb2.UsedVolume]:
    """Return the volumes among which storage nodes may choose the parent for a target time.

    These are the latest ones that only backtracks separate. The list is empty unless it has
    several, including `parent`.
    """
    history: list[control_pb2.UsedVolume] = []
    foreign = source.foreign_volumes
    for volume, from_ms in source.volume_history:
        is_kept = volume in source.complete_volumes
        if is_kept and volume not in source.branches:
            history.clear()  # a replica volume has commits from before its date
        is_usable = is_kept and (volume in foreign) == (parent in foreign)
        used = control_pb2.UsedVolume(volume_id=volume if is_usable else "")
        if history:
            used.from_unix_us, used.from_lsn = from_ms * 1000, source.start_of(volume) or 0
        history.append(used)
    return history if len(history) > 1 and any(v.volume_id == parent for v in history) else []


def point_answer(wire: control_pb2.PointAnswer) -> PointAnswer:
    """Decode a storage node's answer about a branch point."""
    if not wire.HasField("point"):
        return PointAnswer(point=None, why=wire.error.message)
    point = Point(
        lsn=Lsn(wire.point.lsn),
        bundle_end=Lsn(wire.point.bundle_end_lsn),
        lineage=lineage_from_wire(wire.point.lineage),
        system_identifier=wire.point.system_identifier,
        other_parent=VolumeId(wire.other_parent_id) or None,
    )
    return PointAnswer(point=point, log_goes_on=wire.log_goes_on)


def order(standing: Order) -> control_pb2.Order:
    """The message form of an order."""
    wire = control_pb2.Order(
        kind=_ORDER_KIND[standing.kind],
        reason=standing.reason,
        former_gone=standing.former_gone,
        start_over=standing.start_over,
        new_volume=standing.new_volume or "",
    )
    if standing.volume is not None and standing.epoch is not None:
        wire.volume.CopyFrom(volume_ref(standing.volume, standing.epoch))
    return wire


def identity(durable: DurableState) -> control_pb2.ClusterIdentity:
    """Return the identity that distinguishes the cluster from its parent and its clones.

    An empty `fleet` means this fleet.
    """
    first_volume = durable.volume_history[0][0] if durable.volume_history else ""
    inherited = is_inherited(durable)
    foreign = inherited and durable.volume in durable.foreign_volumes
    return control_pb2.ClusterIdentity(
        id=durable.membership.cluster_id or first_volume,
        inherited=inherited,
        foreign=foreign,
        fleet=durable.membership.fleet,
        foreign_password=durable.membership.master_password,
    )


def routing(routes: Iterable[Route], lost: Iterable[InstanceName]) -> control_pb2.Routing:
    """The message form of the routes and the lost instances."""
    found = [_route(each) for each in routes]
    known = {each.instance for each in found}
    return control_pb2.Routing(routes=found, lost=sorted(set(lost) - known))


def _route(found: Route) -> control_pb2.Route:
    return control_pb2.Route(
        instance=found.instance,
        writer=found.writer,
        host=found.place.host,
        postgres_port=found.place.postgres_port,
        handover=found.place.handover,
    )


def event(recorded: Event) -> control_pb2.Event:
    """The message form of an event."""
    return control_pb2.Event(
        id=recorded.id,
        unix_ms=recorded.unix_ms,
        kind=_EVENT_KIND[recorded.kind],
        instance=recorded.instance,
        message=recorded.message,
        took_ms=recorded.took_ms,
    )
