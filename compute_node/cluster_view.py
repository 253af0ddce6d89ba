"""The storage nodes and instances of a cluster, as the control plane last reported them."""

from __future__ import annotations

import time
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from boreal.model.capacity import DEFAULT_SCALE_DOWN_S, CapacityRange
from boreal.rpc.generated import compute_pb2, control_pb2
from boreal.types import InstanceName, Lsn, VolumeId

_WRITING = {compute_pb2.PROMOTING, compute_pb2.WRITER}


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterView:
    """The cluster's storage nodes, instances and settings, from one heartbeat response."""

    members: Sequence[control_pb2.StorageNode] = ()
    instances: Sequence[control_pb2.InstanceStatus] = ()
    global_view: control_pb2.GlobalView | None = None
    """The state of the global cluster that this cluster belongs to, if any."""
    rpo_s: int | None = None
    """The recovery point objective in seconds (`rds.global_db_rpo`), if it is set."""
    capacity: CapacityRange | None = None
    """The instance's capacity range if it is serverless, and otherwise None."""
    scale_down_delay_s: int = DEFAULT_SCALE_DOWN_S
    locale: str = ""
    """The locale of a new volume's databases; empty for the engine's default."""
    host_names: Sequence[str] = ()
    """The cluster's AWS-style names and endpoint addresses, which IAM tokens may be signed for."""
    iam_authentication: bool = False
    """Whether the cluster has IAM database authentication enabled."""
    like_aurora: bool = True
    """The setting boreal.like_aurora: whether Aurora's refusals are errors, or only logged."""
    eviction_limit_mib: int = 0
    """The limit on the WAL that is kept for a lagging storage node, in MiB; 0 for the default."""
    received_at: float = field(default_factory=time.monotonic)

    @property
    def age_s(self) -> float:
        """The seconds since this view was received from the control plane."""
        return time.monotonic() - self.received_at

    @property
    def writer(self) -> control_pb2.InstanceStatus | None:
        """The writer's last reported status. If there are two, the one with the newer epoch
        counts.
        """
        writers = [each for each in self.instances if each.alive and each.status.state in _WRITING]
        return max(writers, key=lambda each: each.status.volume.epoch, default=None)

    @property
    def is_settled(self) -> bool:
        """Whether a writer serves, or the cluster is a secondary that has a source of WAL."""
        if self.is_secondary:
            return self.wal_source is not None and self.switchover is None
        writer = self.writer
        return writer is not None and writer.status.state == compute_pb2.WRITER

    def shows_reader(self, status: compute_pb2.ComputeStatus) -> bool:
        """Whether `status` describes a serving reader, and the control plane already has this
        status.
        """
        serves = status.state == compute_pb2.READER and status.takes_clients
        return serves and any(each.status == status for each in self.instances)

    def shows_only_writer(self, status: compute_pb2.ComputeStatus) -> bool:
        """Whether `status` is that of a serving writer without readers or other regions, and the
        control plane has its VDL already.
        """
        serves = status.state == compute_pb2.WRITER and status.takes_clients
        is_alone = len(self.instances) == 1 and self.global_view is None
        return serves and is_alone and self.instances[0].status.vdl == status.vdl

    @property
    def writer_address(self) -> str | None:
        """The address of the writer's agent."""
        writer = self.writer
        return writer.address if writer else None

    @property
    def is_secondary(self) -> bool:
        """Whether the cluster is a secondary of a global cluster, which has no writer."""
        view = self.global_view
        return view is not None and view.state.record.primary not in {"", view.region}

    @property
    def secondaries(self) -> Sequence[str]:
        """The other regions of the global cluster that this cluster belongs to."""
        if (view := self.global_view) is None:
            return ()
        return [each.region for each in view.state.record.members if each.region != view.region]

    @property
    def switchover(self) -> tuple[str, str] | None:
        """The former and the next primary region during a global cluster's switchover, or None."""
        state = self.global_view.state if self.global_view else None
        if state is None or state.change != state.SWITCHOVER:
            return None
        return state.from_region, state.to_region

    @property
    def wal_source(self) -> str | None:
        """Where a reader calls Compute.Follow: the writer's agent, or a secondary's replicator."""
        if self.global_view is not None and self.global_view.wal_source:
            return self.global_view.wal_source
        return None if self.is_secondary else self.writer_address

    @property
    def roles(self) -> set[tuple[str, int, bool]]:
        """Name, state and liveness of every instance, for detecting changes."""
        return {(each.status.instance, each.status.state, each.alive) for each in self.instances}

    @property
    def secondaries_with_readers(self) -> frozenset[str]:
        """The global cluster's other regions that are reachable and have a serving reader."""
        members = self.global_view.state.members if self.global_view else ()
        return frozenset(
            member.region
            for member in members
            if member.region in self.secondaries
            and member.reachable
            and any(each.serving and not each.writer for each in member.instances)
        )

    def replayable_lsn(self, volume: VolumeId) -> Lsn:
        """Return the LSN that a fully caught-up reader of `volume` has replayed, as writers report
        it.
        """
        own = (each.status for each in self.instances if each.status.volume.volume_id == volume)
        return Lsn(max((status.replayable_lsn for status in own), default=0))

    def reader_lags_s(self, followers: Iterable[compute_pb2.FollowerStatus]) -> dict[str, float]:
        """Return each reader's lag in seconds, by name, given the writer's `followers`.

        A follower's report to the writer is preferred to its heartbeat, unless that reader is not
        alive.
        """
        lags_us = {each.instance: each.lag_us for each in followers}
        for instance in self.instances:
            status = instance.status
            is_known = instance.alive and status.instance in lags_us
            if status.state == compute_pb2.READER and status.takes_clients and not is_known:
                lags_us[status.instance] = status.replay_lag_us
        return {name: lag_us / 1e6 for name, lag_us in sorted(lags_us.items())}

    def instance(self, name: str) -> control_pb2.InstanceStatus | None:
        """Return the instance that has `name` as its name, or failing that as its identifier."""
        named = [each for each in self.instances if each.status.instance == name]
        return next(iter(named or (x for x in self.instances if x.identifier == name != "")), None)

    def readers_other_than(self, name: InstanceName) -> frozenset[InstanceName]:
        """Return the names of all readers except `name`.

        Unresponsive readers are included: their queries keep running while their agent cannot
        report.
        """
        return frozenset(
            InstanceName(each.status.instance)
            for each in self.instances
            if each.status.state == compute_pb2.READER and each.status.instance != name
        )
