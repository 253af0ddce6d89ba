"""Converts catalog entries to RDS resources. Pure.

Resources that another front end created have no `attributes`, and get defaults. A backup in the
archive has the spec of its entry, so it converts in the same way.
"""

from __future__ import annotations

from collections.abc import Mapping
from copy import deepcopy
from typing import Any, Final

from aws_api import engines, names
from aws_api.rds.attributes import SnapshotFields, Transition, fields_of
from aws_api.rds.options import CLUSTER_GROUP, DEFAULTS, INSTANCE_GROUP, RETENTION, SCALING, WINDOW
from aws_api.rds.resources import (
    AVAILABLE,
    DELETING,
    FAILED,
    RESTORE_FAILED,
    STOPPED,
    UPGRADING,
    Cluster,
    Database,
    Endpoint,
    Instance,
    Snapshot,
    class_of,
    resource_id_of,
    scaling_of,
)
from boreal.client.catalog import is_serving
from boreal.client.upgrades import BUSY
from boreal.names import FIRST, MASTER_USER
from boreal.rpc.generated.catalog_pb2 import (
    BackupState,
    CatalogEntry,
    ClusterSpec,
    ClusterState,
    InstanceSpec,
)
from boreal.rpc.generated.replicator_pb2 import Backup

_FAILED_AFTER_S: Final = 600.0


def from_backup(backup: Backup, now: float, source: Database | None = None) -> Database:
    """Convert a backup in the archive to a DB cluster or snapshot that is marked as archived."""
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
    """Convert a catalog entry to a DB cluster or snapshot.

    An entry without AWS-only fields inherits them from its `source`.
    """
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
        "resource_id": resource_id_of(spec),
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
    """Whether a PostgreSQL cluster runs the major version of the EngineVersion in `options`."""
    family = engines.in_catalog(spec.engine).family_in_catalog(spec.major)
    return bool(family.accepted.fullmatch(options.get("EngineVersion", "")))


def _follow_major(
    options: dict[str, Any], upgraded: Mapping[str, Any], spec: ClusterSpec, unasked: str
) -> None:
    """Adjust `options` in place to the major version that the cluster runs.

    The control plane changes the major version, also when another front end asks for it.
    """
    if runs_major_of(spec, upgraded):
        options |= {name: value for name, value in upgraded.items() if name != INSTANCE_GROUP}
    elif not runs_major_of(spec, options):
        options["EngineVersion"] = unasked
        options.pop(CLUSTER_GROUP, None)


def _unasked_version(entry: CatalogEntry) -> str:
    """The EngineVersion of an entry that the RDS API did not create: the running version if AWS has
    one of that name, or else the family's default.
    """
    engine, running = engines.in_catalog(entry.spec.engine), entry.state.engine_version
    family = engine.family_in_catalog(entry.spec.major)
    return running if family.accepted.fullmatch(running) else family.versions[-1]


def taken_of(source: Database | None, snapshot: ClusterSpec) -> dict[str, Any]:
    """The identifier, resource id and creation time of the cluster that a snapshot was taken of, as
    `Snapshot` fields. `source` is None if the snapshot's source was deleted.
    """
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
        failure = entry.state.start_failures.get(spec.name)
        # An upgrade is rolled back instead.
        cannot_start = failure and failure.persistent and entry.spec.upgrade.stage not in BUSY
        return FAILED if is_overdue or cannot_start else transition.status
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
