"""The resources of RDS: DB clusters, instances, snapshots and custom endpoints. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any, Final

from aws_api import engines, names
from aws_api.engines.interface import Engine, Family
from aws_api.rds.attributes import Transition, fields_of, options_of
from aws_api.rds.monitoring import Monitoring, effective
from aws_api.rds.options import SCALING
from aws_api.rds.validation import MAXIMUM, MINIMUM, PAUSE
from boreal.client.capacity import PAUSE_AFTER_S
from boreal.model.capacity import COMMON_MAX_ACU
from boreal.model.instance_class import covering_class, size_of_rds_class
from boreal.model.instance_size import Size
from boreal.names import FIRST
from boreal.rpc.generated.catalog_pb2 import (
    ClusterSpec,
    ClusterState,
    CustomEndpoint,
    InstanceSpec,
    IntegrationSpec,
)

AVAILABLE: Final = "available"
DELETING: Final = "deleting"
STOPPED: Final = "stopped"
UPGRADING: Final = "upgrading"
FAILED: Final = "failed"
RESTORE_FAILED: Final = "incompatible-restore"
"""The status of a cluster or an instance whose restore failed. AWS's waiters give up at it."""
SERVERLESS: Final = "db.serverless"


def class_of(spec: InstanceSpec) -> str:
    """An instance's DBInstanceClass. An instance without a size is described as db.serverless."""
    if spec.serverless:
        return SERVERLESS
    stored = str(options_of(spec).get("DBInstanceClass", SERVERLESS))
    size = Size(cpus=spec.size.cpus, memory_mib=spec.size.memory_mib)
    resized_elsewhere = spec.HasField("size") and size != size_of_rds_class(stored)
    return covering_class(size) if resized_elsewhere else stored


def scaling_of(spec: ClusterSpec) -> dict[str, Any]:
    """A cluster's ServerlessV2ScalingConfiguration; empty without a range and auto-pause."""
    scaling = dict(options_of(spec).get(SCALING, {}))
    if spec.HasField("capacity"):
        scaling |= {MINIMUM: spec.capacity.min_acu, MAXIMUM: spec.capacity.max_acu}
    elif spec.pause_after_s:
        scaling = {MAXIMUM: COMMON_MAX_ACU, **scaling, MINIMUM: 0}
    # Another front end can pause a cluster whose minimum is above 0.
    if spec.pause_after_s and (scaling[MINIMUM] == 0 or spec.pause_after_s != PAUSE_AFTER_S):
        scaling[PAUSE] = spec.pause_after_s
    return scaling


def key_of(spec: ClusterSpec) -> str:
    """The key of a cluster's or snapshot's records in the AWS API's store: its resource id.

    The fleet's first cluster has a fixed key: it is never deleted, and has its records before the
    catalog answers.
    """
    return FIRST if spec.name == FIRST else resource_id_of(spec)


def resource_id_of(spec: ClusterSpec) -> str:
    """The entry's DbClusterResourceId."""
    return fields_of(spec).resource_id or names.resource_id("cluster", spec.uid)


@dataclass(slots=True, kw_only=True)
class Resource:
    """The fields that all kinds of RDS resources have."""

    name: str
    """The resource's identifier, such as its DBClusterIdentifier."""
    resource_id: str
    created_at: float
    options: Mapping[str, Any]
    """The resource's options, by their names in responses."""

    @property
    def is_internal(self) -> bool:
        """Whether the resource is an internal stand-in, as a DB cluster is for an RDS instance or a
        branch, and so is left out of listings.
        """
        return names.is_internal(self.name)


@dataclass(slots=True, kw_only=True)
class Database(Resource):
    """A DB cluster or a snapshot: a catalog entry, or the backup of one."""

    spec: ClusterSpec
    state: ClusterState
    master_username: str
    database: str
    """The `DatabaseName`, if one was given."""
    set_up_at: float = 0.0
    """When the service created the master user and the database. Earlier states lack them, so they
    are not offered for restores."""
    archived: bool = False
    """Whether the database is only in the archive: it was deleted, or its fleet is gone."""

    @property
    def key(self) -> str:
        """The key of the database's records in the service's store, as from `key_of`.

        An archived one uses its resource id: another fleet's first cluster must not get the records
        of this fleet's.
        """
        return self.resource_id if self.archived else key_of(self.spec)

    @property
    def engine(self) -> Engine:
        """The database's Aurora engine, which never changes."""
        return engines.in_catalog(self.spec.engine)

    @property
    def family(self) -> Family:
        """The parameter group family of the database's engine version."""
        return self.engine.family_of(self.options["EngineVersion"])

    @property
    def is_empty(self) -> bool:
        """Whether the database has no volume because no instance has made one yet. A snapshot that
        was taken then stays so.
        """
        return not (self.archived or self.state.volume_id or self.spec.HasField("origin"))

    @property
    def is_standalone(self) -> bool:
        """Whether the database stands for an RDS instance, or for a DB snapshot of one."""
        return self.name.startswith(names.STANDALONE)

    @property
    def instance_engine(self) -> Engine:
        """The engine that the database's instances report: RDS's for an RDS instance, else
        Aurora's.
        """
        return engines.rds_of(self.engine) if self.is_standalone else self.engine

    @property
    def instance_family(self) -> Family:
        """The parameter group family of the database's instances."""
        return self.instance_engine.family_like(self.family)


@dataclass(slots=True, kw_only=True)
class Cluster(Database):
    """A DB cluster, with its instances and custom endpoints."""

    instances: list[Instance]
    endpoints: list[Endpoint]

    @property
    def status(self) -> str:
        """The cluster's RDS status according to the catalog, such as "available". It does not show
        that a failover or a backtrack is in progress.
        """
        phase = self.state.phase
        if phase in {ClusterState.DELETING, ClusterState.CREATING}:
            unfinished = RESTORE_FAILED if self.state.restore.failed else "creating"
            return DELETING if self.spec.deleting else unfinished
        if self.spec.power == ClusterSpec.STOPPED:
            return STOPPED if phase == ClusterState.STOPPED else "stopping"
        if any(each.status == UPGRADING and each.transition for each in self.instances):
            return UPGRADING
        starting = any(each.status == "starting" and each.transition for each in self.instances)
        return "starting" if starting and phase == ClusterState.STARTING else AVAILABLE

    @property
    def is_restoring(self) -> bool:
        """Whether the cluster's volume is still being filled from the archive, another region or
        an unencrypted snapshot.
        """
        origin = self.spec.origin
        is_filled = origin.HasField("archive") or origin.global_cluster or origin.source_region
        return bool(is_filled) and not self.state.volume_id

    @property
    def is_secondary(self) -> bool:
        """Whether the cluster replicates a primary cluster, and so has no writer."""
        membership = self.state.membership
        if membership.global_cluster:
            return not membership.primary
        return bool(self.spec.origin.global_cluster) and not self.state.volume_id

    @property
    def writer(self) -> str:
        """The catalog's name of the instance that takes writes, or will after a pause."""
        serves = self.state.phase in {ClusterState.AVAILABLE, ClusterState.PAUSED}
        return self.state.writer if serves and not self.is_secondary else ""

    @property
    def writer_member(self) -> str:
        """The catalog's name of the member that is described as the writer, serving or not.

        Clients look it up in every answer, so only a secondary or an empty cluster has none. It
        changes once the next writer serves. Until one has, it is the instance that starts first.
        """
        members = sorted((each.spec for each in self.instances), key=lambda i: (i.deleting, i.tier))
        present = [] if self.is_secondary else [each.name for each in members]
        preferred = (self.writer, self.state.last_served_writer, self.state.writer, *present)
        return next((name for name in preferred if name in present), "")

    @property
    def takes_clients(self) -> bool:
        """Whether a connection to the cluster would reach an instance, or resume a paused one."""
        running = self.spec.power != ClusterSpec.STOPPED and bool(self.state.volume_id)
        return running and any(each.status != DELETING for each in self.instances)


@dataclass(slots=True, kw_only=True)
class Snapshot(Database):
    """A DB cluster snapshot."""

    cluster: str
    cluster_resource_id: str
    cluster_created_at: float
    automated: bool
    copied_from: str = ""
    """The ARN of the snapshot in another region that this one is a copy of; else empty."""
    awaits_archive: bool = False
    """Whether the snapshot is not in the archive yet, but is expected there soon."""

    @property
    def is_usable(self) -> bool:
        """Whether the snapshot can be restored or deleted, which need not wait for the archive."""
        is_complete = self.archived or self.state.volume_id or self.is_empty
        return not self.spec.deleting and bool(is_complete)

    @property
    def status(self) -> str:
        """The snapshot's status in responses."""
        if self.spec.deleting:
            return DELETING
        if self.spec.origin.source_region and not self.is_usable:
            return "failed" if self.state.restore.failed else "copying"
        return AVAILABLE if self.is_usable and not self.awaits_archive else "creating"


@dataclass(slots=True, kw_only=True)
class Instance(Resource):
    """A DB instance."""

    cluster: Cluster
    spec: InstanceSpec
    status: str
    transition: Transition | None

    @property
    def start_error(self) -> str:
        """Why the instance's last start failed; empty if it has taken clients since."""
        state = self.cluster.state
        if failure := state.start_failures.get(self.spec.name):
            return failure.error
        name, _, error = state.placement.error.partition(": ")
        return error if name == self.spec.name else ""

    @property
    def is_auto_scaled(self) -> bool:
        """Whether auto scaling added the instance. Unlike its tag, users cannot change this."""
        return fields_of(self.spec).auto_scaled

    @property
    def monitoring(self) -> Monitoring:
        """The instance's monitoring settings, from its own options and its cluster's."""
        return effective(self.cluster.options, self.options)


@dataclass(slots=True, kw_only=True)
class Endpoint(Resource):
    """A custom endpoint."""

    cluster: Cluster
    spec: CustomEndpoint
    key: str
    """The endpoint's key in the `endpoints` of its cluster's spec."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Integration:
    """A zero-ETL integration."""

    id: str
    cluster: Cluster
    """The integration's source cluster."""
    spec: IntegrationSpec
