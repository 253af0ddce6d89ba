"""Catalog entries as RDS resources: DB clusters, instances, snapshots and custom endpoints. Pure.

Resources that another front end created have no `attributes`, and get defaults. A backup in the
archive has the spec of its entry, so it converts in the same way.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping
from copy import deepcopy
from dataclasses import dataclass
from typing import Any, Final, TypeVar

from aws_api import engines, names
from aws_api.engines.interface import Engine, Family
from aws_api.rds.attributes import SnapshotFields, Transition, fields_of, options_of
from aws_api.rds.monitoring import Monitoring, effective
from aws_api.rds.options import CLUSTER_GROUP, DEFAULTS, INSTANCE_GROUP, RETENTION, SCALING, WINDOW
from aws_api.rds.validation import MAXIMUM, MINIMUM, PAUSE
from aws_api.wire.errors import AwsError
from boreal.capacity import MAX_ACU
from boreal.client.capacity import PAUSE_AFTER_S
from boreal.client.catalog import is_serving
from boreal.client.upgrades import BUSY
from boreal.instance_class import covering_class, size_of_rds_class
from boreal.instance_size import Size
from boreal.names import FIRST, MASTER_USER
from boreal.rpc.generated.catalog_pb2 import (
    BackupState,
    CatalogEntry,
    CatalogListing,
    ClusterSpec,
    ClusterState,
    CustomEndpoint,
    InstanceSpec,
    IntegrationSpec,
)
from boreal.rpc.generated.replicator_pb2 import Backup, BackupListing

AVAILABLE: Final = "available"
DELETING: Final = "deleting"
STOPPED: Final = "stopped"
UPGRADING: Final = "upgrading"
RESTORE_FAILED: Final = "incompatible-restore"
"""AWS's waiters give up at this status, for a cluster and for an instance."""
SERVERLESS: Final = "db.serverless"
_FAILED_AFTER_S: Final = 600.0
_ARCHIVING_S: Final = 600.0
"""How long a new snapshot waits for the archive at the most. Terraform waits twice as long."""


def class_of(spec: InstanceSpec) -> str:
    """Its DBInstanceClass. One without a size is described as db.serverless, too."""
    if spec.serverless:
        return SERVERLESS
    stored = str(options_of(spec).get("DBInstanceClass", SERVERLESS))
    size = Size(cpus=spec.size.cpus, memory_mib=spec.size.memory_mib)
    resized_elsewhere = spec.HasField("size") and size != size_of_rds_class(stored)
    return covering_class(size) if resized_elsewhere else stored


def scaling_of(spec: ClusterSpec) -> dict[str, Any]:
    """Its ServerlessV2ScalingConfiguration; empty if it has neither a range nor auto-pause."""
    scaling = dict(options_of(spec).get(SCALING, {}))
    if spec.HasField("capacity"):
        scaling |= {MINIMUM: spec.capacity.min_acu, MAXIMUM: spec.capacity.max_acu}
    elif spec.pause_after_s:
        scaling = {MAXIMUM: MAX_ACU, **scaling, MINIMUM: 0}
    if spec.pause_after_s not in {0, scaling.get(PAUSE, PAUSE_AFTER_S)}:
        scaling[PAUSE] = spec.pause_after_s
    return scaling


def key_of(spec: ClusterSpec) -> str:
    """The key of an entry's records in the service's store: one for each uid.

    The first cluster is never deleted, and has its records before the catalog answers.
    """
    return FIRST if spec.name == FIRST else _resource_id(spec)


def _resource_id(spec: ClusterSpec) -> str:
    return fields_of(spec).resource_id or names.resource_id("cluster", spec.uid)


@dataclass(slots=True, kw_only=True)
class Resource:
    """What all kinds have in common."""

    name: str
    """Its identifier."""
    resource_id: str
    created_at: float
    options: Mapping[str, Any]
    """By their names in responses."""

    @property
    def is_internal(self) -> bool:
        """Whether it stands for a resource of another kind, and so is not listed with its own."""
        return names.is_internal(self.name)


@dataclass(slots=True, kw_only=True)
class Database(Resource):
    """A DB cluster or a snapshot: a catalog entry, or the backup of one."""

    spec: ClusterSpec
    state: ClusterState
    master_username: str
    database: str
    """`DatabaseName`, if one was given."""
    set_up_at: float = 0.0
    """When the service created the master user and the database. Earlier states lack them, so they
    are not offered for restores."""
    archived: bool = False
    """Whether it is only in the archive: the cluster was deleted, or its fleet is gone."""

    @property
    def key(self) -> str:
        """See `key_of`. Another fleet's first cluster must not get the records of this one's."""
        return self.resource_id if self.archived else key_of(self.spec)

    @property
    def engine(self) -> Engine:
        """Its engine, which never changes."""
        return engines.in_catalog(self.spec.engine)

    @property
    def family(self) -> Family:
        """The family of its version, to which its parameter groups belong."""
        return self.engine.family_of(self.options["EngineVersion"])

    @property
    def is_standalone(self) -> bool:
        """Whether it stands for an RDS instance, or for a DB snapshot of one."""
        return self.name.startswith(names.STANDALONE)

    @property
    def instance_engine(self) -> Engine:
        """The engine that its instances are described with."""
        return engines.rds_of(self.engine) if self.is_standalone else self.engine

    @property
    def instance_family(self) -> Family:
        """The family of its instances' parameter groups."""
        return self.instance_engine.family_like(self.family)


@dataclass(slots=True, kw_only=True)
class Cluster(Database):
    """A DB cluster."""

    instances: list[Instance]
    endpoints: list[Endpoint]

    @property
    def status(self) -> str:
        """Its status according to the catalog, apart from failovers and backtracks."""
        phase = self.state.phase
        if phase in {ClusterState.DELETING, ClusterState.CREATING}:
            unfinished = RESTORE_FAILED if self.state.restore.failed else "creating"
            return DELETING if self.spec.deleting else unfinished
        if self.spec.power == ClusterSpec.STOPPED:
            return STOPPED if phase == ClusterState.STOPPED else "stopping"
        starting = any(each.status == "starting" and each.transition for each in self.instances)
        return "starting" if starting and phase == ClusterState.STARTING else AVAILABLE

    @property
    def is_restoring(self) -> bool:
        """Whether its volume is still being filled from the archive or from another region."""
        origin = self.spec.origin
        return (
            bool(origin.HasField("archive") or origin.global_cluster) and not self.state.volume_id
        )

    @property
    def is_secondary(self) -> bool:
        """Whether it follows another region's cluster, and so has no writer."""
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
    def takes_clients(self) -> bool:
        """Whether a connection would find, or resume, an instance."""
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
    """The ARN of its source in another region."""
    awaits_archive: bool = False
    """Whether it would still be lost with the fleet, and is expected in the archive soon."""

    @property
    def is_usable(self) -> bool:
        """Whether it can be restored or deleted, which need not wait for the archive."""
        return not self.spec.deleting and bool(self.archived or self.state.volume_id)

    @property
    def status(self) -> str:
        """Its status in responses."""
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
    def is_auto_scaled(self) -> bool:
        """Whether auto scaling added it. Unlike its tag, users cannot change this."""
        return fields_of(self.spec).auto_scaled

    @property
    def monitoring(self) -> Monitoring:
        """What is collected from it, by its own options and its cluster's."""
        return effective(self.cluster.options, self.options)


@dataclass(slots=True, kw_only=True)
class Endpoint(Resource):
    """A custom endpoint."""

    cluster: Cluster
    spec: CustomEndpoint
    key: str
    """In the cluster's `endpoints`."""


@dataclass(frozen=True, slots=True, kw_only=True)
class Integration:
    """A zero-ETL integration."""

    id: str
    cluster: Cluster
    """Its source."""
    spec: IntegrationSpec


_R = TypeVar("_R", Cluster, Snapshot, Instance, Endpoint)
_T = TypeVar("_T")


class Inventory:
    """One listing of the catalog and of the archive. Identifiers are unique within each kind."""

    def __init__(
        self,
        listing: CatalogListing,
        now: float,
        archive: BackupListing | None = None,
        deleting: Collection[str] = (),
        retired: Collection[str] = (),
    ) -> None:
        """`deleting` are the uids of the backups that are being deleted.

        `retired` are identifiers of deleted snapshots, which must not become aliases.
        """
        self.listing = listing
        self.has_runtime = bool(listing.runtime)
        self.entries: dict[str, Database] = {}
        """By the catalog's names."""
        self._archive = archive or BackupListing()
        archived = self._convert(now)
        for each in archived:
            each.spec.deleting = each.spec.uid in deleting
        # A deleted snapshot frees its identifier at once, so that nobody waits for a failing store.
        found = [*self.entries.values(), *(each for each in archived if not each.spec.deleting)]
        self.clusters = _by_identifier(x for x in self.entries.values() if isinstance(x, Cluster))
        snapshots = [each for each in found if isinstance(each, Snapshot)]
        self.aliases: dict[str, list[Snapshot]] = {}
        """The snapshots that are only in the archive, by the identifiers that they were given."""
        for each in snapshots:
            if each.archived:
                if each.name not in retired:
                    self.aliases.setdefault(each.name, []).append(each)
                each.name += _suffix(each)  # always, so that it does not depend on other snapshots
        self.snapshots = _by_identifier(snapshots)
        self.retained = {each.resource_id: each for each in archived if isinstance(each, Cluster)}
        """The continuous backups of deleted clusters and of other fleets, by resource id."""
        clusters = self.clusters.values()
        self.instances = _by_identifier(each for owner in clusters for each in owner.instances)
        self.endpoints = _by_identifier(each for owner in clusters for each in owner.endpoints)
        self.integrations = {
            key: Integration(id=key, cluster=owner, spec=spec)
            for owner in clusters
            for key, spec in owner.spec.integrations.items()
        }
        """By id."""

    def _convert(self, now: float) -> list[Database]:
        """Fill `entries`, and return what is only in the archive, the newest first."""
        archive, entries = self._archive, self.listing.entries
        present = {each.spec.uid for each in entries}
        backups = [each for each in archive.backups if each.spec.uid not in present]
        outlives_fleet = bool(archive.url) and not archive.in_data_dir
        by_uid: dict[str, Database] = {}
        both: list[CatalogEntry | Backup] = [*entries, *backups]
        for each in sorted(both, key=lambda each: each.spec.created_unix_ms):
            origin = each.spec.origin
            uid = origin.archive.backup or origin.source_uid
            source = by_uid.get(uid) if uid else self.entries.get(origin.source)
            source = None if origin.source_region else source
            if isinstance(each, Backup):
                found = from_backup(each, now, source)
            else:
                found = self.entries[each.spec.name] = from_entry(each, now, source)
                if isinstance(found, Snapshot) and outlives_fleet:
                    found.awaits_archive = _awaits_archive(found, now)
            by_uid[each.spec.uid] = found
        return [each for each in reversed(by_uid.values()) if each.archived]

    @property
    def listed_clusters(self) -> list[Cluster]:
        """The DB clusters that do not stand for an RDS instance or a branch."""
        return [each for each in self.clusters.values() if not each.is_internal]

    def cluster(self, given: str) -> Cluster:
        """Find by identifier or ARN. Raises AwsError, as do those below."""
        return _find(self.clusters, given, "DBCluster")

    def instance(self, given: str) -> Instance:
        """Find by identifier or ARN."""
        return _find(self.instances, given, "DBInstance")

    def snapshot(self, given: str, *, or_alias: bool = False) -> Snapshot:
        """Find by identifier or ARN; with `or_alias` also by an alias that only one has."""
        name = names.plain(given)
        if name not in self.snapshots and (archived := self.aliases.get(name)):
            if or_alias and len(archived) == 1:
                return archived[0]
            raise AwsError(
                "DBClusterSnapshotNotFoundFault",
                f"DBClusterSnapshot {name} not found. The archive has "
                f"{', '.join(each.name for each in archived[:10])}.",
            )
        return _find(self.snapshots, given, "DBClusterSnapshot")

    def db_snapshot(self, given: str, *, or_alias: bool = False) -> Snapshot:
        """Find the snapshot of an RDS instance, as `snapshot` does."""
        name = names.plain(given)
        try:
            return self.snapshot(names.STANDALONE + name, or_alias=or_alias)
        except AwsError:
            raise AwsError("DBSnapshotNotFoundFault", f"DBSnapshot {name} not found.") from None

    def restorable_snapshot(self, given: str) -> Snapshot:
        """Find the source of a DB cluster. As on AWS, only its ARN names a DB snapshot."""
        find = self.db_snapshot if names.kind_of(given) == "snapshot" else self.snapshot
        return find(given, or_alias=True)

    def branch(self, given: str) -> Cluster:
        """Find a branch by its ARN, or by the end of that."""
        if found := self.clusters.get(names.BRANCH + names.plain(given)):
            return found
        raise AwsError("BranchNotFoundFault", f"Branch {names.plain(given)} not found.")

    def deployment(self, given: str) -> Cluster:
        """Find the blue cluster of a blue/green deployment, by the deployment's id or ARN."""
        wanted = names.plain(given)
        for each in self.clusters.values():
            if wanted and each.spec.blue_green.id == wanted:
                return each
        message = f"BlueGreenDeployment {wanted} not found."
        raise AwsError("BlueGreenDeploymentNotFoundFault", message)

    def endpoint(self, given: str) -> Endpoint:
        """Find by identifier or ARN."""
        return _find(self.endpoints, given, "DBClusterEndpoint")

    def integration(self, given: str) -> Integration:
        """Find by id or ARN."""
        return _find(self.integrations, given, "Integration")

    def restorable(self, resource_id: str) -> Cluster:
        """Find a DB cluster, or else its retained backup, by resource id. Raises AwsError."""
        if not resource_id:
            message = "Name a DB cluster by SourceDBClusterIdentifier or SourceDbClusterResourceId."
            raise AwsError("DBClusterNotFoundFault", message)
        for each in (*self.clusters.values(), *self.retained.values()):
            if each.resource_id == resource_id:
                return each
        raise AwsError(
            "DBClusterAutomatedBackupNotFoundFault",
            f"There is no DB cluster {resource_id}, and no continuous backup of it is retained.",
        )

    def record_keys(self) -> dict[str, bool]:
        """By the key of each entry and planned final snapshot: whether it is being deleted."""
        specs = [each.spec for each in self.entries.values()]
        specs += [each.final_snapshot for each in specs if each.HasField("final_snapshot")]
        return {**{key_of(each): each.deleting for each in specs}, FIRST: False}

    def archived_as(self, source: Database) -> Backup | None:
        """Its backup, if the archive's last listing has one."""
        return next((x for x in self._archive.backups if x.spec.uid == source.spec.uid), None)

    def backups(self, resource_id: str) -> list[Snapshot]:
        """The automated snapshots of a DB cluster, which may have been deleted; oldest first."""
        found = (each for each in self.snapshots.values() if each.automated)
        own = (each for each in found if each.cluster_resource_id == resource_id)
        return sorted(own, key=lambda each: each.created_at)


def _find(resources: Mapping[str, _T], given: str, kind: str) -> _T:
    name = names.plain(given)
    if name not in resources:
        raise AwsError(f"{kind}NotFoundFault", f"{kind} {name} not found.")
    return resources[name]


def _by_identifier(resources: Iterable[_R]) -> dict[str, _R]:
    """Of two with one identifier, the later by `_precedence` gets a suffix."""
    found: dict[str, _R] = {}
    for each in sorted(resources, key=_precedence):
        if each.name in found:
            each.name += _suffix(each)
        found[each.name] = each
    return dict(sorted(found.items()))


def _suffix(resource: Resource) -> str:
    return f"-{resource.resource_id[-8:].lower()}"


def _precedence(resource: Cluster | Snapshot | Instance | Endpoint) -> tuple[bool, bool]:
    """What is in the catalog comes first, and a chosen identifier before a default one."""
    archived = isinstance(resource, Database) and resource.archived
    return archived, not fields_of(resource.spec).name


def _awaits_archive(snapshot: Snapshot, now: float) -> bool:
    backup = snapshot.state.backup
    expected = snapshot.spec.backup_retention_days and not (backup.windows or backup.error)
    return bool(expected) and now - snapshot.spec.created_unix_ms / 1000 < _ARCHIVING_S


def from_backup(backup: Backup, now: float, source: Database | None = None) -> Database:
    """The resource of a backup in the archive."""
    spec = deepcopy(backup.spec)
    del spec.instances[:]
    spec.deleting = False
    state = ClusterState(backup=BackupState(windows=backup.windows, size_bytes=backup.size_bytes))
    found = from_entry(CatalogEntry(spec=spec, state=state), now, source)
    found.archived = True
    if backup.master_key:
        found.options = {**found.options, "StorageEncrypted": True}
    return found


def from_entry(entry: CatalogEntry, now: float, source: Database | None = None) -> Database:
    """The resource of one entry. Without AWS fields it inherits from its `source`."""
    spec, fields = entry.spec, fields_of(entry.spec)
    encrypted = spec.encrypted or bool(source and source.options["StorageEncrypted"])
    version = _unasked_version(entry)
    options = {**DEFAULTS, "EngineVersion": version, "StorageEncrypted": encrypted}
    options |= fields.options
    if spec.former_majors:
        _follow_major(options, fields.upgraded_options, spec, version)
    if not (spec.snapshot and RETENTION in options):
        options[RETENTION] = spec.backup_retention_days
    username, database = (source.master_username, source.database) if source else (MASTER_USER, "")
    common: dict[str, Any] = {
        "name": fields.name or spec.name,
        "resource_id": _resource_id(spec),
        "created_at": fields.created_at or spec.created_unix_ms / 1000,
        "master_username": fields.master_username or username,
        "database": database if fields.database is None else fields.database,
        "set_up_at": fields.set_up_at,
        "options": options,
        "spec": spec,
        "state": entry.state,
    }
    if isinstance(fields, SnapshotFields):
        name, resource_id, created_at = taken_of(source, spec).values()
        return Snapshot(
            **common,
            cluster=fields.cluster or name,
            cluster_resource_id=fields.cluster_resource_id or resource_id,
            cluster_created_at=fields.cluster_created_at or created_at,
            automated=fields.automated,
            copied_from=fields.copied_from,
        )
    options.setdefault("DeletionProtection", spec.deletion_protection or spec.name == FIRST)
    options[WINDOW] = spec.maintenance_window or options[WINDOW]
    if scaling := scaling_of(spec):
        options[SCALING] = scaling
    cluster = Cluster(**common, instances=[], endpoints=[])
    cluster.instances += (_instance(cluster, each, entry, now) for each in spec.instances)
    cluster.endpoints += (_endpoint(cluster, key) for key in sorted(spec.endpoints))
    return cluster


def runs_major_of(spec: ClusterSpec, options: Mapping[str, Any]) -> bool:
    """Whether a PostgreSQL cluster has the major version of their EngineVersion."""
    family = engines.in_catalog(spec.engine).family_in_catalog(spec.major)
    return bool(family.accepted.fullmatch(options.get("EngineVersion", "")))


def _follow_major(
    options: dict[str, Any], upgraded: Mapping[str, Any], spec: ClusterSpec, unasked: str
) -> None:
    """The control plane changes the major version, also when another front end asks for it."""
    if runs_major_of(spec, upgraded):
        options |= {name: value for name, value in upgraded.items() if name != INSTANCE_GROUP}
    elif not runs_major_of(spec, options):
        options["EngineVersion"] = unasked
        options.pop(CLUSTER_GROUP, None)


def _unasked_version(entry: CatalogEntry) -> str:
    """The EngineVersion of an entry that RDS did not create: what runs, if AWS names it so."""
    engine, running = engines.in_catalog(entry.spec.engine), entry.state.engine_version
    family = engine.family_in_catalog(entry.spec.major)
    return running if family.accepted.fullmatch(running) else family.versions[-1]


def taken_of(source: Database | None, snapshot: ClusterSpec) -> dict[str, Any]:
    """The fields of a snapshot that name its cluster. `source` is None once that is deleted."""
    origin = snapshot.origin
    if isinstance(source, Snapshot):
        found = (source.cluster, source.cluster_resource_id, source.cluster_created_at)
    elif source:
        found = (source.name, source.resource_id, source.created_at)
    else:
        resource_id = names.resource_id("cluster", origin.source_uid or snapshot.uid)
        found = (origin.source, resource_id, snapshot.created_unix_ms / 1000)
    return dict(zip(("cluster", "cluster_resource_id", "cluster_created_at"), found, strict=True))


def _instance(cluster: Cluster, spec: InstanceSpec, entry: CatalogEntry, now: float) -> Instance:
    fields = fields_of(spec)
    prefix = "" if spec.name.startswith(f"{cluster.name}-") else f"{cluster.name}-"
    seed = f"{cluster.spec.uid}/{spec.name}/{spec.created_unix_ms}"
    return Instance(
        name=fields.name or prefix + spec.name,
        resource_id=fields.resource_id or names.resource_id("db", seed),
        created_at=fields.created_at or spec.created_unix_ms / 1000 or cluster.created_at,
        options={
            **fields.options,
            "DBInstanceClass": class_of(spec),
            "PromotionTier": spec.tier,
        },
        cluster=cluster,
        spec=spec,
        status=_instance_status(spec, entry, fields.transition, now),
        transition=fields.transition,
    )


def _instance_status(
    spec: InstanceSpec, entry: CatalogEntry, transition: Transition | None, now: float
) -> str:
    if spec.deleting or entry.spec.deleting:
        return DELETING
    if entry.spec.power == ClusterSpec.STOPPED:
        return STOPPED if entry.state.phase == ClusterState.STOPPED else "stopping"
    if entry.state.restore.failed:
        return RESTORE_FAILED
    if transition:
        is_overdue = transition.since and now - transition.since >= _FAILED_AFTER_S
        return "failed" if is_overdue else transition.status
    return UPGRADING if entry.spec.upgrade.stage in BUSY else _observed_status(spec, entry)


def _observed_status(spec: InstanceSpec, entry: CatalogEntry) -> str:
    if is_serving(entry, spec.name) or entry.spec.power == ClusterSpec.PAUSED:
        return AVAILABLE
    alive = any(each.alive for each in entry.state.instances if each.name == spec.name)
    return STOPPED if spec.external and not alive else "starting"


def _endpoint(cluster: Cluster, key: str) -> Endpoint:
    spec = cluster.spec.endpoints[key]
    derived_id = names.resource_id("cluster-endpoint", f"{cluster.spec.uid}/{key}")
    return Endpoint(
        name=key,
        resource_id=fields_of(spec).resource_id or derived_id,
        created_at=cluster.created_at,
        options={},
        cluster=cluster,
        spec=spec,
        key=key,
    )
