"""Fills in the fields that the control plane chooses for a new cluster or snapshot."""

from __future__ import annotations

from boreal.model.identifiers import ask_for_aurora_version, aurora_version_of
from boreal.model.password_salt import complete_salt
from boreal.rpc.generated.catalog_pb2 import ClusterSpec, Origin
from control_plane.catalog.store import Catalog, new_uid, now_ms
from control_plane.catalog.upgrades import choice
from control_plane.runtime.builds import Builds


def stamp(spec: ClusterSpec, source: ClusterSpec | None, catalog: Catalog, builds: Builds) -> None:
    """Give a new spec its uid and the fields inherited from its source or the fleet, in place."""
    spec.uid, spec.generation, spec.created_unix_ms = new_uid(), 1, now_ms()
    spec.pending = spec.aurora_defaults = True
    if source:
        spec.origin.source, spec.origin.source_uid = source.name, source.uid
        spec.encrypted = False
        choice.inherit_build(spec, source)
        ask_for_aurora_version(spec, aurora_version_of(source))
        if spec.snapshot and source.HasField("capacity"):  # for the clusters restored from it
            spec.capacity.CopyFrom(source.capacity)
    if not spec.origin.global_cluster:  # a secondary has the salt of its primary
        complete_salt(spec, catalog.ancestors(spec))
    if not spec.snapshot:
        choice.follow_fleet(spec, builds.default_for(spec))
    if spec.snapshot and spec.HasField("origin") and not spec.backup_retention_days:
        has_archive = bool(catalog.first.state.current.archive_url)
        inherited = source.backup_retention_days if source else 0
        spec.backup_retention_days = inherited or int(has_archive)


def own_snapshot(
    name: str, source: ClusterSpec, catalog: Catalog, builds: Builds, lsn: int = 0
) -> ClusterSpec:
    """Build the spec of a snapshot that the control plane takes itself, ignoring the quota."""
    spec = ClusterSpec(name=name, snapshot=True, origin=Origin(lsn=lsn))
    spec.engine, spec.major = source.engine, source.major
    stamp(spec, source, catalog, builds)
    return spec
