"""The observed state of a catalog entry, as clients get it."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from boreal.engines.versions import version_of
from boreal.model import like_aurora
from boreal.model.identifiers import find_instance, identifier_of
from boreal.rpc.generated.catalog_pb2 import (
    CatalogEntry,
    ClusterSpec,
    ClusterState,
    EngineBuild,
    InstanceState,
    Membership,
    Placement,
    RestoreState,
)
from boreal.types import InstanceName
from control_plane.catalog.plan import Observed
from control_plane.catalog.store import Entry, now_ms
from control_plane.catalog.upgrades.choice import pending
from control_plane.catalog.validation import is_branch
from control_plane.cluster.membership import Stage
from control_plane.cluster.view import ReplicaStage

_WITHOUT_DATA = {ReplicaStage.SEEDING, ReplicaStage.FAILED}


def observed(entry: Entry) -> Observed:
    """Return the state of a cluster's instances, as the runtime and the heartbeats show it."""
    placed = (entry.placement or Placement()).instances
    stale = {
        each.name
        for each in entry.spec.instances
        if not each.external
        and not (
            each.name in placed
            and placed[each.name].started
            and placed[each.name].restarts == each.restarts
        )
    }
    stale.update(name for name in entry.rebooted if entry.awaits_reboot(InstanceName(name)))
    durable = entry.service.state.current
    writer = durable.writer
    return Observed(
        writer=writer.instance if writer else "",
        started=frozenset(name for name in placed if placed[name].started),
        serving=entry.service.serving() - stale,
        suspended=frozenset(name for name in placed if placed[name].suspended),
        replica=entry.service.replica.stage,
        secondary=durable.membership.is_secondary and durable.volume is not None,
    )


def is_created(entry: Entry) -> bool:
    """Whether the entry has its addresses and, if it is a clone or a snapshot, its volume.

    A secondary must have been accepted by its primary.
    """
    durable = entry.service.state.current
    branching = is_branch(entry.spec) and durable.volume is None
    joining = durable.membership.stage is Stage.JOINING
    return entry.placement is not None and not (branching or joining)


def running_versions(entry: Entry) -> dict[str, str]:
    """The engine version of each instance that is alive."""
    reported = entry.service.instances.engine_versions()
    return {name: version_of(version) for name, version in reported.items() if version}


def describe(entry: Entry, builds: Sequence[EngineBuild]) -> CatalogEntry:
    """Return an entry's spec and observed state for clients. `builds` are the fleet's builds."""
    durable, seen = entry.service.state.current, observed(entry)
    # A lost writer keeps its route until it is replaced, but clients get no answer from it.
    silent = seen.serving & entry.service.coordinator.output.lost
    seen = replace(seen, serving=seen.serving - silent)
    members, versions = durable.instances, running_versions(entry)
    instances = [
        InstanceState(
            name=name,
            alive=name in members and entry.service.instances.is_alive(name),
            serving=name in seen.serving,
            agent_address=members[name].address if name in members else "",
            engine_version=versions.get(name, ""),
        )
        for name in (InstanceName(each.name) for each in entry.spec.instances)
    ]
    state = ClusterState(
        phase=_phase(entry, seen),
        observed_generation=entry.observed_generation,
        error=entry.error,
        start_failures=entry.start_failures.by_instance,
        volume_id=durable.volume or "",
        origin_lsn=entry.service.summary(entry.spec.name, {}).lsn,
        writer=seen.writer,
        last_served_writer=durable.last_served or "",
        restarts_in_place=entry.service.coordinator.output.restarts_in_place,
        quorum_problem=entry.service.storage.quorum_problem() if _may_commit(entry.spec) else "",
        writer_problem=_writer_problem(entry.spec, seen.writer) if seen.writer in silent else "",
        like_aurora=like_aurora.is_on(entry.service.settings),
        instances=instances,
        placement=entry.placement,
        held=entry.holds > 0,
        resuming=entry.resuming is not None,
        pauses_when_idle=entry.pause_requests > 0,
        backup=entry.backup,
        restore=_restore(entry),
        membership=_membership(entry),
        encrypted=entry.spec.encrypted or entry.service.storage.must_encrypt,
        engine_version=versions.get(seen.writer)
        or next(iter(versions.values()), entry.spec.build.version),
        pending_upgrade=pending(entry.spec, builds, now_ms()),
        blue_green=entry.deployment,
    )
    return CatalogEntry(spec=entry.spec, state=state)


def _writer_problem(spec: ClusterSpec, writer: str) -> str:
    """Describe a writer that is lost; empty if the cluster is not meant to run."""
    if spec.deleting or spec.power != ClusterSpec.RUNNING:
        return ""
    instance = find_instance(spec, writer)
    return (
        f"the writer {identifier_of(instance) if instance else writer} does not answer, and no "
        "reader has taken over. Resume or restart it, or add a reader"
    )


def _may_commit(spec: ClusterSpec) -> bool:
    """Whether the entry is a cluster that runs, or that a connection would resume."""
    return not (spec.snapshot or spec.deleting or spec.power == ClusterSpec.STOPPED)


def _restore(entry: Entry) -> RestoreState | None:
    replica = entry.service.state.current.replica
    if replica is None or replica.stage is ReplicaStage.PROMOTED:
        return None
    if replica.stage is ReplicaStage.FAILED:
        return RestoreState(error=replica.error, failed=True)
    return entry.restore or RestoreState()


def _membership(entry: Entry) -> Membership | None:
    membership = entry.service.state.current.membership
    if not membership.is_member:
        return None
    record = membership.record
    return Membership(
        global_cluster=record.name,
        global_uid=record.uid,
        primary=membership.is_primary,
        primary_region=record.primary,
        primary_cluster=next(m.cluster for m in record.members if m.region == record.primary),
        read_replicas=record.read_replicas,
        foreign_password=bool(membership.master_password),
        replicator=entry.replicator if membership.is_secondary else "",
    )


def _phase(entry: Entry, seen: Observed) -> ClusterState.Phase.ValueType:
    spec = entry.spec
    if spec.deleting:
        return ClusterState.DELETING
    without_data = seen.replica in _WITHOUT_DATA and not seen.secondary
    if spec.pending or not is_created(entry) or without_data:
        return ClusterState.CREATING
    if spec.power == ClusterSpec.RUNNING:
        serves = bool(seen.serving) if seen.secondary else seen.writer in seen.serving
        available = serves or not spec.instances
        available &= seen.replica is not ReplicaStage.FOLLOWING
        return ClusterState.AVAILABLE if available else ClusterState.STARTING
    external = {each.name for each in spec.instances if each.external}
    if seen.started or external.intersection(entry.service.instances.maybe_alive()):
        return ClusterState.STOPPING
    return ClusterState.PAUSED if spec.power == ClusterSpec.PAUSED else ClusterState.STOPPED
