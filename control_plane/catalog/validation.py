"""Checks the specs that clients send, and fills in what the control plane chooses. Pure."""

from __future__ import annotations

import re
from collections.abc import Sequence
from copy import deepcopy
from typing import Final

from boreal.archive.url import check_url
from boreal.engines import POSTGRES, locales, majors
from boreal.errors import BadUsage
from boreal.model import instance_settings
from boreal.model.instance_size import Size
from boreal.model.maintenance import Window
from boreal.model.quotas import check_room
from boreal.names import (
    CUSTOM_ENDPOINTS,
    LAST_TIER,
    MAX_BACKTRACK_WINDOW_S,
    MAX_INSTANCES,
    MAX_RETENTION_DAYS,
    check_engine,
    check_name,
)
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, InstanceSpec
from control_plane.catalog.capacity import complete_capacity
from control_plane.catalog.fleet_spec import complete_fleet
from control_plane.catalog.upgrades.choice import keep_records
from control_plane.cluster.replica import check_promoted
from control_plane.cluster.view import Replica, ReplicaKind

MAX_SPEC_BYTES: Final = 256 * 1024
"""The size limit of one spec, because a cluster's store must fit into one etcd value."""
MAX_CATALOG_BYTES: Final = 6 << 20
"""The size limit of the catalog's listing. It is sent as one gRPC message of at most 8 MiB, and the
clusters' states need room to grow.
"""
_SMALL_CHANGE_BYTES: Final = 256
_SMALL_CHANGES_RESERVE_BYTES: Final = 1 << 20
"""The room beyond the catalog's size limit that small changes may use, so that a full catalog still
records that a cluster pauses, reboots or is being deleted.
"""
_MAX_OWNER: Final = 200
_MAX_PORT: Final = 65_535
_BACKUP_UID: Final = re.compile(r"[A-Za-z0-9_-]{1,64}")
_FIXED: Final = (
    *("created_unix_ms", "pending", "deleting", "final_snapshot", "snapshot", "origin"),
    *("encrypted", "engine", "major", "locale", "aurora_defaults"),
)


def check_new(spec: ClusterSpec, existing: Sequence[ClusterSpec]) -> None:
    """Raise BadUsage if `spec` cannot be added to the `existing` ones."""
    check_name(spec.name)
    taken = [*existing, *(each.final_snapshot for each in existing if each.final_snapshot.name)]
    if any(each.name == spec.name for each in taken):
        raise BadUsage(f"there is a cluster {spec.name} already; choose another name")
    check_room(spec, existing)
    if spec.origin.lsn and spec.origin.unix_us:
        raise BadUsage("an origin has a time or an LSN, not both")
    if spec.deleting or spec.HasField("final_snapshot"):
        raise BadUsage("a new cluster cannot be marked for deletion")
    if spec.integrations:
        raise BadUsage("a new cluster has no integrations; create them once it exists")
    if is_linked(spec):
        _check_linked_origin(spec)
    elif replica_kind(spec):
        _check_replica_origin(spec)


def replica_kind(spec: ClusterSpec) -> ReplicaKind | None:
    """Return the kind of replica volume that the cluster begins with, or None if it has none."""
    if spec.origin.global_cluster:
        return ReplicaKind.SECONDARY
    if spec.origin.source_region:
        return ReplicaKind.COPY
    if spec.origin.physical_import:
        return ReplicaKind.IMPORT
    return ReplicaKind.RESTORE if spec.origin.HasField("archive") else None


def is_branch(spec: ClusterSpec) -> bool:
    """Whether the entry is a clone or a snapshot of another entry of this catalog."""
    return spec.HasField("origin") and replica_kind(spec) is None


def is_linked(spec: ClusterSpec) -> bool:
    """Whether the entry's data comes from a linked region."""
    return replica_kind(spec) in {ReplicaKind.SECONDARY, ReplicaKind.COPY}


def _check_linked_origin(spec: ClusterSpec) -> None:
    origin = spec.origin
    given = {descriptor.name for descriptor, _ in origin.ListFields()}
    if not origin.global_cluster:
        if not origin.source or given - {"source_region", "source", "source_uid"}:
            raise BadUsage("a copy from another region names a snapshot there, and nothing else")
    elif given != {"global_cluster"}:
        raise BadUsage("a secondary has no other origin than its global cluster")
    elif spec.snapshot:
        raise BadUsage("a snapshot cannot be a member of a global cluster")
    else:
        check_running(spec)


def check_running(spec: ClusterSpec, before: ClusterSpec | None = None) -> None:
    """Raise BadUsage if a member of a global cluster is to stop or pause."""
    if spec.pause_after_s or spec.power not in {ClusterSpec.RUNNING, before and before.power}:
        raise BadUsage(
            f"{spec.name} cannot be both a member of a global cluster and stopped or paused, also "
            "not automatically: another region may need it at any moment. A member without "
            "instances costs only storage"
        )


def _check_replica_origin(spec: ClusterSpec) -> None:
    origin = spec.origin
    from_archive = origin.HasField("archive")
    if origin.source or origin.source_uid or (from_archive and origin.physical_import):
        raise BadUsage("an origin is one of a cluster, a backup and a physical import")
    if spec.snapshot:
        raise BadUsage("a snapshot is taken of a cluster; restore or import one first")
    if from_archive:
        if not _BACKUP_UID.fullmatch(origin.archive.backup):
            raise BadUsage("an origin names its backup by uid; `boreal backups --json` lists them")
        if origin.archive.url:
            check_url(origin.archive.url)
    elif origin.lsn or origin.unix_us:
        raise BadUsage("a physical import has no time or LSN: it follows its source")
    elif spec.engine not in {"", POSTGRES}:
        raise BadUsage("only PostgreSQL can be imported by base backup")
    elif spec.power != ClusterSpec.RUNNING:
        raise BadUsage("a physical import cannot begin paused or stopped")


def engine_of(spec: ClusterSpec, source: ClusterSpec | None) -> str:
    """Return the engine of a new entry. Raises BadUsage if unknown or not that of `source`."""
    engine = spec.engine or (source.engine if source else POSTGRES)
    check_engine(engine)
    if source and engine != source.engine:
        raise BadUsage(
            f"{source.name} has the engine {source.engine}, and so have its clones and snapshots; "
            f"for {engine}, create an empty cluster"
        )
    return engine


def major_of(spec: ClusterSpec, source: ClusterSpec | None) -> int:
    """Return the stored major version of a new entry whose engine is filled in.

    Raises BadUsage if the engine has no such version, or if `source` runs another one.
    """
    if not spec.major:
        return source.major if source else 0
    if spec.engine != POSTGRES:
        raise BadUsage("only PostgreSQL has several major versions")
    major = majors.stored(majors.numbered(spec.major))
    if source and major != source.major:
        raise BadUsage(
            f"{source.name} runs PostgreSQL {majors.numbered(source.major).number}, and so do its "
            f"clones and snapshots; for {spec.major}, create an empty cluster"
        )
    return major


def locale_of(spec: ClusterSpec) -> str:
    """Return the locale of a new entry whose engine is filled in. Raises BadUsage if invalid."""
    if spec.HasField("origin"):
        return spec.locale
    return locales.of_new_cluster(spec.locale, spec.engine)


def check_catalog_size(listing_bytes: int, spec: ClusterSpec, before: ClusterSpec | None) -> None:
    """Raise BadUsage if a new or changed spec would make the catalog too large."""
    growth = spec.ByteSize() - (before.ByteSize() if before else 0)
    is_small = before is not None and growth <= _SMALL_CHANGE_BYTES
    if listing_bytes + growth > MAX_CATALOG_BYTES + is_small * _SMALL_CHANGES_RESERVE_BYTES:
        raise BadUsage(
            f"the catalog has reached its limit of {MAX_CATALOG_BYTES >> 20} MiB; remove tags, "
            "snapshots or clusters"
        )


def check_change(spec: ClusterSpec, before: ClusterSpec, replica: Replica | None = None) -> None:
    """Raise BadUsage if a cluster's spec may not be changed from `before` to `spec`."""
    if before.deleting:
        raise BadUsage(f"the cluster {before.name} is being deleted")
    for name in _FIXED:
        if getattr(spec, name) != getattr(before, name):
            raise BadUsage(f"`{name}` of the cluster {before.name} cannot be changed")
    if replica and replica.kind is ReplicaKind.IMPORT:
        if before.power != spec.power != ClusterSpec.RUNNING:
            check_promoted(replica, spec.name, "a pause or a stop")
        if spec.backup_retention_days and not before.backup_retention_days:
            check_promoted(replica, spec.name, "a backup")


def completed(
    spec: ClusterSpec,
    before: ClusterSpec,
    *,
    instance_names: Sequence[str],
    custom_hosts: Sequence[str],
    now_ms: int,
) -> ClusterSpec:
    """Validate `spec`, and return a copy with names for new instances and hosts for endpoints.

    Raises BadUsage.
    """
    spec = deepcopy(spec)
    if spec.snapshot and (spec.instances or spec.endpoints):
        raise BadUsage(f"{spec.name} is a snapshot: restore it to get a cluster with instances")
    if spec.port > _MAX_PORT or (before.port and not spec.port):
        raise BadUsage(f"{spec.port} is no port")
    if spec.power not in ClusterSpec.Power.values():
        raise BadUsage(f"{spec.power} is no power state")
    if spec.backup_retention_days > MAX_RETENTION_DAYS:
        raise BadUsage(
            f"a retention period is from 1 to {MAX_RETENTION_DAYS} days, or 0 for no backup, "
            f"not {spec.backup_retention_days}"
        )
    if spec.backtrack_window_s > MAX_BACKTRACK_WINDOW_S:
        raise BadUsage(f"a backtrack window is at most {MAX_BACKTRACK_WINDOW_S} seconds")
    if len(spec.owner) > _MAX_OWNER:
        raise BadUsage(f"an owner has at most {_MAX_OWNER} characters")
    if spec.ByteSize() > MAX_SPEC_BYTES:
        raise BadUsage(f"a cluster's spec has at most {MAX_SPEC_BYTES} bytes; remove some tags")
    _complete_instances(spec, before, instance_names, now_ms)
    complete_capacity(spec)
    _complete_endpoints(spec, before, custom_hosts)
    Window.parse(spec.maintenance_window)
    complete_fleet(spec, before)
    keep_records(spec, before)
    return spec


def _complete_instances(
    spec: ClusterSpec, before: ClusterSpec, names: Sequence[str], now_ms: int
) -> None:
    known = {each.name: each for each in before.instances}
    listed = [each.name for each in spec.instances if each.name]
    if len(set(listed)) < len(listed):
        raise BadUsage("an instance is listed twice")
    for each in before.instances:
        if each.name not in listed:
            spec.instances.append(each)
            spec.instances[-1].deleting = True
    free = [name for name in names if name not in known and name not in listed]
    for each in spec.instances:
        if each.name in known:
            _check_instance_change(each, known[each.name])
        elif len(spec.instances) > MAX_INSTANCES or not (each.name or free):
            raise BadUsage(
                f"a cluster has at most {MAX_INSTANCES} instances, a writer and "
                f"{MAX_INSTANCES - 1} readers; `boreal remove-reader` makes room"
            )
        else:
            each.name = each.name or free.pop(0)
            each.external = False
            each.created_unix_ms = now_ms
            if each.name not in names:
                raise BadUsage(f"instances are named {names[0]} to {names[-1]} here")
        instance_settings.check(each.settings.values)
        if each.tier > LAST_TIER:
            raise BadUsage(f"a tier is from 0 to {LAST_TIER}, not {each.tier}")
        if each.HasField("size"):
            Size(cpus=each.size.cpus, memory_mib=each.size.memory_mib).check()


def _check_instance_change(instance: InstanceSpec, before: InstanceSpec) -> None:
    if before.deleting and not instance.deleting:
        raise BadUsage(f"{before.name} is being removed")
    if before.HasField("size") and not instance.HasField("size"):
        raise BadUsage(f"the size of {before.name} can be changed, but not removed")
    fixed = ("external", "tier", "size", "deleting") if before.external else ("external",)
    if any(getattr(instance, name) != getattr(before, name) for name in fixed):
        raise BadUsage(
            f"{before.name} was not started by the control plane; change or stop it where it was "
            "started. With Compose: in its file, or by `docker stop`"
        )


def _complete_endpoints(spec: ClusterSpec, before: ClusterSpec, hosts: Sequence[str]) -> None:
    """Assign a free host to each custom endpoint that has none. Raises BadUsage.

    An endpoint keeps a host that is no longer offered, or the spec could not be changed.
    """
    if len(spec.endpoints) > CUSTOM_ENDPOINTS:
        raise BadUsage(f"a cluster has at most {CUSTOM_ENDPOINTS} custom endpoints")
    kept = {x.host for x in before.endpoints.values()} & {x.host for x in spec.endpoints.values()}
    free = [*hosts, *kept.difference(hosts)]
    # Those with a host first, so that no other one takes it.
    for name in sorted(spec.endpoints, key=lambda name: (not spec.endpoints[name].host, name)):
        endpoint = spec.endpoints[name]
        endpoint.host = endpoint.host or next(iter(free), "")
        if endpoint.host not in free:
            raise BadUsage(f"this cluster has no free address for the custom endpoint {name[:80]}")
        free.remove(endpoint.host)
