"""The values that failover works with: the cluster view, decisions, and orders."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum

from boreal.quorum import SIX_WAY, Lineage, QuorumRule
from boreal.quorum.terms import Term, term_of
from boreal.types import Epoch, InstanceName, Lsn, NodeName, VolumeId
from control_plane.cluster.membership import WRITING, Membership, Stage
from control_plane.fleet.model import Copy

CREATION_EPOCH = Epoch(1)
"""The epoch that creates a volume with initdb; the first writer's is the next."""

MAX_TIER = 15
"""The last promotion tier. Tiers are failover priorities from 0 (first) to 15, as on Aurora."""


# --- the view ------------------------------------------------------------------------------------


class InstanceState(Enum):
    """An instance's reported state: ComputeState of compute.proto."""

    WAITING = "waiting"
    CREATING = "creating"
    RESTORING = "restoring"
    READER = "reader"
    PROMOTING = "promoting"
    WRITER = "writer"
    YIELDING = "yielding"
    STOPPING = "stopping"


@dataclass(frozen=True, slots=True, kw_only=True)
class StorageView:
    """The present state of a storage node, as failover decisions see it."""

    name: NodeName
    alive: bool
    promised: tuple[tuple[VolumeId, Epoch], ...]
    """The node's volumes that matter to the cluster, each with the highest epoch it has
    promised.
    """
    lost: bool = False
    """Whether the node has lost its copy of the volume, and refuses calls until that is rebuilt."""
    keeps_pages: bool = True
    copies: Mapping[VolumeId, Copy] = field(default_factory=dict, compare=False)
    """All the node's copies, as it last reported them."""


@dataclass(frozen=True, slots=True, kw_only=True)
class InstanceView:
    """The present state of an instance, as failover decisions see it."""

    name: InstanceName
    incarnation: str | None
    """The id of the server's present run; None if the instance has not reported since the control
    plane started.
    """
    state: InstanceState
    lost: bool
    """Whether the instance's heartbeats have timed out. It may still run."""
    assigned: Epoch | None
    """The epoch that this incarnation was assigned, if any."""
    tier: int
    replay: Lsn
    takes_clients: bool
    """Whether the instance accepts clients. A reader does so once it has caught up."""
    pausing: bool = False
    """Whether the instance is about to be stopped for a pause. It is not promoted then."""
    cut_off: bool = False
    """Whether the instance reports that fewer than a write quorum of storage nodes answer it."""
    slowdown: float = 1.0
    """The factor by which the instance's timeouts are extended (liveness.py)."""
    elsewhere: bool = False
    """Whether the instance still serves a volume that the cluster has left, or its agent is about
    to be restarted.
    """
    expected: bool = False
    """Whether the instance's first heartbeat is still awaited, because the control plane began to
    receive heartbeats only a moment ago.
    """

    @property
    def available(self) -> bool:
        """Whether the instance can be assigned to create or write a volume."""
        return (
            self.incarnation is not None
            and not self.lost
            and not self.elsewhere
            and not self.pausing
            and self.state not in {InstanceState.CREATING, InstanceState.STOPPING}
        )


@dataclass(frozen=True, slots=True, kw_only=True)
class Creation:
    """A volume, and the run of an instance that creates or created it, which exits afterwards."""

    volume: VolumeId
    instance: InstanceName
    incarnation: str


class ReplicaKind(Enum):
    """The purposes for which a replica volume is filled. The values are stored."""

    RESTORE = "restore"
    IMPORT = "import"
    SECONDARY = "secondary"
    COPY = "copy"
    """A copy of a snapshot in another region."""

    @property
    def participle(self) -> str:
        """The word for this kind in messages, such as "restored" in "it is being restored"."""
        words = {"restore": "restored", "import": "imported", "secondary": "seeded"}
        return words.get(self.value, "copied")


class ReplicaStage(Enum):
    """The stages of a replica volume (replica.py). The values are stored."""

    SEEDING = "seeding"
    """The cluster has no volume yet."""
    FOLLOWING = "following"
    """The volume is consistent and receives the source's WAL. All instances are readers."""
    PROMOTED = "promoted"
    FAILED = "failed"


@dataclass(frozen=True, slots=True, kw_only=True)
class Replica:
    """The state of a replica volume, which the replicator fills.

    That is the cluster's first volume, or the next one of a secondary.
    """

    kind: ReplicaKind
    started_ms: int
    """The Unix time at which filling the volume began; only for display."""
    stage: ReplicaStage = ReplicaStage.SEEDING
    volume: VolumeId | None = None
    incarnation: str = ""
    """The incarnation of the replicator that seeds `volume`."""
    source_epoch: Epoch = CREATION_EPOCH
    """The last epoch of the source's lineage."""
    term: Term = Term(0)  # noqa: RUF009 - an int
    """The term (the high part of an epoch) that began when the volume was promoted."""
    end_lsn: Lsn = Lsn(0)  # noqa: RUF009 - an int
    """The LSN up to which the volume is known to have the source's WAL."""
    error: str = ""

    @property
    def active(self) -> bool:
        """Whether the replicator is still to fill the volume."""
        return self.stage in {ReplicaStage.SEEDING, ReplicaStage.FOLLOWING}


class Cause(Enum):
    """Why a writer was assigned."""

    FIRST = "first"
    """The volume had no writer before."""
    RESTART = "restart"
    """The writer ended, and its own next incarnation took over."""
    FAILOVER = "failover"
    """The role moved to another instance, or the previous failover did not complete."""


class Outcome(Enum):
    """The outcome of a writer assignment."""

    PENDING = "pending"
    SERVED = "served"
    """The assigned instance has reported that it is the writer and accepts clients."""
    FAILED = "failed"
    """Another writer was assigned before this one served."""


@dataclass(frozen=True, slots=True, kw_only=True)
class WriterAssignment:
    """The assignment of an epoch to one run of an instance's server, which may have ended since."""

    epoch: Epoch
    instance: InstanceName
    incarnation: str
    cause: Cause = Cause.FIRST
    outcome: Outcome = Outcome.PENDING
    started_ms: int = 0
    """Unix time at which this change of writers began; only for display."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Switchover:
    """A planned failover whose writer has not stepped down yet."""

    epoch: Epoch
    """The epoch of the writer that must step down."""
    target: InstanceName
    started_ms: int = 0
    """The Unix time at which the switchover began; only for display."""


@dataclass(frozen=True, slots=True, kw_only=True)
class RecoveryTarget:
    """A point-in-time target: an LSN or a time (Unix µs). If both are 0, the present state."""

    lsn: Lsn
    unix_us: int


@dataclass(frozen=True, slots=True, kw_only=True)
class Point:
    """Where a volume branches off its parent (Point of control.proto)."""

    lsn: Lsn
    bundle_end: Lsn
    lineage: Lineage
    system_identifier: int
    other_parent: VolumeId | None = None
    """The volume to branch from instead, if a wrong clock made the control plane choose the volume
    from before a backtrack rather than after it, or the reverse.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class PointAnswer:
    """A storage node's resolution of a recovery target."""

    point: Point | None
    """The branch point, with the parent's lineage; None if this node cannot resolve the target."""
    log_goes_on: bool = False
    """Whether the storage node has WAL beyond the recovery target."""
    why: str = ""
    """Why the storage node cannot resolve the recovery target; empty if it can."""


class SwitchStage(Enum):
    """The stages of a volume switch. The values are stored."""

    FINDING = "finding"
    """The storage nodes resolve the recovery target to an LSN. The cluster keeps serving."""
    MAKING = "making"
    """The storage nodes create the branch. The cluster keeps serving."""
    LEAVING = "leaving"
    """The branch is complete, and the old volume's writer must step down."""
    ARRIVING = "arriving"
    """The cluster uses the new volume, and no writer has served there yet."""


@dataclass(frozen=True, slots=True, kw_only=True)
class VolumeSwitch:
    """A switch to a new branch: a backtrack, a clone's start, or a blue/green switchover."""

    volume: VolumeId
    parent: VolumeId
    wanted: RecoveryTarget
    started_ms: int
    """The Unix time at which the volume switch began; only for display."""
    stage: SwitchStage = SwitchStage.FINDING
    point: Point | None = None
    """The branch point; None until the target is resolved."""
    adopts: bool = False
    """Whether the cluster replaces its volume by a branch of another cluster's, as in a blue/green
    switchover.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class SwitchView:
    """A volume switch in progress, with the storage nodes' answers and the time in its stage."""

    switch: VolumeSwitch
    answers: Mapping[NodeName, PointAnswer]
    """Each live storage node's resolution of the recovery target."""
    stage_s: float
    """How long the volume switch has been in its stage, as far as this process knows."""
    parent_idle: bool
    """Whether the parent volume is no longer used by any cluster, and so has no writer."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ClusterView:
    """A cluster's durable state and latest heartbeats: all inputs of a failover decision."""

    storage: tuple[StorageView, ...]
    """The members of the cluster's protection group; all nodes until it has a volume of its own."""
    instances: tuple[InstanceView, ...]
    known_volumes: frozenset[VolumeId]
    """The ids of all volumes that this control plane has allocated, including abandoned ones."""
    creation: Creation | None
    """The volume creation in progress. If there is a `volume` too, the writer is making the new one
    for a major upgrade.
    """
    volume: VolumeId | None
    """The cluster's volume, once it is ready."""
    writer: WriterAssignment | None
    """The latest writer assignment; None if there is none or `membership.floor` has deposed it."""
    maker: Creation | None = None
    """The record of which instance created the present volume, if one did."""
    former_writers: tuple[WriterAssignment, ...] = ()
    """Earlier writers, back to the last one that served: their leases may not have expired."""
    switchover: Switchover | None = None
    switchover_overdue: bool = False
    """Whether the writer has failed to step down in time."""
    drained: bool = False
    """Whether the writer must accept no clients, while its server keeps running."""
    starts_as_branch: bool = False
    """Whether the cluster's first volume must be a branch, never an empty one."""
    creation_epoch: Epoch = CREATION_EPOCH
    """The epoch that created the volume."""
    switch: SwitchView | None = None
    replica: Replica | None = None
    membership: Membership = field(default_factory=Membership)
    unconfirmed: bool = False
    """Whether the cluster was a primary when the control plane started, and the other members of
    its global cluster have yet to be asked if it still is.
    """
    stuck: str = ""
    """Why the live writer should be replaced; empty if it is healthy."""
    restart_announced: bool = False
    """Whether the writer is restarting on request, and its instance still has time to come back."""
    unplaceable: str = ""
    """Why no six nodes can be chosen for the cluster's first volume; empty if they can."""
    rule: QuorumRule = SIX_WAY

    @property
    def yielding(self) -> bool:
        """Whether the writer must step down."""
        leaving = self.switch is not None and self.switch.switch.stage is SwitchStage.LEAVING
        served = self.writer is not None and self.writer.outcome is Outcome.SERVED
        handing_over = self.membership.stage is Stage.YIELDING
        return self.switchover is not None or (leaving and served) or handing_over

    @property
    def closed_for(self) -> str:
        """The operation for which the writer has been closed to clients; empty if there is none."""
        if self.drained:
            return "a blue/green switchover"
        return "a major version upgrade" if self.volume and self.creation else ""

    @property
    def awaits_promotion(self) -> bool:
        """Whether only the replicator may write the cluster's volume."""
        return self.replica is not None and self.replica.stage is not ReplicaStage.PROMOTED

    @property
    def promised(self) -> Epoch:
        """The highest epoch of the volume that a storage node has reported; 0 if none has."""
        held = (epoch for node in self.storage for of, epoch in node.promised if of == self.volume)
        return max(held, default=Epoch(0))

    @property
    def outranked(self) -> bool:
        """Whether a primary's volume is fenced by a later term, as after restoring an old store."""
        return self.membership.is_primary and term_of(self.promised) > self.membership.term

    @property
    def writable(self) -> bool:
        """Whether the cluster may have a writer."""
        stage = self.membership.stage
        may_write = stage is Stage.ALONE or (stage in WRITING and not self.outranked)
        return may_write and not self.awaits_promotion

    def instance(self, name: InstanceName) -> InstanceView | None:
        """Look up an instance."""
        return next((each for each in self.instances if each.name == name), None)


# --- decisions: what must change durably ---------------------------------------------------------


@dataclass(frozen=True, slots=True, kw_only=True)
class BeginCreation:
    """Have this incarnation create a new volume, and abandon any unfinished one."""

    instance: InstanceName
    incarnation: str


@dataclass(frozen=True, slots=True, kw_only=True)
class AbortCreation:
    """Abandon the volume that the writer was making for a major upgrade."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AssignWriter:
    """Make this incarnation of an instance the writer, under `epoch`.

    The same step marks a pending assignment as failed, and ends a switchover's step-down stage.
    """

    volume: VolumeId
    epoch: Epoch
    instance: InstanceName
    incarnation: str
    cause: Cause
    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class WriterServes:
    """Record that the assigned writer serves."""

    epoch: Epoch


@dataclass(frozen=True, slots=True, kw_only=True)
class AbortSwitchover:
    """The decision to abort the planned failover in progress."""

    why: str


@dataclass(frozen=True, slots=True, kw_only=True)
class FixTarget:
    """Resolve a recovery target that means "the present state" to this LSN."""

    lsn: Lsn


@dataclass(frozen=True, slots=True, kw_only=True)
class SetBranchPoint:
    """Record the branch point of the new volume."""

    point: Point


@dataclass(frozen=True, slots=True, kw_only=True)
class LeaveVolume:
    """The decision that a volume switch's new volume is complete, so that the old volume's writer
    steps down.
    """


@dataclass(frozen=True, slots=True, kw_only=True)
class EnterVolume:
    """The decision that a cluster begins to use a volume switch's new volume."""


@dataclass(frozen=True, slots=True, kw_only=True)
class AbortVolumeSwitch:
    """Abort the volume switch; the cluster keeps its volume."""

    why: str


SwitchStep = FixTarget | SetBranchPoint | LeaveVolume | EnterVolume | AbortVolumeSwitch
Decision = (
    BeginCreation | AbortCreation | AssignWriter | WriterServes | AbortSwitchover | SwitchStep
)


# --- orders --------------------------------------------------------------------------------------


class OrderKind(Enum):
    """The things that an instance can be ordered to do. They match Order.Kind of control.proto."""

    WAIT = "wait"
    CREATE_VOLUME = "create volume"
    READ = "read"
    WRITE = "write"
    YIELD = "yield"
    UPGRADE = "upgrade"
    DRAIN = "drain"


@dataclass(frozen=True, slots=True, kw_only=True)
class Order:
    """What an instance should be doing, as sent in answer to each of its heartbeats.

    WAIT has a reason and no volume; the other kinds have a volume and no reason.
    """

    kind: OrderKind
    volume: VolumeId | None = None
    epoch: Epoch | None = None
    reason: str = ""
    former_gone: bool = False
    """Whether all former writers have ended, so that a WRITE order has no lease to wait for."""
    start_over: bool = False
    """Whether a READ order needs a restart, because this incarnation was a superseded writer."""
    new_volume: VolumeId | None = None
    """The volume that an UPGRADE order is to create."""
