"""Builds the messages about a global cluster's member for clients, agents, replicators and
peers.
"""

from __future__ import annotations

from collections.abc import Container, Mapping
from copy import deepcopy
from typing import Final

from boreal.model.eviction import eviction_limit_mib
from boreal.model.identifiers import identifier_of
from boreal.model.password_salt import salt_of
from boreal.rpc.generated import compute_pb2, control_pb2
from boreal.rpc.generated.catalog_pb2 import InstancePlacement, Placement
from boreal.rpc.generated.region_messages_pb2 import Exchange
from boreal.rpc.generated.regions_pb2 import GlobalClusterState, MemberInstance, MemberState
from boreal.rpc.generated.replicator_pb2 import MemberTask
from control_plane.cluster.membership import FILLING, Change, Stage
from control_plane.regions.member import Member
from control_plane.replication.replicators import NONE_REPORTS

_STAGES: Final = {
    Stage.JOINING: MemberState.SEEDING,
    Stage.SEEDING: MemberState.SEEDING,
    Stage.FOLLOWING: MemberState.FOLLOWING,
    Stage.COMPARING: MemberState.REJOINING,
    Stage.SEALING_TAIL: MemberState.RESEEDING,
    Stage.SAVING_TAIL: MemberState.RESEEDING,
    Stage.RESEEDING: MemberState.RESEEDING,
}
_STEPS: Final = {
    Stage.PRIMARY: MemberTask.SERVE,
    Stage.PROMOTING: MemberTask.SERVE,
    Stage.YIELDING: MemberTask.SERVE,
    Stage.SEALING: MemberTask.SEAL,
    Stage.DRAINING: MemberTask.SEAL,
    Stage.FOLLOWING: MemberTask.FOLLOW,
    Stage.COMPARING: MemberTask.COMPARE,
    Stage.SEALING_TAIL: MemberTask.SEAL,
}
_TIMED_AT_PRIMARY: Final = ("connected", "durable_lsn", "lag_bytes", "lag_us", "reported_unix_us")
_OUTRANKED: Final = (
    "its volume has been fenced by a later term, as after its control plane's state was put back, "
    "and no other member tells of that term; `boreal global failover` to this region overrides it"
)


def task(member: Member) -> MemberTask:
    """Return the replicator's task for a member: to serve, follow, compare, seal or wait."""
    entry, membership = member.entry, member.membership
    durable = entry.service.state.current
    step = _STEPS.get(membership.stage, MemberTask.WAIT)
    if durable.volume is None or (step == MemberTask.SEAL and not membership.sealer):
        step = MemberTask.WAIT
    writer = durable.instances.get(durable.writer.instance) if durable.writer else None
    sealing = step == MemberTask.SEAL
    return MemberTask(
        spec=entry.spec,
        record=membership.record,
        volume_id=durable.volume or "",
        volume_term=membership.volume_term,
        step=step,
        seal_epoch=membership.floor if sealing else 0,
        seal_incarnation=membership.sealer if sealing else "",
        writer_address=writer.address if writer else "",
        writer_endpoint=entry.placement.internal_endpoint if entry.placement else "",
        readers=_readers(member),
        eviction_limit_mib=eviction_limit_mib(entry.service.settings),
    )


def _readers(member: Member) -> list[str]:
    """Return the names of a member's readers, for the replicator's task.

    A silent reader counts, since its queries go on while its agent cannot report.
    """
    service = member.entry.service
    writer, maybe_alive = service.state.current.writer, service.instances.maybe_alive()
    return [
        status.instance
        for status in (each.status for each in service.instances.statuses())
        if not (writer and writer.instance == status.instance)
        if status.state == compute_pb2.READER or status.instance in maybe_alive
    ]


def global_view(member: Member) -> control_pb2.GlobalView:
    """Return what a member's agents are told of its global cluster."""
    membership = member.membership
    return control_pb2.GlobalView(
        region=member.region,
        state=cluster_state(member),
        wal_source=member.entry.replicator if membership.is_secondary else "",
        enforce_rpo=membership.enforce_rpo and membership.is_primary and membership.has_peers,
    )


def exchange(member: Member) -> Exchange:
    """Return the message that a member sends to the other members."""
    membership = member.membership
    message = Exchange(record=membership.record, state=own_state(member))
    if membership.is_primary:
        message.settings.update(member.entry.service.settings)
        message.password_salt = salt_of(member.entry.spec)
        if membership.change is not Change.NONE:
            message.change = GlobalClusterState.Change.Value(membership.change.name)
            message.from_region, message.to_region = membership.from_region, membership.to_region
    return message


def cluster_state(member: Member) -> GlobalClusterState:
    """The global cluster as this member knows it."""
    membership = member.membership
    state = GlobalClusterState(
        record=membership.record,
        members=[
            own_state(member)
            if each.region == member.region
            else _peer_state(member, each.region, each.uid)
            for each in membership.record.members
        ],
    )
    if membership.change is not Change.NONE:
        state.change = GlobalClusterState.Change.Value(membership.change.name)
        state.from_region, state.to_region = membership.from_region, membership.to_region
    elif (heard := member.heard_of_primary()) is not None:
        state.change = heard.change
        state.from_region, state.to_region = heard.from_region, heard.to_region
    return state


def own_state(member: Member) -> MemberState:
    """Return a member's own state: its stage and instances, and the replicator's figures."""
    entry, stage = member.entry, member.membership.stage
    state = deepcopy(_reported(member, member.region) or MemberState(region=member.region))
    state.stage, state.reachable = _STAGES.get(stage, MemberState.PRIMARY), True
    if not member.membership.has_wal_of_primary:
        state.durable_lsn = 0
    if not member.replicators.alive():
        state.connected, state.error = False, NONE_REPORTS
    elif stage in FILLING and entry.restore is not None:
        state.error = entry.restore.error or state.error
    if entry.service.coordinator.view().outranked:
        state.error = _OUTRANKED
    serving, placed = entry.service.serving(), (entry.placement or Placement()).instances
    del state.instances[:]
    state.instances.extend(
        _instance(each.status, placed, serving)
        for each in entry.service.instances.statuses()
        if each.alive
    )
    writer = entry.service.state.current.writer
    state.logical_slots[:] = [
        slot
        for each in entry.service.instances.statuses()
        if writer and each.status.instance == writer.instance
        for slot in each.status.logical_slots
    ]
    chosen = {each.name: identifier_of(each) for each in entry.spec.instances}
    for each in state.instances:
        each.identifier = chosen.get(each.name, each.name)
    return state


def _instance(
    status: compute_pb2.ComputeStatus,
    placed: Mapping[str, InstancePlacement],
    serving: Container[str],
) -> MemberInstance:
    return MemberInstance(
        name=status.instance,
        writer=status.state == compute_pb2.WRITER,
        serving=status.instance in serving,
        host=placed[status.instance].host if status.instance in placed else "",
        replay_lsn=status.replay_lsn,
        received_lsn=status.received_lsn,
        replay_lag_us=status.replay_lag_us,
        incarnation=status.incarnation,
    )


def _peer_state(member: Member, region: str, uid: str) -> MemberState:
    peer, record = member.peer(uid), member.record
    state = deepcopy(peer.heard.state)
    if peer.heard.HasField("state") and peer.heard.record.term != record.term:
        # It has not heard of the term yet, so its figures are those of another primary.
        stage = MemberState.PRIMARY if region == record.primary else MemberState.REJOINING
        state = MemberState(stage=stage, reported_unix_us=state.reported_unix_us)
    state.region = region
    state.reachable = peer.heard.HasField("state") and not peer.error
    state.connected &= state.reachable
    state.error = peer.error or state.error
    if member.membership.is_primary and (timed := _reported(member, region)) is not None:
        for name in _TIMED_AT_PRIMARY:
            setattr(state, name, getattr(timed, name))
    return state


def _reported(member: Member, region: str) -> MemberState | None:
    report = member.report
    if report is None or report.term != member.record.term:
        return None
    return next((each for each in report.members if each.region == region), None)
